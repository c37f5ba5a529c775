/** A page of a topic's records, with its tools, and what it says about the records that it does not show. */
import { h } from '../vendor/preact.js'
import { endOf } from './api.js'
import { counted, grouped, localTime, offset, position, sequence, sum } from './format.js'
import { noMatch, omissions, searchField, searchFooter, whole } from './found.js'
import { causeOf } from './letters.js'
import { button, form } from './parts.js'
import { dayOf, isSearch, queryOf } from './place.js'
import { detail, formatChoice, short } from './record.js'
/** @import { Stream } from './api.js' */
/** @import { Excerpt, Range, TopicRecord } from './merge.js' */
/** @import { FieldEvent } from './parts.js' */
/** @import { ViewActions, ViewState } from './view.js' */

/**
 * Returns the number before which compaction or aborts may have left holes.
 * @param {Stream | undefined} stream
 */
const holesEnd = stream => Math.max(stream?.compaction?.compacted_seq ?? 0, stream?.aborted_seq ?? 0)

/** @param {ViewState} state */
export const openRecord = ({ place: { record }, excerpt }) =>
  excerpt?.records
    .concat(excerpt.named ?? [])
    .find(({ partition, seq }) => partition === record?.[0] && seq === record[1])

/**
 * Writes how many records some ranges have, or nothing if they have none.
 * @param {Range[]} ranges
 * @param {Stream[]} streams
 */
function extent(ranges, streams) {
  const count = sum(ranges, ({ from, to }) => Math.max(0, to - from))
  const hasHoles = ranges.some(({ partition, from, to }) => from < Math.min(to, holesEnd(streams[partition])))
  return count > 0 ? `${hasHoles ? 'up to ' : ''}${grouped(count)}` : ''
}

/**
 * Writes how many records come before the page, and after it.
 * @param {ViewState} state
 */
export function beyond({ place, topic, excerpt }) {
  const streams = (excerpt && !excerpt.search && topic?.partitions) || []
  const sides = streams.flatMap((stream, partition) => {
    if (partition !== (place.partition ?? partition)) return []
    const first = stream.first_seq
    // A partition may have been added since the page was read.
    const { from, to } = excerpt?.ranges.find(range => range.partition === partition) ?? {
      from: first,
      to: first,
    }
    return {
      older: { partition, from: first, to: from },
      newer: { partition, from: Math.max(first, to), to: endOf(stream) },
    }
  })
  const side = (/** @type {'older' | 'newer'} */ name) =>
    extent(
      sides.map(one => one[name]),
      streams,
    )
  return { older: side('older'), newer: place.follow ? '' : side('newer') }
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 * @param {TopicRecord | undefined} open
 */
export const recordsTab = (state, actions, open) => [
  tools(state, actions),
  h(
    'div',
    { class: 'panes' },
    h(
      'section',
      {
        class: 'rows',
        tabIndex: 0,
        'aria-label': 'Records',
        'aria-busy': state.isReading && !state.excerpt?.search,
      },
      state.excerpt &&
        (state.excerpt.records.length > 0
          ? rows(state.excerpt, open, state, actions)
          : h('p', { class: 'nothing' }, nothing(state.excerpt, state))),
    ),
    open && detail(open, state, actions),
  ),
  footer(state, actions),
]

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function tools(state, actions) {
  const { place, topic, excerpt } = state
  const { screen, name, follow } = place
  const count = topic?.partitions.length ?? 0
  const onChange = (/** @type {FieldEvent} */ { currentTarget: { value } }) =>
    actions.go({ screen, name, ...queryOf(place), follow, partition: value ? Number(value) : undefined })
  const target = {
    placeholder: 'Offset, #seq, 14:05 or 5m',
    'aria-label': 'An offset, a sequence number, a time or an age',
  }
  return h(
    'div',
    { class: 'tools browse' },
    (count > 1 || !!place.partition) &&
      h(
        'select',
        { value: String(place.partition ?? ''), onChange, 'aria-label': 'Partition' },
        h('option', { value: '' }, 'All partitions'),
        topic?.partitions.map((_, i) => h('option', { value: i }, `Partition ${i} of ${count}`)),
      ),
    searchField(state, actions),
    form(actions.jump, target, 'Go to'),
    h(
      'div',
      { class: 'group' },
      h('button', { 'aria-pressed': follow === true, onClick: actions.toggleFollow }, 'Follow'),
      button('Download', !!excerpt?.records.length && actions.download),
    ),
  )
}

/**
 * Says why records are missing that the user may expect.
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function recordNotices(state, actions) {
  const { place, topic, excerpt, remark, isReading } = state
  if (!topic || !excerpt || isReading) return [remark]
  if (excerpt.search) return [remark, ...omissions(excerpt.search, state, actions)]
  const trimmed = excerpt.ranges.filter(
    ({ partition, from, isOvertaken }, i) =>
      isOvertaken || Math.min(from, place.from?.[i] ?? from) < topic.partitions[partition].first_seq,
  )
  const waiting = excerpt.ranges.filter(({ partition }) => topic.partitions[partition].stable_seq)
  const at = (/** @type {Range[]} */ ranges, /** @type {(stream: Stream) => number} */ seqOf) =>
    position(seqOf(topic.partitions[ranges[0].partition])) +
    (excerpt.ranges.length > 1 ? ` of partition ${ranges[0].partition}` : '')
  const others = (/** @type {Range[]} */ { length }) =>
    length > 1 ? ` The same holds for ${counted(length - 1, 'other partition')}.` : ''
  return [
    remark,
    trimmed.length > 0 &&
      `The records before ${at(trimmed, stream => stream.first_seq)} have been trimmed.${others(trimmed)}`,
    waiting.length > 0 &&
      `A transaction is open from ${at(waiting, endOf)} on, and readers wait there.${others(waiting)}`,
    place.record && whyAbsent(place.record, topic.partitions[place.record[0]], excerpt),
  ]
}

/**
 * @param {[partition: number, seq: number]} wanted
 * @param {Stream | undefined} stream
 * @param {Excerpt} excerpt
 */
function whyAbsent([partition, seq], stream, { ranges, records }) {
  const range = ranges.find(range => range.partition === partition)
  if (!stream || !range || records.some(record => record.partition === partition && record.seq === seq))
    return ''
  if (seq >= stream.next_seq) return `There is no record at ${position(seq)} yet.`
  if (seq < Math.max(stream.first_seq, range.from) || seq >= Math.min(holesEnd(stream), range.to)) return ''
  return seq < (stream.compaction?.compacted_seq ?? 0)
    ? `Compaction has removed the record at ${position(seq)}.`
    : `An aborted transaction has taken ${position(seq)}.`
}

/**
 * Names what was read: the offsets of one partition, or the number of records in several.
 * @param {Range[]} ranges
 * @param {ViewState} state
 */
function scope(ranges, { topic }) {
  const [{ from, to }] = ranges
  if (ranges.length === 1) return `offsets ${offset(from)} to ${offset(to - 1)}`
  return `${extent(ranges, topic?.partitions ?? [])} records of ${ranges.length} partitions`
}

/**
 * @param {Excerpt} excerpt
 * @param {ViewState} state
 */
function nothing({ ranges, search }, state) {
  if (search) return noMatch(search, state)
  const { topic } = state
  const isWaiting = ranges.some(({ partition }) => topic?.partitions[partition].stable_seq)
  if (ranges.every(({ from, to }) => from >= to) && beyond(state).newer)
    return 'Records have come since this page was read: “Latest” shows them.'
  if (ranges.every(({ from, to }) => from >= to))
    return `This ${whole(state)} has no ${isWaiting ? 'committed ' : ''}records.`
  return `There are no records at ${ranges.length > 1 ? 'these offsets' : scope(ranges, state)}.`
}

/**
 * Says which records are shown, and leads to the others.
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function footer(state, actions) {
  const { place, topic, excerpt, isReading, readFailure, source } = state
  const { screen, name, partition, follow } = place
  const from = `${follow && !readFailure ? 'following' : 'read from'} n${source}`
  if (excerpt?.search) return searchFooter(excerpt.search, state, actions, from)
  const { ranges = [], records = [] } = excerpt ?? {}
  const { older, newer } = beyond(state)
  const others = [older && `${older} older`, newer && `${newer} newer`].filter(Boolean).join(' and ')
  const trimmed = records.filter(record => isTrimmed(record, state)).length
  const hasRange = !isReading && ranges.some(({ from, to }) => from < to)
  const shown = () =>
    `${counted(records.length, 'record')} ${ranges.length > 1 ? `of ${ranges.length} partitions` : `at ${scope(ranges, state)}`}`
  const status = hasRange && `${shown()}${trimmed > 0 ? `, ${trimmed} of them trimmed` : ''}.`
  const aside = [hasRange && others, from]
  const go = (/** @type {object} */ where) => () => actions.go({ screen, name, partition, ...where })
  return h(
    'footer',
    { class: 'tools' },
    h(
      'p',
      null,
      h(
        'span',
        { role: 'status', 'aria-live': follow ? 'off' : 'polite' },
        isReading ? (isSearch(place) ? 'Searching …' : 'Reading …') : status,
      ),
      excerpt && h('small', null, aside.filter(Boolean).join(' · ')),
    ),
    h(
      'div',
      { class: 'group' },
      button(
        'Oldest',
        !!older && go({ from: ranges.map(range => topic?.partitions[range.partition].first_seq) }),
      ),
      button('← Older', !!older && actions.previous),
      button('Newer →', !!newer && actions.next),
      button('Latest', !!newer && go({})),
    ),
  )
}

/**
 * @param {TopicRecord} record
 * @param {ViewState} state
 */
const isTrimmed = ({ partition, seq }, { topic }) => seq < (topic?.partitions[partition]?.first_seq ?? 0)

/**
 * @param {Excerpt} excerpt
 * @param {TopicRecord | undefined} open
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function rows({ records }, open, state, actions) {
  const { place, topic, formats } = state
  const { find } = place
  const hasPartitions = place.partition === undefined && topic?.partitions.length !== 1
  const today = dayOf(new Date())
  const hasKeys = records.some(({ key }) => key !== undefined)
  const hasHeaders = !place.letters && records.some(({ headers }) => headers)
  const row = (/** @type {TopicRecord} */ record) => {
    const { partition, seq, time_ms, key, value, headers = [] } = record
    const [day, time] = localTime(time_ms)
    const id = `${partition}.${seq}`
    const pairs = headers
      .slice(0, 8)
      .map(one => [short(one.name, undefined, find), '=', short(one.value, undefined, find), ' '])
    return h(
      'tr',
      {
        key: id,
        class: record === open ? 'open' : isTrimmed(record, state) ? 'trimmed' : '',
        onClick: () => actions.select([partition, seq]),
      },
      hasPartitions && h('td', { class: 'number partition' }, partition),
      h(
        'th',
        { scope: 'row', class: 'number offset' },
        h('button', { value: id, 'aria-expanded': record === open }, offset(seq)),
      ),
      h('td', { class: 'number seq' }, sequence(seq)),
      h('td', { class: 'time' }, day === today ? time : `${day} ${time}`),
      hasKeys && h('td', { class: 'key' }, key !== undefined && short(key, formats.key, find)),
      h('td', { class: 'value' }, short(value, formats.value, find)),
      hasHeaders && h('td', { class: 'headers' }, pairs),
      place.letters && h('td', { class: 'cause' }, causeOf(record)),
    )
  }
  const heading = (/** @type {string} */ name, kind = '', title = '') =>
    h('th', { scope: 'col', class: `${kind} ${name.toLowerCase()}`, title }, name)
  const formatted = (/** @type {'key' | 'value'} */ part, /** @type {string} */ name) =>
    h('th', { scope: 'col', class: `${part} formatted` }, name, formatChoice(part, state, actions))
  const headings = [
    hasPartitions && heading('Partition', 'number'),
    heading('Offset', 'number', 'Kafka’s offset, from 0'),
    heading('Seq', 'number', 'Tercet’s sequence number, from #1'),
    heading('Time'),
    hasKeys && formatted('key', 'Key'),
    formatted('value', 'Value'),
    hasHeaders && heading('Headers'),
    place.letters && heading('Cause'),
  ]
  return h('table', null, h('thead', null, h('tr', null, headings)), h('tbody', null, records.map(row)))
}
