/** The keys, values and headers of records: their beginnings for a row, and one record in full. */
import { Component, h } from '../vendor/preact.js'
import { FORMATS, decode, typedKey } from './decode.js'
import { counted, lengthOf, localTime, offset, sequence, unescaped } from './format.js'
import { pieces } from './json.js'
import { escaped, link, select } from './parts.js'
import { isSearch } from './place.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Bytes, StreamRecord } from './api.js' */
/** @import { Decoded, Format, Formats } from './decode.js' */
/** @import { TopicRecord } from './merge.js' */
/** @import { ViewActions, ViewState } from './view.js' */

/** @typedef {Bytes | null | undefined} Part */
/** @typedef {{draw(...inputs: any[]): ComponentChildren, inputs: unknown[]}} Drawing */

/** The most characters of JSON that get colours. Each token is an element. */
const COLOURED = 50_000

/**
 * Draws again only if an input has changed: the console is drawn with each answer, and a value may have 1 MiB.
 * @extends {Component<Drawing, {}>}
 */
class Memo extends Component {
  /** @param {Drawing} next */
  shouldComponentUpdate({ draw, inputs }) {
    return draw !== this.props.draw || inputs.some((input, i) => input !== this.props.inputs[i])
  }

  render() {
    return this.props.draw(...this.props.inputs)
  }
}

/**
 * Draws the beginning of a key, a value or a header. What is no text of the user stands in italics.
 * @param {Part} part
 * @param {Format} [format] a header has none
 * @param {string} [find] what is marked; the excerpt begins shortly before it
 */
export const short = (part, format, find) => h(Memo, { draw: drawShort, inputs: [part, format, find] })

/**
 * @param {Part} part
 * @param {Format} [format]
 */
function drawShort(part, format = typeof part === 'string' ? 'text' : 'hex', find = '') {
  if (!part) return h('i', null, part === '' ? 'empty' : 'none')
  const { most, notes, isCut, ...decoded } = decode(part, format)
  const pattern = find && new RegExp(find.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&'), 'iu')
  if (pattern && !pattern.test(decoded.text) && pattern.test(unescaped(decoded.text)))
    Object.assign(decoded, { text: unescaped(decoded.text), isJson: false })
  const { text } = decoded
  const draw = painter(decoded, true)
  const at = pattern && format !== 'hex' ? text.search(pattern) : -1
  const note = notes.length > 0 && [h('i', null, notes.join(', ')), ' ']
  if (at < 0) return [note, draw(0, most), isCut && '…']
  const [start, end] = [at > 40 ? at - 24 : 0, at + find.length]
  const mark = h('mark', null, escaped(text.slice(at, end), true))
  return [note, start > 0 && '…', draw(start, at), mark, draw(end, end + most)]
}

/**
 * Returns a function that draws a part of a text, in colours if it is JSON.
 * @param {Pick<Decoded, 'text' | 'isJson'>} decoded
 * @param {boolean} isLine
 * @returns {(from: number, to: number) => ComponentChildren}
 */
function painter({ text, isJson }, isLine) {
  if (!isJson || text.length > COLOURED)
    return (from, to) =>
      isLine && from < text.length && to >= text.length && text.endsWith(' ')
        ? [escaped(text.slice(from, -1), isLine), h('span', { class: 'escape' }, ' ')]
        : escaped(text.slice(from, to), isLine)
  return (from, to) =>
    pieces(text, from, to).map(([kind, piece]) =>
      kind
        ? h('span', { class: `json-${kind}` }, escaped(piece))
        : isLine
          ? piece.replace(/\s+/g, ' ')
          : piece,
    )
}

/**
 * Draws a key or a header in full.
 * @param {Part} part
 * @param {Format} [format]
 */
function drawWhole(part, format = typeof part === 'string' ? 'text' : 'hex') {
  if (!part) return drawShort(part)
  const decoded = decode(part, format, format !== 'hex' || lengthOf(part) > 32)
  const { notes, most, isCut } = decoded
  const isLine = format === 'text' || (format === 'json' && !decoded.isJson)
  return [
    notes.length > 0 && h('i', null, `${notes.join(', ')} `),
    painter(decoded, isLine)(0, most),
    isCut && '…',
  ]
}

/**
 * @param {Part} part
 * @param {Format} format
 */
function drawValue(part, format) {
  if (!part) return h('pre', null, drawShort(part))
  const decoded = decode(part, format, true)
  return [
    h('small', null, [counted(lengthOf(part), 'byte'), ...decoded.notes].join(', ')),
    decoded.isCut && h('p', { class: 'notice' }, 'This is only the beginning. “Save” gives the whole value.'),
    h('pre', null, painter(decoded, false)(0, decoded.most)),
  ]
}

/**
 * @param {Part} part
 * @param {Format} [format]
 */
const whole = (part, format) => h(Memo, { draw: drawWhole, inputs: [part, format] })

/**
 * @param {ComponentChildren} name
 * @param {ComponentChildren} content
 */
const field = (name, content) => [h('dt', null, name), h('dd', null, content)]

/**
 * Draws the choice of a format, which holds for all records of the topic.
 * @param {keyof Formats} part
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export const formatChoice = (part, { formats }, actions) =>
  select(`Format of ${part}s`, FORMATS, formats[part] ?? 'text', format => actions.setFormat(part, format))

/**
 * Draws a record in a few lines, for a question about it.
 * @param {StreamRecord} record
 * @param {Formats} formats
 */
export const summary = ({ time_ms, key, value }, formats) =>
  h(
    'dl',
    { class: 'record' },
    field('Time', localTime(time_ms).join(' ')),
    field('Key', short(key, formats.key)),
    field('Value', short(value, formats.value)),
  )

/**
 * @param {TopicRecord} record
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function detail({ partition, seq, time_ms, key, value, headers = [] }, state, actions) {
  const { place, topic, formats } = state
  const { screen, name } = place
  const ofKey = key && { screen, name, ...typedKey(key, formats.key) }
  const links = [
    ofKey && link(ofKey, 'Records with this key'),
    ofKey && !place.latest && link({ ...ofKey, latest: true }, 'Its latest value'),
    isSearch(place) &&
      link({ screen, name, partition, from: [seq], record: [partition, seq] }, 'Show in its partition'),
  ]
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
      { class: 'record' },
      field('Sequence number', [sequence(seq), topic && ` of ${topic.partitions[partition]?.name ?? name}`]),
      field('Time', localTime(time_ms).join(' ')),
      field('UTC', new Date(time_ms).toJSON() ?? '–'),
      field('Key', whole(key, formats.key)),
    ),
    h('p', { class: 'links' }, links),
    headers.length > 0 && [
      h('h3', null, 'Headers'),
      h(
        'dl',
        { class: 'record' },
        headers.map(one => field(whole(one.name), whole(one.value))),
      ),
    ],
    h(
      'div',
      { class: 'tools' },
      h('h3', null, 'Value'),
      value !== null && [
        formatChoice('value', state, actions),
        h('button', { onClick: actions.saveValue }, 'Save'),
      ],
    ),
    h(Memo, { draw: drawValue, inputs: [value, formats.value ?? 'text'] }),
  )
}
