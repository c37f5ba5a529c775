/** What several screens of the console draw. */
import { barrierNotice, foremost } from '../shared/barrier.js'
import { allows } from '../shared/permissions.js'
import { h } from '../vendor/preact.js'
import { lagsOf } from './api.js'
import { duration, escapes, grouped, hasTrimmedBatch, rounded, totalSize } from './format.js'
import { SORTS, toAddress } from './place.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Group, Offset, Topic } from './api.js' */
/** @import { Failure } from './nodes.js' */
/** @import { Place } from './place.js' */
/** @import { ViewState } from './view.js' */

/** @typedef {Event & {currentTarget: HTMLInputElement}} FieldEvent */

export const PLAIN = { spellcheck: false, autocomplete: 'off', autocapitalize: 'off' }

/** A group is behind if its oldest unread record is older than this, in milliseconds. */
const BEHIND = 60_000

/** The most escapes of a text that get a colour. Each is an element. */
const ESCAPES_MAX = 500

/**
 * Draws a table. A column has a heading, a class and perhaps an order; on a phone, each cell shows its heading.
 * @param {string} name
 * @param {[heading: string, kind?: string, sort?: string][]} columns
 * @param {[string | number, ...ComponentChildren[]][]} rows each with its key first
 * @param {Place} [place] the list, if it can be sorted
 */
export function table(name, columns, rows, place) {
  const headings = columns.map(([heading, kind, sort]) => {
    if (!place || !sort) return h('th', { scope: 'col', class: kind }, heading)
    const [first] = SORTS[place.tab ?? place.screen]
    const order = sort === (place.sort ?? first) ? (sort === 'name' ? 'ascending' : 'descending') : undefined
    const sorted = { ...place, sort: sort === first ? undefined : sort, after: undefined, skip: undefined }
    return h('th', { scope: 'col', class: kind, 'aria-sort': order }, link(sorted, heading))
  })
  const cell = (/** @type {ComponentChildren} */ content, /** @type {number} */ i) => {
    const [heading, kind] = columns[i + 1]
    return h('td', { class: kind, 'data-name': content === '–' ? null : heading }, content)
  }
  const body = rows.map(([key, head, ...cells]) =>
    h('tr', { key }, h('th', { scope: 'row' }, head), cells.map(cell)),
  )
  return h(
    'table',
    { class: `cards ${name.toLowerCase()}`, 'aria-label': name },
    h('thead', null, h('tr', null, headings)),
    h('tbody', null, body),
  )
}

/**
 * Draws the figures below a heading.
 * @param {Record<string, ComponentChildren>} all by their names; one that is false is left out
 */
export const figures = all =>
  h(
    'dl',
    { class: 'figures' },
    Object.entries(all).map(
      ([name, value]) =>
        value !== false && h('div', { key: name }, h('dt', null, name), h('dd', null, value)),
    ),
  )

/**
 * Draws a field with its button.
 * @param {(text: string) => void} submit
 * @param {Record<string, unknown>} field
 * @param {string} button
 */
export const form = (submit, field, button) =>
  h(
    'form',
    {
      onSubmit: (/** @type {Event & {currentTarget: HTMLFormElement}} */ event) => {
        event.preventDefault()
        submit(event.currentTarget.querySelector('input')?.value ?? '')
      },
    },
    h('input', { ...PLAIN, ...field }),
    h('button', null, button),
  )

/**
 * @template {string} T
 * @param {string} label
 * @param {Record<T, string>} options their texts
 * @param {T} value
 * @param {(value: T) => void} choose
 */
export const select = (label, options, value, choose) =>
  h(
    'select',
    {
      value,
      'aria-label': label,
      onChange: (/** @type {Event & {currentTarget: {value: any}}} */ event) =>
        choose(event.currentTarget.value),
    },
    Object.entries(options).map(([value, text]) => h('option', { value }, String(text))),
  )

/**
 * Draws a button. One that can do nothing keeps the focus.
 * @param {string} name
 * @param {false | null | undefined | (() => void)} action
 * @param {string} [kind]
 */
export const button = (name, action, kind) =>
  h('button', { type: 'button', class: kind, 'aria-disabled': !action, onClick: action || undefined }, name)

/**
 * Draws the buttons that change the cluster, and says which permission is missing for them.
 * @param {ViewState} state
 * @param {[name: string, permission: 'append' | 'operate', action: false | (() => void), kind?: string][]} all
 */
export function commands(state, all) {
  const { permissions, visit } = state
  if (!permissions) return null
  const lacks = (/** @type {string} */ permission) => !allows(permissions, permission)
  const needs = ['append', 'operate'].filter(lacks).flatMap(permission => {
    const names = all.filter(one => one[1] === permission).map(([name]) => name)
    if (names.length === 0) return []
    return [
      `${names.join(' and ')} ${names.length > 1 ? 'need' : 'needs'} the permission `,
      h('code', null, permission),
      '. ',
    ]
  })
  const buttons = all.map(([name, permission, action, kind]) =>
    button(name, !lacks(permission) && action, kind),
  )
  return [
    h('div', { class: 'group commands' }, buttons),
    needs.length > 0 &&
      h(
        'small',
        { class: 'needs' },
        needs,
        !visit.isOfNode && ['See ', h('code', null, 'tercet page --may'), '.'],
      ),
  ]
}

/**
 * Draws what the user must know here, after the result of their last change. A barrier is the cause of all else.
 * @param {ViewState} state
 * @param {ComponentChildren[]} more
 */
export const notices = ({ done, failure, readFailure, isLeaderless, source, visit }, ...more) =>
  h(
    'div',
    { class: 'notices', role: 'alert' },
    done && h('p', { class: 'notice done' }, done),
    barrierNotice(visit.barrier, visit) ??
      [
        ...more,
        isLeaderless &&
          !failure &&
          !readFailure &&
          `No leader is known. This is what n${source} has, which may be stale.`,
      ].map(text => text && h('p', { class: 'notice' }, text)),
  )

/**
 * Asks for a token if some nodes want one, while the page works through others.
 * @param {ViewState} state
 * @param {{failure?: Failure}[]} nodes
 */
export const tokenNotice = (state, nodes) =>
  !state.visit.barrier &&
  !state.failure &&
  barrierNotice(foremost(nodes.map(({ failure }) => failure?.barrier)), state.visit)

/**
 * @param {Place} place
 * @param {ComponentChildren} content
 */
export const link = (place, content) => h('a', { href: toAddress(place) }, content)

/** @param {string} name */
export const topicLink = name => link({ screen: 'topic', name }, name)

/** @param {string} name */
export const groupLink = name => link({ screen: 'group', name }, shortened(name))

/**
 * Draws a text with escapes for its invisible characters. Their colour tells them from a backslash in the text.
 * @param {string} text
 */
export function escaped(text, isLine = false) {
  const parts = escapes(text, isLine)
  if (parts.length > 2 * ESCAPES_MAX) return parts.join('')
  return parts.map((part, i) => (i % 2 ? h('span', { class: 'escape' }, part) : part))
}

/**
 * Draws a text that a client has chosen, which may have 32,767 characters of any kind.
 * @param {string} text
 */
export const shortened = text => h('bdi', null, escaped(text.slice(0, 120), true), text.length > 120 && '…')

/** @param {number} count */
export const lag = count => (count > 0 ? h('b', null, grouped(count)) : '0')

/** @param {(number | null)[]} all records in a second */
export const rate = all =>
  all.includes(null)
    ? '…'
    : `${rounded(all.reduce((/** @type {number} */ sum, one) => sum + (one ?? 0), 0))}/s`

/** @param {Topic} topic */
export const topicSize = ({ partitions }) => [
  totalSize(partitions),
  partitions.some(hasTrimmedBatch) &&
    h(
      'small',
      { title: 'A batch keeps its whole size until its last record is trimmed' },
      ' in whole batches',
    ),
]

/** @param {Offset} offset */
export const hasLag = ({ lag }) => typeof lag === 'number'

/**
 * Returns whether a partition has records, and nothing says how many of them its group has read.
 * @param {Offset} offset
 */
export const isUnknown = offset => !hasLag(offset) && offset.end_seq > offset.first_seq

/**
 * Says so if a group's lag leaves out partitions with records.
 * @param {Group} group
 * @param {string} [topic] the only one that counts
 */
export function partly({ offsets }, topic) {
  const all = offsets.filter(one => !topic || one.topic === topic)
  const stored = all.filter(hasLag).length
  const part = stored > 0 ? ` (in ${stored} of ${all.length} partitions)` : ' unknown (no offset)'
  return all.some(isUnknown) && h('small', null, part)
}

/**
 * Names the groups that lag most in a topic.
 * @param {Topic} topic
 * @param {number} most
 */
export function lagging(topic, most) {
  const lags = lagsOf(topic)
  const named = lags
    .slice(0, most)
    .map(([name, count]) =>
      h('span', { class: 'item' }, groupLink(name), ' ', h('small', null, '(lag ', lag(count), ')')),
    )
  const others = link(
    { screen: 'topic', name: topic.name, tab: 'groups' },
    `and ${grouped(lags.length - most)} more`,
  )
  return lags.length === 0 ? '–' : [named, lags.length > most && others]
}

/**
 * Draws the age of an oldest unread record.
 * @param {number | null | undefined} milliseconds
 */
export const lagAge = milliseconds =>
  typeof milliseconds !== 'number'
    ? '–'
    : milliseconds > BEHIND
      ? h('b', { class: 'behind' }, duration(milliseconds))
      : duration(milliseconds)

/**
 * Kafka's state tells only of the members: a group that is stuck on a record is stable.
 * @param {Group} group
 */
export function stateOf({ kafka, state, lag, lag_age_ms, offsets }) {
  const name = kafka ? state : 'Offsets only'
  if ((lag_age_ms ?? 0) > BEHIND) return h('span', { class: 'state behind' }, `${name}, behind`)
  // A busy node may leave out the age.
  const isKnown = (lag === 0 || typeof lag_age_ms === 'number') && !offsets.some(isUnknown)
  return h('span', { class: `state ${kafka && isKnown ? state : ''}` }, name)
}
