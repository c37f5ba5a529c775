/** The browser's local storage, which may be blocked or full. */

/** What the browser refused to store. It lasts until the page closes. @type {Map<string, string>} */
const unsaved = new Map()

/** @param {string} key */
export function stored(key) {
  try {
    return unsaved.get(key) ?? localStorage.getItem(key)
  } catch {
    return null
  }
}

/**
 * @param {string} key
 * @param {string} value
 */
export function store(key, value) {
  try {
    localStorage.setItem(key, value)
    unsaved.delete(key)
  } catch {
    unsaved.set(key, value)
  }
}
