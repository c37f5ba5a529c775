/** Numbers, times and values as text. */
import { inGroups } from '../sentence.js'
import { dayOf } from './place.js'
/** @import { Bytes, Stream } from './api.js' */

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
 * Writes Kafka's offset of the record with a sequence number.
 * @param {number} seq
 */
export const offset = seq => grouped(seq - 1)

/**
 * Writes a sequence number. It always has its `#`, so that nobody takes it for an offset.
 * @param {number} seq
 */
export const sequence = seq => `#${grouped(seq)}`

/** @param {number} seq */
export const position = seq => `offset ${offset(seq)} (${sequence(seq)})`

/**
 * @template T
 * @param {T[]} all
 * @param {(one: T) => number} valueOf
 */
export const sum = (all, valueOf) => all.reduce((total, one) => total + valueOf(one), 0)

/** @param {Stream[]} streams */
export const recordCount = streams =>
  (streams.some(stream => (stream.aborted_seq ?? 0) > stream.first_seq) ? 'up to ' : '') +
  grouped(sum(streams, stream => stream.records ?? stream.next_seq - stream.first_seq))

/** @param {Stream[]} streams */
export const totalSize = streams => size(sum(streams, stream => stream.bytes))

/** @param {Stream} stream */
export const retention = ({ retention: { age_ms, bytes, records }, compaction }) =>
  [
    compaction?.enabled && 'compacted',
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
