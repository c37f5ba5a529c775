/** The width of a text in Atkinson Hyperlegible Next, without a browser to measure it. */

/** The widths of the characters from the space to the tilde, in hundredths of the font size. */
const REGULAR = `28 29 30 65 59 92 73 16 30 30 48 61 21 36 21 39 65 41 55 58 61 59 60 51 61 59 21 21 55 63 55
  48 78 63 61 64 67 57 55 69 69 39 51 63 54 82 69 71 59 72 61 59 56 69 59 86 62 57 61 32 39 34 55 37 24 52 57 48
  56 54 31 56 55 25 24 49 26 84 55 55 57 57 35 47 33 54 46 68 48 45 46 34 24 34 55`
  .split(/\s+/)
  .map(Number)

/** How much wider bold text is. */
const BOLD = 1.05

/**
 * @param {string} text
 * @param {number} size in pixels
 */
export function textWidth(text, size, bold = false) {
  let width = 0
  for (const character of text) width += REGULAR[character.charCodeAt(0) - 32] ?? 100
  return ((width * size) / 100) * (bold ? BOLD : 1)
}

/**
 * Returns the text, with its end replaced by `…` if it is wider than the room.
 * @param {string} text
 * @param {number} size in pixels
 * @param {number} room in pixels
 */
export function fitted(text, size, room, bold = false) {
  let width = 0
  for (let i = 0; i < text.length; i++) {
    width += textWidth(text[i], size, bold)
    if (width > room) return `${text.slice(0, Math.max(1, i - 1))}…`
  }
  return text
}
