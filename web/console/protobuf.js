/** Protobuf without its schema, as `protoc --decode_raw` shows it: the numbers of the fields, and their values. */
import { hex, utf8 } from './format.js'

/** The wire types. Groups are not read: they are deprecated, and much text would pass for them. */
const [VARINT, FIXED64, LENGTH, FIXED32] = [0, 1, 2, 5]

const NUMBER_MAX = 2 ** 29 - 1

/** The deepest level at which bytes are taken for a message. */
export const DEPTH_MAX = 16

/** The value of a field is the bytes from `from` up to, but without, `to`. */
/** @typedef {{number: number, type: number, from: number, to: number}} Field */

/**
 * Returns a varint, which is exact below 2^53, and where it ends. Both are infinite if it has no end.
 * @param {Uint8Array} bytes
 * @param {number} at
 * @returns {[value: number, end: number]}
 */
export function varint(bytes, at) {
  for (let [i, value] = [0, 0]; i < 10 && at + i < bytes.length; i++) {
    value += (bytes[at + i] & 127) * 128 ** i
    if (bytes[at + i] < (i < 9 ? 128 : 2)) return [value, at + i + 1]
  }
  return [Infinity, Infinity]
}

/**
 * Returns the fields of a message, or null if the bytes are none.
 * @param {Uint8Array} bytes
 */
function fieldsOf(bytes) {
  /** @type {Field[]} */
  const fields = []
  for (let at = 0; at < bytes.length; at = fields[fields.length - 1].to) {
    const [tag, start] = varint(bytes, at)
    const [number, type] = [Math.floor(tag / 8), tag % 8]
    const [length, end] = varint(bytes, start)
    const to = { [VARINT]: end, [FIXED64]: start + 8, [LENGTH]: end + length, [FIXED32]: start + 4 }[type]
    if (number < 1 || number > NUMBER_MAX || to === undefined || to > bytes.length) return null
    fields.push({ number, type, from: type === LENGTH ? end : start, to })
  }
  return fields
}

/**
 * Writes a message with a line for each field, or returns null if the bytes are none.
 * @param {Uint8Array} bytes
 * @param {number} most it stops soon after so many characters
 */
export function rawProtobuf(bytes, most) {
  let text = ''
  const write = (/** @type {Uint8Array} */ message, /** @type {Field[]} */ fields, depth = 0) => {
    const indent = '  '.repeat(depth)
    for (const { number, type, from, to } of fields) {
      if (text.length > most) return
      const value = message.subarray(from, to)
      const string = type === LENGTH ? utf8(value) : null
      // "hi" is also a message, with 105 in field 13.
      const isPlain = string !== null && !/\p{Cc}/u.test(string)
      const inner = type === LENGTH && !isPlain && depth < DEPTH_MAX && fieldsOf(value)
      if (inner) {
        text += `${indent}${number} {\n`
        write(value, inner, depth + 1)
        text += `${indent}}\n`
      } else
        text += `${indent}${number}: ${string === null ? scalar(type, value, most) : JSON.stringify(string)}\n`
    }
  }
  const fields = fieldsOf(bytes)
  if (!fields) return null
  write(bytes, fields)
  return text.trimEnd()
}

/**
 * A fixed value may be an integer or a floating-point number, so both are written.
 * @param {number} type
 * @param {Uint8Array} bytes
 * @param {number} most
 */
function scalar(type, bytes, most) {
  if (type === LENGTH) return `<${hex(bytes.subarray(0, most))}>`
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  if (type === FIXED64) return `${view.getBigInt64(0, true)} (double ${view.getFloat64(0, true)})`
  if (type === FIXED32)
    return `${view.getInt32(0, true)} (float ${Number(view.getFloat32(0, true).toPrecision(7))})`
  const unsigned = bytes.reduceRight((value, byte) => (value << 7n) | BigInt(byte & 127), 0n)
  return String(BigInt.asIntN(64, unsigned))
}
