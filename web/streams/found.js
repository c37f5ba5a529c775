/** The field of a search, and what the console says about one. Only a finished search says “not found”. */
import { h } from '../vendor/preact.js'
import { counted, grouped, visible } from './format.js'
import { button, form, select } from './parts.js'
/** @import { FieldEvent } from './parts.js' */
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
  const key = { hex: 'Key, in hex', number: 'Key, as a number' }[String(formats.key)] ?? 'The whole key'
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
 * Says why a search shows no record.
 * @param {Progress} search
 * @param {ViewState} state
 */
export function noMatch({ isFinished, earlier, heldBack }, state) {
  const { find = '', key, as } = state.place
  if (!isFinished) return state.isReading ? 'Searching …' : 'The search is not finished.'
  if (earlier > 0) return 'There are no more matches.'
  const what = key
    ? `has the key “${visible(key, true)}”${as ? ` (${as})` : ''}`
    : `contains “${visible(find, true)}”`
  return `Not found: no ${heldBack > 0 ? 'readable ' : ''}record of this ${whole(state)} ${what}.`
}

/**
 * Says what a finished search has left out.
 * @param {Progress} search
 */
export const heldBack = ({ isFinished, heldBack }) =>
  isFinished && heldBack > 0 && `Not searched: ${counted(heldBack, 'record')} behind an open transaction.`

/**
 * Draws how far a search has come, with the button that stops it or lets it go on.
 * @param {Progress} search
 * @param {ViewState} state
 * @param {ViewActions} actions
 * @param {string} source
 */
export function searchFooter(search, state, actions, source) {
  const { searched, total, earlier, isFinished, isFull } = search
  const { place, excerpt, isReading, readFailure } = state
  const { records = [] } = excerpt ?? {}
  const [{ value } = { value: undefined }] = records
  const found = `${grouped(records.length)} found${earlier > 0 ? `, after ${grouped(earlier)} on earlier pages` : ''}.`
  const latest = value === null ? 'A tombstone has deleted this key.' : 'This is the key’s latest value.'
  const verdict = search.heldBack > 0 ? 'This is the key’s last record before the open transaction.' : latest
  const outcome = isFinished
    ? `${place.latest && records.length > 0 ? verdict : found} ${search.heldBack > 0 ? '' : `The whole ${whole(state)} was searched.`}`
    : `${place.latest ? '' : found} ${isFull ? 'The page is full.' : 'Stopped.'}`
  return h(
    'footer',
    { class: 'tools' },
    h(
      'p',
      null,
      h(
        'span',
        { role: 'status', 'aria-live': place.follow ? 'off' : 'polite' },
        isReading ? 'Searching …' : outcome,
      ),
      !isFinished && [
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
        : button('Search on', !isFinished && !readFailure?.isFinal && actions.searchOn),
      button('All records', () => actions.find('')),
    ),
  )
}
