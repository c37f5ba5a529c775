/** Keys and values in the formats that a reader chooses. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decode, keyBytes, typedKey, withGuesses } from '../console/decode.js'
import { bytesOf, utf8, visible } from '../console/format.js'
import { DEPTH_MAX, rawProtobuf } from '../console/protobuf.js'
import { random, range } from './random.js'

/** Returns bytes as a node sends them. */
const sent = bytes => utf8(Uint8Array.from(bytes)) ?? { base64: Buffer.from(bytes).toString('base64') }
const ofHex = digits => sent(Buffer.from(digits.replaceAll(' ', ''), 'hex'))

const varint = value =>
  value < 128n ? [Number(value)] : [Number(value & 127n) | 128, ...varint(value >> 7n)]
const tag = (number, type) => varint(BigInt(8 * number + type))
const sized = (number, bytes) => [...tag(number, 2), ...varint(BigInt(bytes.length)), ...bytes]

/** Returns the bytes of a random message, and its lines. Its first tag is a control character, as no text has. */
function message(below, depth) {
  const fields = range(0, 1 + below(4)).map(i => {
    const number = 1 + below(i === 0 ? 3 : 2 ** (1 + below(29)) - 1)
    const integer = BigInt.asIntN(1 + below(64), BigInt(below(2 ** 32)) * 2n ** 32n + BigInt(below(2 ** 32)))
    const text = range(0, below(200))
      .map(() => 'hi "é€'[below(6)])
      .join('')
    const [double, float] = [Buffer.alloc(8), Buffer.alloc(4)]
    const real = below(1000) / 8
    double.writeDoubleLE(real)
    float.writeFloatLE(real)
    const leaf = (bytes, shown) => [bytes, [`${number}: ${shown}`]]
    const kind = below(depth < 4 ? 6 : 5)
    if (kind === 0) return leaf([...tag(number, 0), ...varint(BigInt.asUintN(64, integer))], integer)
    if (kind === 1) return leaf([...tag(number, 1), ...double], `${double.readBigInt64LE()} (double ${real})`)
    if (kind === 2) return leaf([...tag(number, 5), ...float], `${float.readInt32LE()} (float ${real})`)
    if (kind === 3) return leaf(sized(number, Buffer.from(text)), JSON.stringify(text))
    if (kind === 4) return leaf(sized(number, [255, 0]), '<ff 00>')
    const [bytes, lines] = message(below, depth + 1)
    return [sized(number, bytes), [`${number} {`, ...lines.map(line => `  ${line}`), '}']]
  })
  return [fields.flatMap(([bytes]) => bytes), fields.flatMap(([, lines]) => lines)]
}

test('any message is read as it was written, and a damaged one gives text or nothing', () => {
  for (const seed of range(1, 500)) {
    const below = random(seed * 7919)
    const [bytes, lines] = message(below, 0)
    assert.equal(rawProtobuf(Uint8Array.from(bytes), Infinity), lines.join('\n'), `seed ${seed}`)
    assert.equal(rawProtobuf(Uint8Array.from(bytes.slice(0, -1)), Infinity), null, `seed ${seed}`)
    for (let i = 0; i < 10; i++) {
      bytes[below(bytes.length)] = below(256)
      const text = rawProtobuf(Uint8Array.from(bytes), 50)
      assert.doesNotMatch(text ?? '', /^ *(NaN|Infinity|undefined|0)\b/m, `seed ${seed}`)
    }
  }
})

test('the depth of a message and the length of its text are bounded', () => {
  const deep = range(0, 2000).reduce(bytes => sized(1, bytes), [8, 1])
  assert.equal(rawProtobuf(Uint8Array.from(deep), Infinity).match(/\{$/gm).length, DEPTH_MAX)
  assert.ok(rawProtobuf(new Uint8Array(100_000).fill(8), 300).length < 310)
})

test('a value is shown in its format, with its schema, or else says why not', () => {
  for (const [digits, format, text, ...notes] of [
    ['00 00 00 00 00 00 12 67', 'number', '4711'],
    ['80 00 00 00 00 00 00 01', 'number', '-9223372036854775807'],
    ['ff fe', 'number', '-2'],
    ['41', 'number', '65'],
    ['41 42 43', 'number', '41 42 43', 'not 1, 2, 4 or 8 bytes'],
    ['00 00 00 00 00 00 12 67', 'hex', '00 00 00 00 00 00 12 67'],
    ['00 00 00 00 c8 02 61', 'hex', '00 00 00 00 c8 02 61', 'schema id 200'],
    ['00 00 00 00 c8 7b 7d', 'json', '{}', 'schema id 200'],
    ['ff 41', 'text', '\ufffdA', 'not UTF-8'],
    ['08 96 01 12 02 08 01', 'protobuf', '1: 150 2 { 1: 1 }'],
    ['00 00 00 00 07 00 08 01', 'protobuf', '1: 1', 'schema id 7', 'message 0'],
    ['00 00 00 00 07 04 02 06 08 01', 'protobuf', '1: 1', 'schema id 7', 'message 1.3'],
    ['00 00 00 00 07 7e 02', 'protobuf', '00 00 00 00 07 7e 02', 'schema id 7', 'not protobuf'],
    ['0a 05 41', 'protobuf', '0a 05 41', 'not protobuf'],
  ]) {
    const decoded = decode(ofHex(digits), format)
    assert.deepEqual([decoded.text, ...decoded.notes], [text, ...notes], digits)
  }
})

test('most records decide the format that nobody has chosen', () => {
  const records = ['08 01', '08 96 01', '28 41'].map((digits, i) => ({
    key: ofHex(digits),
    value: i ? '{}' : ofHex('ff'),
  }))
  assert.deepEqual(withGuesses({}, records), { key: 'hex', value: 'json' })
  assert.deepEqual(withGuesses({ key: 'number' }, [{ value: null }]), { key: 'number', value: undefined })
})

test('a key that is typed as it is shown has the same bytes', () => {
  const below = random(6)
  for (let i = 0; i < 500; i++) {
    const key = sent(range(0, 1 + below(9)).map(() => below(i % 2 ? 128 : 256)))
    for (const format of ['text', 'hex', 'number'])
      assert.deepEqual(keyBytes(typedKey(key, format)), bytesOf(key))
  }
  for (const [key, as] of [
    ['128', 'int8'],
    ['1.5', 'int64'],
    ['abc', 'hex'],
    ['xy', 'hex'],
  ])
    assert.equal(keyBytes({ key, as }), null, key)
})

test('invisible characters become escapes, but emoji stay whole', () => {
  const text = 'a\0\u202e\u200b\u00a0\u2028\u{e0041}\ufe0f b\r\n\té'
  const escapes = String.raw`a\u0000\u202e\u200b\u00a0\u2028\u{e0041}\ufe0f b\r`
  assert.equal(visible(text), `${escapes}\n\té`)
  assert.equal(visible(text, true), String.raw`${escapes}\n\t` + 'é')
  assert.equal(visible('👩🏽‍💻 ❤️‍🔥 a\u200db'), '👩🏽‍💻 ❤️‍🔥 a\\u200db')
})
