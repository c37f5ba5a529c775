/** JSON for reading. It is never parsed and written anew, so each character stays as it was sent. */

/**
 * Returns whether a text is a JSON object or list.
 * @param {string} text
 */
export function isJson(text) {
  try {
    return /^\s*[{[]/.test(text) && Boolean(JSON.parse(text))
  } catch {
    return false
  }
}

/** The deepest level that is indented further. Without a limit, the text would grow with the square of it. */
const DEPTH_MAX = 20

/**
 * Indents a JSON object or list, or returns null if the text is none. Only the white space between tokens
 * changes: a parser would round numbers, sort keys that are numbers, and drop keys that repeat.
 * @param {string} text
 */
export function indented(text) {
  if (!isJson(text)) return null
  let depth = 0
  const line = () => `\n${'  '.repeat(Math.min(depth, DEPTH_MAX))}`
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, token => {
    if (token[0] === '"') return token
    if (token === ':') return ': '
    if (token === '{' || token === '[') depth++
    else if (token === '}' || token === ']') depth--
    else if (token !== ',') return token.replace(/\s/g, '')
    return token === '}' || token === ']' ? line() + token : token + line()
  })
}

/**
 * Splits a part of a JSON document into pieces, each with its kind. Punctuation and white space have none.
 * @param {string} text
 * @returns {[kind: '' | 'name' | 'string' | 'numeral' | 'literal', text: string][]}
 */
export function pieces(text, from = 0, to = text.length) {
  /** @type {ReturnType<typeof pieces>} */
  const all = []
  const tokens = /("[^"\\]*(?:\\.[^"\\]*)*")(?=\s*(:?))|([-\d][-+.\deE]*)|([a-z]+)|[^-"\da-z]+/g
  for (const { 0: token, 1: string, 2: colon, 3: numeral, 4: literal, index } of text.matchAll(tokens)) {
    if (index >= to) break
    const piece = token.slice(Math.max(0, from - index), to - index)
    if (piece)
      all.push([colon ? 'name' : string ? 'string' : numeral ? 'numeral' : literal ? 'literal' : '', piece])
  }
  return all
}
