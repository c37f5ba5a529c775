/** One stream: its figures, a page of its records, and one record in full. */
import { h } from '../vendor/preact.js'
import {
  bytesOf,
  counted,
  grouped,
  hex,
  hexDump,
  holesBefore,
  indented,
  localTime,
  recordCount,
  retention,
  size,
  unescaped,
  visible,
} from './format.js'
import { form, lag, lagging, pager, rate } from './overview.js'
import { dayOf, toAddress } from './place.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Bytes, Stream, StreamRecord } from './nodes.js' */
/** @import { Excerpt } from './reader.js' */
/** @import { ViewActions, ViewState } from './view.js' */

/** How many characters of a value a row shows, and how many characters or bytes the detail does. */
const IN_ROW = 300
const IN_DETAIL = 200_000
const BYTES_IN_DETAIL = 4096

/** How many consumers are named. The others fold out. */
const CONSUMERS_NAMED = 3

/**
 * Returns the number before which compaction or aborts may have left holes.
 * @param {Stream | null | undefined} stream
 */
const holesEnd = stream => Math.max(holesBefore(stream), stream?.aborted_seq ?? 0)

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function streamScreen(state, actions) {
  const { place, stream, excerpt } = state
  const open = excerpt?.records.find(({ seq }) => seq === place.record)
  return h(
    'div',
    { class: open ? 'stream has-detail' : 'stream', key: 'stream' },
    h(
      'header',
      null,
      h('h1', null, h('a', { href: state.listAddress }, 'Streams'), h('span', null, ' / '), place.stream),
      stream && figures(stream, state),
    ),
    tools(state, actions),
    h(
      'div',
      { class: 'notices', role: 'alert' },
      notices(state, actions).map(text => text && h('p', { class: 'notice' }, text)),
    ),
    h(
      'div',
      { class: 'panes' },
      h(
        'section',
        { class: 'rows', tabIndex: 0, 'aria-label': 'Records', 'aria-busy': state.isReading },
        excerpt &&
          (excerpt.records.length > 0
            ? rows(excerpt, state, actions)
            : h('p', { class: 'nothing' }, nothing(excerpt, state))),
      ),
      open && detail(open, state, actions),
    ),
    footer(state, actions),
  )
}

/**
 * @param {Stream} stream
 * @param {ViewState} state
 */
function figures(stream, { rates }) {
  const figure = (/** @type {string} */ name, /** @type {ComponentChildren} */ value, kind = '') =>
    h('div', { class: kind }, h('dt', null, name), h('dd', null, value))
  const more = stream.consumers.length - CONSUMERS_NAMED
  const consumers = lagging(stream, Infinity).map(consumer => {
    const href = toAddress({ stream: stream.name, from: consumer.next_seq })
    const title = `Goes on at record ${grouped(consumer.next_seq)}. ${consumer.note}`
    return h('span', null, h('a', { href, title }, consumer.name), ' ', lag(consumer, stream))
  })
  const others = h(
    'details',
    null,
    h('summary', null, `and ${grouped(more)} more`),
    h('div', null, consumers.slice(CONSUMERS_NAMED)),
  )
  return h(
    'dl',
    { class: 'figures' },
    figure('Records', recordCount(stream)),
    figure('Size', size(stream.bytes)),
    figure('Rate', rate(rates.of(stream))),
    figure('Retention', retention(stream)),
    consumers.length > 0 &&
      figure('Consumers', [consumers.slice(0, CONSUMERS_NAMED), more > 0 && others], 'consumers'),
  )
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function tools({ place, excerpt, typed }, actions) {
  const onInput = (/** @type {Event & {currentTarget: HTMLInputElement}} */ event) =>
    actions.type(event.currentTarget.value)
  const find = { type: 'search', value: typed, onInput, placeholder: 'Text in key, value or headers' }
  return h(
    'div',
    { class: 'tools' },
    form(actions.find, { ...find, 'aria-label': 'The text that records must contain' }, 'Filter'),
    form(
      actions.jump,
      { placeholder: 'Number, 14:05 or 5m', 'aria-label': 'A record’s number, a time or an age' },
      'Go to',
    ),
    h(
      'div',
      { class: 'group' },
      h('button', { 'aria-pressed': place.follow === true, onClick: actions.toggleFollow }, 'Follow'),
      pager('Download', !!excerpt?.records.length && actions.download),
    ),
  )
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function notices(
  { place, stream, excerpt, failure, readFailure, remark, isReading, isLeaderless, source },
  actions,
) {
  const { reason = '', message = '' } = failure ?? readFailure ?? {}
  const kept = excerpt?.records.length ? ' These records were read before.' : ''
  const again = h('button', { onClick: actions.reload }, 'Read it anew')
  if (reason === 'NOT_FOUND')
    return [excerpt ? `This stream has been deleted.${kept}` : 'There is no such stream.']
  if (reason === 'RECREATED') return [[`This stream has been deleted, and created again.${kept} `, again]]
  if (reason === 'WRONG_CLUSTER') return [[`The cluster has been recovered or restored.${kept} `, again]]
  const first = stream?.first_seq ?? 0
  const wanted = place.record ?? place.from ?? Infinity
  const isTrimmed =
    !isReading && (excerpt?.isOvertaken || Math.min(wanted, excerpt?.from ?? Infinity) < first)
  const isMissing =
    !isReading && stream && place.record && excerpt && place.record >= Math.max(excerpt.to, stream.next_seq)
  const isInHole =
    !isReading &&
    excerpt &&
    !place.find &&
    wanted >= Math.max(first, excerpt.from) &&
    wanted < Math.min(holesEnd(stream), excerpt.to) &&
    wanted === place.record &&
    !excerpt.records.some(({ seq }) => seq === wanted)
  return [
    message,
    remark,
    isTrimmed && `The records before ${grouped(first)} have been trimmed.`,
    isInHole &&
      (wanted < holesBefore(stream)
        ? `Compaction has removed record ${grouped(wanted)}.`
        : `The number ${grouped(wanted)} belongs to an aborted transaction.`),
    stream?.stable_seq &&
      `A transaction is open from record ${grouped(stream.stable_seq)} on, and readers wait there.`,
    isMissing && `There is no record ${grouped(wanted)} yet.`,
    isLeaderless && !message && `No leader is known. This is what n${source} has, which may be stale.`,
  ]
}

/**
 * @param {Excerpt} excerpt
 * @param {ViewState} state
 */
function nothing({ from, to }, { place, stream }) {
  const range = `from ${grouped(from)} to ${grouped(to - 1)}`
  if (from >= to) return `This stream has no ${stream?.stable_seq ? 'committed ' : ''}records.`
  return place.find ? `No record ${range} contains “${place.find}”.` : `The numbers ${range} have no records.`
}

/**
 * Says which records are shown or were searched, and leads to the others.
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function footer({ place, stream, excerpt, isReading, readFailure, source }, actions) {
  const { find, follow } = place
  const { from = 0, to = 0, records = [] } = excerpt ?? {}
  const older = stream && excerpt ? Math.max(0, from - stream.first_seq) : 0
  const end = stream?.stable_seq ?? stream?.next_seq ?? 0
  const newer = stream && excerpt && !follow ? Math.max(0, end - Math.max(to, stream.first_seq)) : 0
  const range = `${grouped(from)} to ${grouped(to - 1)}`
  const bound = (/** @type {number} */ seq) => (seq < holesEnd(stream) ? 'up to ' : '')
  const others = [
    older > 0 && `${bound(from - older)}${grouped(older)} older`,
    newer > 0 && `${bound(to)}${grouped(newer)} newer`,
  ]
    .filter(Boolean)
    .join(' and ')
  const trimmed = records.filter(({ seq }) => seq < (stream?.first_seq ?? 0)).length
  const gone = trimmed > 0 ? `, ${grouped(trimmed)} of them trimmed` : ''
  const shown = `${find ? `${grouped(records.length)} found in records` : 'Records'} ${range}${gone}.`
  const unsearched = others ? ` Not searched: ${others}.` : ' That is the whole stream.'
  const hasRange = !isReading && from < to
  const aside = [
    hasRange && !find && others,
    `${follow && !readFailure ? 'following' : 'read from'} n${source}`,
  ]
  const go = (/** @type {object} */ where) => () => actions.go({ stream: place.stream, find, ...where })
  return h(
    'footer',
    { class: 'tools' },
    h(
      'p',
      null,
      h(
        'span',
        { role: 'status', 'aria-live': follow ? 'off' : 'polite' },
        isReading ? (find ? 'Searching …' : 'Reading …') : from < to && shown,
      ),
      hasRange && find && unsearched,
      excerpt && h('small', null, aside.filter(Boolean).join(' · ')),
    ),
    h(
      'div',
      { class: 'group' },
      pager('Oldest', older > 0 && go({ from: stream?.first_seq })),
      pager(find ? '← Search older' : '← Older', older > 0 && actions.previous),
      pager(find ? 'Search newer →' : 'Newer →', newer > 0 && actions.next),
      pager('Latest', newer > 0 && go({})),
    ),
  )
}

/**
 * Draws the beginning of a key, a value or a header. What is no text of the user stands in italics.
 * @param {Bytes | null | undefined} value
 * @param {string} [find] what is marked; the excerpt begins shortly before it
 */
function short(value, find = '') {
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
  const at = pattern ? value.search(pattern) : -1
  if (at < 0) return visible(value.slice(0, IN_ROW)) + (value.length > IN_ROW ? '…' : '')
  const [start, end] = [at > 40 ? at - 24 : 0, at + find.length]
  return [
    start > 0 && '…',
    visible(value.slice(start, at)),
    h('mark', null, visible(value.slice(at, end))),
    visible(value.slice(end, end + IN_ROW)),
  ]
}

/**
 * @param {Excerpt} excerpt
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function rows({ records }, { place, stream }, actions) {
  const today = dayOf(new Date())
  const hasKeys = records.some(({ key }) => key !== undefined)
  const hasHeaders = records.some(({ headers }) => headers)
  const heading = (/** @type {string} */ name) => h('th', { scope: 'col', class: name.toLowerCase() }, name)
  const row = (/** @type {StreamRecord} */ { seq, time_ms, key, value, headers = [] }) => {
    const [day, time] = localTime(time_ms)
    const isOpen = seq === place.record
    return h(
      'tr',
      {
        key: seq,
        class: isOpen ? 'open' : seq < (stream?.first_seq ?? 0) ? 'trimmed' : '',
        onClick: () => actions.select(seq),
      },
      h(
        'th',
        { scope: 'row', class: 'number' },
        h('button', { value: seq, 'aria-expanded': isOpen }, grouped(seq)),
      ),
      h('td', { class: 'time' }, day === today ? time : `${day} ${time}`),
      hasKeys && h('td', { class: 'key' }, key !== undefined && short(key, place.find)),
      h('td', { class: 'value' }, short(value, place.find)),
      hasHeaders &&
        h(
          'td',
          { class: 'headers' },
          headers
            .slice(0, 8)
            .map(one => [short(one.name, place.find), '=', short(one.value, place.find), ' ']),
        ),
    )
  }
  return h(
    'table',
    null,
    h(
      'thead',
      null,
      h(
        'tr',
        null,
        heading('Number'),
        heading('Time'),
        hasKeys && heading('Key'),
        heading('Value'),
        hasHeaders && heading('Headers'),
      ),
    ),
    h('tbody', null, records.map(row)),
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
  return { ...about, text: visible(text.slice(0, IN_DETAIL)), isCut: text.length > IN_DETAIL }
}

/**
 * @param {StreamRecord} record
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function detail({ seq, time_ms, key, value, headers = [] }, { isRaw }, actions) {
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
      h('h2', { id: 'record' }, `Record ${grouped(seq)}`),
      h('button', { onClick: () => actions.select(undefined) }, 'Close'),
    ),
    h(
      'dl',
      null,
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
