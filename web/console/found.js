/**
 * The field of a search, and what the console says about one. Only a finished search says “not found”, and it says
 * what has come since.
 */
import { h } from '../vendor/preact.js'
import { timeOfDay } from '../shared/words.js'
import { endOf } from './api.js'
import { keyBytes, keyType, shownKey } from './decode.js'
import { counted, grouped, hex, sum, unescaped, visible } from './format.js'
import { button, form, link, select } from './parts.js'
/** @import { FieldEvent } from './parts.js' */
/** @import { Place } from './place.js' */
/** @import { Progress } from './search.js' */
/** @import { ViewActions, ViewState } from './view.js' */

/** What a search looks for. @typedef {keyof typeof MODES} Mode */
const MODES = { text: 'Text', key: 'Key', latest: 'Latest value' }

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function searchField({ typed, mode, formats }, actions) {
  const onInput = (/** @type {FieldEvent} */ event) => actions.type(event.currentTarget.value)
  const key =
    { hex: 'Key, in hex', number: 'Key, as a number' }[String(keyType(formats.key))] ?? 'The whole key'
  const placeholder = mode === 'text' ? 'In key, value or headers' : key
  const field = { type: 'search', value: typed, onInput, placeholder, 'aria-label': 'What to search for' }
  return h(
    'div',
    { class: 'search' },
    select('Kind of search', MODES, mode, actions.setMode),
    form(actions.find, field, 'Search'),
  )
}

/** @param {ViewState} state */
export const whole = ({ place, topic }) =>
  place.partition === undefined || topic?.partitions.length === 1 ? 'topic' : 'partition'

/**
 * Returns how many records have come that a search has not seen. One that follows sees them in a moment.
 * @param {Progress} search
 * @param {ViewState} state
 */
function unsearched({ ends }, { place, topic, readFailure }) {
  if (place.before || (place.follow && !readFailure)) return 0
  const streams = topic?.partitions.map((stream, partition) => ({ stream, partition })) ?? []
  const shown = streams.filter(({ partition }) => partition === (place.partition ?? partition))
  return sum(shown, ({ stream, partition }) => Math.max(0, endOf(stream) - (ends.get(partition) ?? 1)))
}

/**
 * Returns whether the result of a search is known to hold now.
 * @param {Progress} search
 * @param {ViewState} state
 */
const isFresh = (search, state) => !state.failure && !state.isLeaderless && unsearched(search, state) === 0

/** @param {Progress} search */
const when = ({ time }) => timeOfDay(time * 1000)

/**
 * Says why a search shows no record.
 * @param {Progress} search
 * @param {ViewState} state
 */
export function noMatch(search, state) {
  const { find = '', key, as, letters, before } = state.place
  if (!search.isFinished) return state.isReading ? 'Searching …' : 'The search is not finished.'
  if (before) return 'There are no older matches.'
  const lead = isFresh(search, state) ? 'Not found' : `Not found at ${when(search)}`
  const none = `${lead}: no ${search.heldBack > 0 ? 'readable ' : ''}record of this ${whole(state)}`
  if (letters) return `${none} is a dead letter of “${visible(letters, true)}”.`
  const what = key ? `has the key ${shownKey({ key, as })}` : `contains “${visible(find, true)}”`
  const hint = key ? otherKeys(state) : otherTexts(state)
  return [`${none} ${what}.`, hint && [h('br', null), h('small', null, hint)]]
}

/**
 * Draws the link to another search of the same records.
 * @param {Place} place
 * @param {Partial<Place>} query
 * @param {string} text
 */
const offer = ({ screen, name, partition }, query, text) => [
  ' ',
  link({ screen, name, partition, ...query }, `Search for ${text}`),
]

/**
 * Offers the searches that find a key which only looks like the typed text.
 * @param {ViewState} state
 */
function otherKeys({ place }) {
  const { key = '', as, latest } = place
  if (as && !as.startsWith('schema')) return null
  const resolved = unescaped(key)
  const digits = hex(keyBytes({ key: resolved, as }) ?? new Uint8Array()).replaceAll(' ', '')
  return [
    'A key with an escape or another schema id can look the same.',
    resolved !== key && offer(place, { key: digits, as: 'hex', latest }, 'the key with those escapes'),
    offer(place, { find: resolved }, 'it as a text'),
  ]
}

/**
 * Says that what is shown of a record is not what is searched, and offers the search that was probably meant.
 * @param {ViewState} state
 */
function otherTexts({ place, formats }) {
  const { find = '' } = place
  const compact = find.replace(/(?<=":) +|(?<=[,{[])\s+(?=")/g, '')
  const isKey = formats.key === 'number' && /^-?\d+$/.test(find)
  return [
    'The stored bytes were searched, not the spaces in JSON or the numbers, hex and protobuf that are shown for them.',
    compact !== find && offer(place, { find: compact }, `“${visible(compact, true)}”`),
    isKey && offer(place, { key: find, as: 'number' }, `the key ${find}`),
  ]
}

/**
 * Says what a search has left out.
 * @param {Progress} search
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function omissions(search, state, actions) {
  const { letters } = state.place
  const count = unsearched(search, state)
  const isBound = state.topic?.partitions.some(stream => stream.aborted_seq)
  return [
    letters &&
      `These are the dead letters of the queue “${visible(letters, true)}”. They include those that were retried, and those of an earlier queue with this name.`,
    search.isFinished &&
      search.heldBack > 0 &&
      count === 0 &&
      `Not searched: ${counted(search.heldBack, 'record')} behind an open transaction.`,
    count > 0 && [
      `${isBound ? 'Up to ' : ''}${counted(count, 'record')} ${count === 1 ? 'has' : 'have'} come since the search at ${when(search)}. `,
      button('Search again', actions.searchAgain),
    ],
  ]
}

/**
 * Says what a search has come to.
 * @param {Progress} search
 * @param {ViewState} state
 */
function outcome(search, state) {
  const { place, excerpt } = state
  const { records = [] } = excerpt ?? {}
  const found = `${grouped(records.length)} found.`
  if (search.older) return `${found} ${place.before ? 'The page is full.' : 'These are the newest.'}`
  if (!search.isFinished) return `${place.latest ? '' : found} Stopped.`
  if (place.before) return `${found} These are the oldest.`
  const verdict = place.latest && records.length > 0 ? latest(records[0].value, search, state) : found
  if (search.heldBack > 0) return verdict
  return `${verdict} The whole ${whole(state)} was searched${isFresh(search, state) ? '' : ` at ${when(search)}`}.`
}

/**
 * @param {unknown} value
 * @param {Progress} search
 * @param {ViewState} state
 */
function latest(value, search, state) {
  const [is, has] = isFresh(search, state) ? ['is', 'has'] : ['was', 'had']
  const where = whole(state) === 'partition' ? ' in this partition' : ''
  if (search.heldBack > 0) return `This ${is} the key’s last record${where} before the open transaction.`
  if (value === null) return `A tombstone ${has} deleted this key${where}.`
  return `This ${is} the key’s latest value${where}.`
}

/**
 * Draws how far a search has come, with the buttons that stop it, let it go on, or turn its page.
 * @param {Progress} search
 * @param {ViewState} state
 * @param {ViewActions} actions
 * @param {string} source
 */
export function searchFooter(search, state, actions, source) {
  const { searched, total, isFinished, older } = search
  const { place, isReading, readFailure } = state
  const isUnderWay = !isFinished && !older
  const turns = [
    button('← Older', older && actions.previous),
    button(state.newerPage ? 'Newer →' : 'Newest →', place.before && actions.next),
  ]
  return h(
    'footer',
    { class: 'tools' },
    h(
      'p',
      null,
      h(
        'span',
        { role: 'status', 'aria-live': place.follow ? 'off' : 'polite' },
        isReading ? 'Searching …' : outcome(search, state),
      ),
      isUnderWay && [
        h('progress', { value: searched, max: Math.max(1, total), 'aria-label': 'Searched' }),
        total > 0 && `${grouped(searched)} of ${grouped(total)} searched`,
      ],
      h('small', null, source),
    ),
    h(
      'div',
      { class: 'group' },
      isReading
        ? button('Stop', actions.stop)
        : isUnderWay && button('Search on', !readFailure?.isFinal && actions.searchOn),
      (older || place.before) && turns,
      button('All records', () => actions.find('')),
    ),
  )
}
