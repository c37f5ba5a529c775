/** Numbers, times and values as text. */
import { inGroups } from '../sentence.js'
import { dayOf } from './place.js'
/** @import { Bytes, Stream } from './nodes.js' */

/**
 * Writes a whole number, so that no line breaks in it.
 * @param {number} number
 */
export const grouped = number => inGroups(number).replace(/\s/g, '\u00a0')

/**
 * Writes a measure with two or three digits.
 * @param {number} number
 */
export const rounded = number =>
  number >= 10 ? grouped(Math.round(number)) : String(Number(number.toPrecision(2)))

/**
 * @param {number} number
 * @param {string} noun
 */
export const counted = (number, noun) => `${grouped(number)} ${noun}${number === 1 ? '' : 's'}`

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, bytes)) / 10))
  return `${rounded(bytes / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][power]}`
}

/** @type {[string, number][]} */
const UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['min', 60_000],
  ['s', 1000],
]

/** @param {number} milliseconds */
export function duration(milliseconds) {
  const [unit, length] = UNITS.find(([, length]) => milliseconds >= length) ?? ['ms', 1]
  return `${rounded(milliseconds / length)} ${unit}`
}

/**
 * Returns the number before which compaction may have left holes.
 * @param {Stream | null | undefined} stream
 */
export const holesBefore = stream => stream?.compaction?.compacted_seq ?? 0

/**
 * Writes the number of records. Without holes it follows from the bounds, which each page brings up to date.
 * @param {Stream} stream
 */
export const recordCount = stream =>
  ((stream.aborted_seq ?? 0) > stream.first_seq ? 'up to ' : '') +
  grouped(holesBefore(stream) > 0 ? (stream.records ?? 0) : stream.next_seq - stream.first_seq)

/** @param {Stream} stream */
export const retention = ({ retention: { age_ms, bytes, records }, compaction }) =>
  [
    compaction?.enabled && 'latest of each key',
    age_ms && duration(age_ms),
    bytes && size(bytes),
    records && counted(records, 'record'),
  ]
    .filter(Boolean)
    .join(', ') || 'unlimited'

/**
 * Returns the local day and the time of day. A writer may give a time that no calendar has.
 * @param {number} milliseconds since 1970
 */
export function localTime(milliseconds) {
  const date = new Date(milliseconds)
  if (Number.isNaN(date.getTime())) return ['', `${milliseconds} ms`]
  return [dayOf(date), `${date.toTimeString().slice(0, 8)}.${String(milliseconds % 1000).padStart(3, '0')}`]
}

/** @param {Bytes} value */
export const bytesOf = value =>
  typeof value === 'string'
    ? new TextEncoder().encode(value)
    : Uint8Array.from(atob(value.base64), character => character.charCodeAt(0))

/**
 * Escapes the characters that have no shape, or that reorder the text around them. Tabs and line feeds stay.
 * @param {string} text
 */
export const visible = text =>
  text.replace(
    /(?![\t\n])[\p{Cc}\u200e\u200f\u202a-\u202e\u2066-\u2069\ufeff]/gu,
    character => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  )

/**
 * Replaces the escapes of JSON by their characters.
 * @param {string} text
 */
export const unescaped = text =>
  text.replace(/(?:\\(?:u[\da-fA-F]{4}|["\\/bfnrt])){1,1000}/g, escapes => JSON.parse(`"${escapes}"`))

/** @param {Uint8Array} bytes */
export const hex = bytes => Array.from(bytes, byte => byte.toString(16).padStart(2, '0')).join(' ')

/**
 * Writes eight bytes in each line: their offset, their digits and their characters.
 * @param {Uint8Array} bytes
 */
export function hexDump(bytes) {
  const lines = []
  for (let at = 0; at < bytes.length; at += 8) {
    const row = bytes.subarray(at, at + 8)
    const text = String.fromCharCode(...row).replace(/[^ -~]/g, '.')
    lines.push(`${at.toString(16).padStart(4, '0')}  ${hex(row).padEnd(23)}  ${text}`)
  }
  return lines.join('\n')
}

/** The deepest level that is indented further. Without a limit, the text would grow with the square of it. */
const DEPTH_MAX = 20

/**
 * Indents a JSON object or list, or returns null if the text is none. Only the white space between tokens
 * changes: a parser would round numbers, sort keys that are numbers, and drop keys that repeat.
 * @param {string} text
 */
export function indented(text) {
  if (!/^\s*[{[]/.test(text)) return null
  try {
    JSON.parse(text)
  } catch {
    return null
  }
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
