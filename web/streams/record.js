/** The keys, values and headers of records: their beginnings for a row, and one record in full. */
import { h } from '../vendor/preact.js'
import {
  bytesOf,
  counted,
  hex,
  hexDump,
  localTime,
  offset,
  sequence,
  size,
  unescaped,
  visible,
} from './format.js'
import { indented, isJson, pieces } from './json.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Bytes } from './api.js' */
/** @import { TopicRecord } from './merge.js' */
/** @import { ViewActions, ViewState } from './view.js' */

/** How many characters of a value a row shows, and how many characters or bytes the detail does. */
const IN_ROW = 300
const IN_DETAIL = 200_000
const BYTES_IN_DETAIL = 4096

/** The most characters of JSON that get colours. Each token is an element. */
const COLOURED = 50_000

/**
 * Draws the beginning of a key, a value or a header. What is no text of the user stands in italics.
 * @param {Bytes | null | undefined} value
 * @param {string} [find] what is marked; the excerpt begins shortly before it
 */
export function short(value, find = '') {
  if (value === null || value === undefined) return h('i', null, 'none')
  if (value === '') return h('i', null, 'empty')
  if (typeof value !== 'string') {
    const { base64 } = value
    const length = Math.floor((base64.replace(/=+$/, '').length * 3) / 4)
    return [
      h('i', null, `binary, ${size(length)}`),
      ' ',
      hex(bytesOf({ base64: base64.slice(0, 64) })),
      length > 48 && ' …',
    ]
  }
  const pattern = find && new RegExp(find.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&'), 'iu')
  if (pattern && !pattern.test(value) && pattern.test(unescaped(value))) value = unescaped(value)
  const draw = painter(value)
  const at = pattern ? value.search(pattern) : -1
  if (at < 0) return [draw(0, IN_ROW), value.length > IN_ROW && '…']
  const [start, end] = [at > 40 ? at - 24 : 0, at + find.length]
  return [
    start > 0 && '…',
    draw(start, at),
    h('mark', null, visible(value.slice(at, end))),
    draw(end, end + IN_ROW),
  ]
}

/**
 * Returns a function that draws a part of a text, in colours if it is JSON.
 * @param {string} text
 * @returns {(from: number, to: number) => ComponentChildren}
 */
function painter(text) {
  if (text.length > COLOURED || !isJson(text)) return (from, to) => visible(text.slice(from, to))
  return (from, to) =>
    pieces(text, from, to).map(([kind, piece]) =>
      kind ? h('span', { class: `json-${kind}` }, visible(piece)) : visible(piece),
    )
}

/**
 * Returns what a value is, its text, and whether that is only its beginning.
 * @param {Bytes} value
 * @param {boolean} isRaw
 */
function inFull(value, isRaw) {
  const bytes = bytesOf(value)
  const json = typeof value === 'string' ? indented(value) : null
  const kind = typeof value !== 'string' ? 'binary' : json ? 'JSON' : 'text'
  const about = { kind, length: bytes.length }
  if (typeof value !== 'string')
    return {
      ...about,
      text: hexDump(bytes.subarray(0, BYTES_IN_DETAIL)),
      isCut: bytes.length > BYTES_IN_DETAIL,
    }
  const text = isRaw ? value : (json ?? value)
  return { ...about, text: painter(text)(0, IN_DETAIL), isCut: text.length > IN_DETAIL }
}

/**
 * @param {TopicRecord} record
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function detail({ partition, seq, time_ms, key, value, headers = [] }, { isRaw, topic }, actions) {
  const whole = (/** @type {Bytes | null | undefined} */ part) =>
    !part
      ? short(part)
      : typeof part === 'string'
        ? visible(part)
        : [h('i', null, 'binary'), ' ', hex(bytesOf(part))]
  const field = (/** @type {ComponentChildren} */ name, /** @type {ComponentChildren} */ content) => [
    h('dt', null, name),
    h('dd', null, content),
  ]
  const full = value === null ? null : inFull(value, isRaw)
  return h(
    'section',
    { class: 'detail', tabIndex: 0, 'aria-labelledby': 'record' },
    h(
      'div',
      { class: 'tools' },
      h('h2', { id: 'record' }, `Partition ${partition}, offset ${offset(seq)}`),
      h('button', { onClick: () => actions.select(undefined) }, 'Close'),
    ),
    h(
      'dl',
      null,
      field('Sequence number', [sequence(seq), topic && ` of ${topic.partitions[partition].name}`]),
      field('Time', localTime(time_ms).join(' ')),
      field('UTC', new Date(time_ms).toJSON() ?? '–'),
      field('Key', whole(key)),
    ),
    headers.length > 0 && [
      h('h3', null, 'Headers'),
      h(
        'dl',
        null,
        headers.map(one => field(whole(one.name), whole(one.value))),
      ),
    ],
    h(
      'div',
      { class: 'tools' },
      h('h3', null, 'Value', full && h('small', null, `${full.kind}, ${counted(full.length, 'byte')}`)),
      full?.kind === 'JSON' && h('button', { 'aria-pressed': isRaw, onClick: actions.toggleRaw }, 'Raw'),
      full && h('button', { onClick: actions.saveValue }, 'Save'),
    ),
    h('pre', null, full?.text || short(value)),
    full?.isCut && h('p', { class: 'notice' }, 'This is only the beginning. “Save” gives the whole value.'),
  )
}
