/** Keys and values as text, in the format that the reader has chosen for their topic; and keys that are typed. */
import { store, stored } from '../shared/storage.js'
import { base64, bytesOf, hex, hexDump, lengthOf, utf8, visible } from './format.js'
import { Failure } from './nodes.js'
import { indented, isJson } from './json.js'
import { rawProtobuf, varint } from './protobuf.js'
/** @import { Bytes, StreamRecord } from './api.js' */
/** @import { Params } from './nodes.js' */
/** @import { Place } from './place.js' */

/** @typedef {keyof typeof FORMATS} Format */
/** @typedef {{key?: Format, value?: Format}} Formats */
/** `notes` name a schema, and say if the bytes are not of the format. */
/** @typedef {{text: string, notes: string[], isJson?: boolean, isCut: boolean}} Decoded */

export const FORMATS = { text: 'Text', json: 'JSON', hex: 'Hex', number: 'Number', protobuf: 'Protobuf' }

/** How much is shown of a key or a value in a row, and in full. */
const IN_ROW = { characters: 300, bytes: 100 }
const IN_FULL = { characters: 100_000, bytes: 4096 }

/** The sizes of the integers of Kafka's serializers. */
const WIDTHS = [1, 2, 4, 8]

/**
 * Returns the formats that were chosen for a topic in this browser.
 * @param {string} identity see `identityOf`
 * @returns {Formats}
 */
export const chosenFormats = identity =>
  Object.fromEntries(
    ['key', 'value']
      .map(part => [part, stored(`${part} format ${identity}`) ?? ''])
      .filter(([, format]) => Object.hasOwn(FORMATS, format)),
  )

/**
 * @param {string} identity
 * @param {keyof Formats} part
 * @param {Format} format
 */
export const chooseFormat = (identity, part, format) => store(`${part} format ${identity}`, format)

/**
 * Adds the formats that are missing, by what most of these records look like.
 * @param {Formats} formats
 * @param {StreamRecord[]} records
 * @returns {Formats}
 */
export const withGuesses = ({ key, value }, records) => ({
  key: key ?? guess(records.flatMap(record => record.key || [])),
  value: value ?? guess(records.flatMap(record => record.value || [])),
})

/**
 * @param {Bytes[]} all
 * @returns {Format | undefined}
 */
function guess(all) {
  if (all.length === 0) return undefined
  const texts = all.flatMap(one => textOf(one) ?? []).filter(text => !/(?![\t\n\r])\p{Cc}/u.test(text))
  if (2 * texts.length <= all.length) return 'hex'
  return texts.some(isJson) ? 'json' : 'text'
}

/**
 * Returns the id that a schema registry's serializer writes first: the byte 0, and then four bytes.
 * @param {Bytes} value
 */
function schemaOf(value) {
  const head = bytesOf(typeof value === 'string' ? value.slice(0, 6) : { base64: value.base64.slice(0, 8) })
  const id = head.length > 5 && head[0] === 0 ? new DataView(head.buffer).getInt32(1) : 0
  return id > 0 ? id : undefined
}

/**
 * Returns the text after a schema's id, or null if that is not UTF-8.
 * @param {Bytes} value
 */
const textOf = value =>
  schemaOf(value) ? utf8(bytesOf(value).subarray(5)) : typeof value === 'string' ? value : null

/**
 * Text comes whole, so that a match can be found in it. Bytes that are not of the format are shown as hex.
 * @param {Bytes} value
 * @param {Format} format
 * @returns {Decoded & {most: number}} `most` is how many characters to show
 */
export function decode(value, format, isInFull = false) {
  const { characters: most, bytes: bytesMax } = isInFull ? IN_FULL : IN_ROW
  // A large number of 8 bytes begins like a schema's id.
  const isNumber = format === 'number' || (format === 'hex' && lengthOf(value) === 8)
  const schema = isNumber ? undefined : schemaOf(value)
  const notes = schema ? [`schema id ${schema}`] : []
  const as = (/** @type {string} */ text, isJson = false) => ({
    text,
    notes,
    isJson,
    most,
    isCut: text.length > most,
  })
  if (format === 'text' || format === 'json') {
    const text = textOf(value)
    if (text === null) {
      notes.push('not UTF-8')
      return as(new TextDecoder().decode(bytesOf(value).subarray(schema ? 5 : 0)))
    }
    const json = format === 'json' && (isInFull ? indented(text) : isJson(text) && text)
    return as(json || text, !!json)
  }
  const bytes = bytesOf(value)
  if (format === 'number' && WIDTHS.includes(bytes.length))
    return as(String(BigInt.asIntN(8 * bytes.length, BigInt(`0x${hex(bytes).replaceAll(' ', '')}`))))
  if (format === 'protobuf') {
    const [indexes, start] = schema ? indexesOf(bytes) : [[], 0]
    const text = start <= bytes.length ? rawProtobuf(bytes.subarray(start), most) : null
    if (text !== null) {
      if (schema) notes.push(`message ${indexes.join('.')}`)
      return as(isInFull ? text : text.replace(/\n */g, ' '))
    }
  }
  if (format !== 'hex') notes.push(format === 'number' ? 'not 1, 2, 4 or 8 bytes' : 'not protobuf')
  const shown = bytes.subarray(0, bytesMax)
  return { ...as(isInFull ? hexDump(shown) : hex(shown)), isCut: bytes.length > bytesMax }
}

/**
 * Returns the indexes that name a message within its schema, and where they end. They follow their count, all
 * as zigzag varints; the count 0 stands for the first message.
 * @param {Uint8Array} bytes
 * @returns {[number[], number]}
 */
function indexesOf(bytes) {
  let [count, at] = varint(bytes, 5)
  if (count === 0) return [[0], at]
  const indexes = []
  while (2 * indexes.length < count && indexes.length < 32) {
    const [index, end] = varint(bytes, at)
    indexes.push(index / 2)
    at = end
  }
  return [indexes, 2 * indexes.length === count && indexes.every(Number.isInteger) ? at : Infinity]
}

/**
 * Returns how a typed key is meant: as the keys are shown.
 * @param {Format | undefined} format
 * @param {Bytes} [sample] a key of the topic
 * @returns {Place['as']}
 */
export function keyType(format, sample) {
  if (format === 'number') return 'number'
  if (format === 'hex' || format === 'protobuf') return 'hex'
  const schema = sample && schemaOf(sample)
  return schema ? `schema${schema}` : undefined
}

/**
 * Returns the type of a number that is as wide as a key, if there is one.
 * @param {Bytes | undefined} key
 * @returns {Place['as']}
 */
export const numberType = key =>
  key && WIDTHS.includes(lengthOf(key)) ? `int${8 * lengthOf(key)}` : undefined

/** @param {NonNullable<Place['as']>} as */
export const keyTypeName = as => as.replace(/^schema/, 'with the schema id ').replace('number', 'a number')

/** @param {Pick<Place, 'key' | 'as'>} typed */
export const shownKey = ({ key = '', as }) => `“${visible(key, true)}”${as ? ` (${keyTypeName(as)})` : ''}`

/**
 * Returns the format in which keys look as one of this type is typed.
 * @param {Place['as']} as
 * @param {Format | undefined} format the present one, which stays if it fits
 * @returns {Format}
 */
export function formatOfKey(as, format) {
  if (as === 'hex') return format === 'protobuf' ? format : 'hex'
  if (as === 'number' || as?.startsWith('int')) return 'number'
  return format === 'json' ? format : 'text'
}

/**
 * Returns a key as one would type it.
 * @param {Bytes} key
 * @param {Format | undefined} format
 * @returns {Pick<Place, 'key' | 'as'>}
 */
export function typedKey(key, format) {
  const number = format === 'number' && numberType(key)
  if (number) return { key: decode(key, 'number').text, as: number }
  const text = keyType(format) === 'hex' ? null : textOf(key)
  if (text && !/\p{Cc}/u.test(text)) return { key: text, as: keyType('text', key) }
  return { key: hex(bytesOf(key)).replaceAll(' ', ''), as: 'hex' }
}

/**
 * Returns the bytes of a typed key, or null if it is not of its type. A `number` gets 8 bytes.
 * @param {Pick<Place, 'key' | 'as'>} place
 */
export function keyBytes({ key = '', as }) {
  if (!as) return bytesOf(key)
  if (as.startsWith('schema')) {
    const bytes = Uint8Array.of(0, 0, 0, 0, 0, ...bytesOf(key))
    new DataView(bytes.buffer).setInt32(1, Number(as.slice('schema'.length)))
    return bytes
  }
  let digits = key.replace(/\s/g, '')
  if (as !== 'hex') {
    const bits = as === 'number' ? 64 : Number(as.slice(3))
    if (!/^-?\d+$/.test(digits) || BigInt.asIntN(bits, BigInt(digits)) !== BigInt(digits)) return null
    digits = BigInt.asUintN(bits, BigInt(digits))
      .toString(16)
      .padStart(bits / 4, '0')
  }
  return /^([\da-f]{2})+$/i.test(digits)
    ? Uint8Array.from(digits.match(/../g) ?? [], pair => parseInt(pair, 16))
    : null
}

/**
 * Returns the bytes of a typed key, or throws why it has none.
 * @param {Pick<Place, 'key' | 'as'>} typed
 */
export function checkedKey(typed) {
  const bytes = keyBytes(typed)
  if (bytes) return bytes
  const { key, as = '' } = typed
  const kind = { hex: 'hex', number: 'a whole number' }[String(as)] ?? `an ${as}`
  throw new Failure(`The key “${key}” is not ${kind}. Enter it as the keys are shown.`, 400, 'INVALID')
}

/**
 * Returns the parameters of a search for a typed key. For a `number`, the node tries each width.
 * @param {Pick<Place, 'key' | 'as'>} typed
 * @returns {Params}
 */
export function keyParams(typed) {
  const bytes = checkedKey(typed)
  return typed.as === 'number' ? { key_number: typed.key?.replace(/\s/g, '') } : { key_base64: base64(bytes) }
}
