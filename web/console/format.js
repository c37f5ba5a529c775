/** Numbers, times and values as text. */
import { inGroups } from '../playback/sentence.js'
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

/**
 * Writes a limit, which is not rounded as a measure is.
 * @param {number} number
 */
export const exactly = number =>
  Number.isInteger(number) ? grouped(number) : String(Number(number.toPrecision(6)))

/**
 * @param {number} bytes
 * @param {(number: number) => string} write
 */
export function size(bytes, write = rounded) {
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, bytes)) / 10))
  return `${write(bytes / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][power]}`
}

/** @type {[string, number][]} */
const UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['min', 60_000],
  ['s', 1000],
]

/**
 * @param {number} milliseconds
 * @param {(number: number) => string} write
 */
export function duration(milliseconds, write = rounded) {
  const [unit, length] = UNITS.find(([, length]) => milliseconds >= length) ?? ['ms', 1]
  return `${write(milliseconds / length)} ${unit}`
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
  grouped(sum(streams, stream => stream.records))

/** @param {Stream[]} streams */
export const totalSize = streams => size(sum(streams, stream => stream.bytes))

/**
 * Returns whether a size may be far more than that of the records: a batch counts until its last record is gone.
 * @param {Stream} stream
 */
export const hasTrimmedBatch = ({ first_seq, bytes }) => first_seq > 1 && bytes > 0 && bytes < 16 << 20

/** @param {Stream[]} partitions */
export function retention(partitions) {
  const [{ retention, compaction }] = partitions
  const { age_ms, bytes, records } = retention
  const limits = [
    compaction?.enabled && 'compacted',
    age_ms && duration(age_ms, exactly),
    bytes && size(bytes, exactly),
    records && counted(records, 'record'),
  ]
  const each = partitions.length > 1 && (bytes || records) ? ' in each partition' : ''
  return (limits.filter(Boolean).join(', ') || 'unlimited') + each
}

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
export function bytesOf(value) {
  if (typeof value === 'string') return new TextEncoder().encode(value)
  const binary = atob(value.base64)
  return new Uint8Array(binary.length).map((_, i) => binary.charCodeAt(i))
}

/** @param {Uint8Array} bytes */
export const base64 = bytes => btoa(Array.from(bytes, byte => String.fromCharCode(byte)).join(''))

/** @param {Bytes} value */
export const lengthOf = value => (typeof value === 'string' ? bytesOf(value) : atob(value.base64)).length

const DECODER = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/**
 * Returns the text of bytes, or null if they are not UTF-8.
 * @param {Uint8Array} bytes
 */
export function utf8(bytes) {
  try {
    return DECODER.decode(bytes)
  } catch {
    return null
  }
}

/** The characters that have no shape, look like a space, or reorder the text around them. */
const INVISIBLE = String.raw`(?! )[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}]`
/** A joiner or a selector in an emoji has an effect that one sees. */
const IN_EMOJI = String.raw`(?<=[\p{Extended_Pictographic}\p{Emoji_Modifier}]\ufe0f?)(?:\ufe0f|\u200d\p{Extended_Pictographic})`
const IN_LINE = new RegExp(`((?:(?=${INVISIBLE})(?!${IN_EMOJI})[^]){1,1000})`, 'u')
const IN_LINES = new RegExp(`((?:(?=${INVISIBLE})(?![\\t\\n]|${IN_EMOJI})[^]){1,1000})`, 'u')

/** @param {string} character */
function escapeOf(character) {
  const digits = (character.codePointAt(0) ?? 0).toString(16).padStart(4, '0')
  const named = { '\t': '\\t', '\n': '\\n', '\r': '\\r' }[character]
  return named ?? (digits.length > 4 ? `\\u{${digits}}` : `\\u${digits}`)
}

/**
 * Splits a text into what is visible and, at the odd places, the escapes of what is not.
 * Tabs and line feeds stay, unless the text must fit in a line.
 * @param {string} text
 */
export const escapes = (text, isLine = false) =>
  text
    .split(isLine ? IN_LINE : IN_LINES)
    .map((part, i) => (i % 2 ? Array.from(part, escapeOf).join('') : part))

/** @param {string} text */
export const visible = (text, isLine = false) => escapes(text, isLine).join('')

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
