/** The first screen of the view: the diagnosis, the graphs, the nodes and the list of the streams. */
import { h } from '../vendor/preact.js'
import { subject } from '../words.js'
import { counted, duration, grouped, recordCount, retention, rounded, size } from './format.js'
import { graphs } from './graph.js'
import { toAddress } from './place.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Consumer, Stream } from './nodes.js' */
/** @import { NodeRow, ViewActions, ViewState } from './view.js' */

/** How many consumers a row of the list names. */
const CONSUMERS_LISTED = 2

/** The levels of a diagnosis. @type {Record<number, string>} */
const LEVELS = { 0: 'Healthy', 2: 'Degraded', 3: 'No quorum' }

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export const overview = (state, actions) =>
  h(
    'div',
    { class: 'overview', key: 'overview' },
    diagnosis(state),
    h(
      'section',
      { class: 'graphs', 'aria-label': 'The last minutes' },
      graphs(state.points, state.surveyed, state.points.at(-1)?.at === state.surveyed),
    ),
    nodes(state, actions),
    streams(state, actions),
  )

/** @param {ViewState} state */
function diagnosis({ explained }) {
  const level = explained
    ? (LEVELS[explained.level] ?? 'Degraded')
    : explained === null
      ? 'No answer'
      : 'Asking the nodes …'
  const summary = explained?.summary.replace(/^(healthy|degraded|no quorum): /, '')
  return h(
    'header',
    { class: 'diagnosed' },
    h('h1', null, level, summary && h('span', null, `: ${summary}`)),
    explained?.findings.map(finding => h('p', { class: 'finding' }, finding)),
  )
}

/**
 * Draws a table. A column has a heading and a class; on a phone, each cell shows its heading.
 * @param {string} name
 * @param {[string, string?][]} columns
 * @param {[string | number, ...ComponentChildren[]][]} rows each with its key first
 */
const table = (name, columns, rows) =>
  h(
    'table',
    { class: `cards ${name.toLowerCase()}`, 'aria-label': name },
    h(
      'thead',
      null,
      h(
        'tr',
        null,
        columns.map(([heading, kind]) => h('th', { scope: 'col', class: kind }, heading)),
      ),
    ),
    h(
      'tbody',
      null,
      rows.map(([key, head, ...cells]) =>
        h(
          'tr',
          { key },
          h('th', { scope: 'row' }, head),
          cells.map((cell, i) =>
            h('td', { class: columns[i + 1][1], 'data-name': cell === '–' ? null : columns[i + 1][0] }, cell),
          ),
        ),
      ),
    ),
  )

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function nodes({ rows, needsToken, hasToken }, actions) {
  const known = (
    /** @type {number | null | undefined} */ value,
    /** @type {(value: number) => string} */ write,
  ) => (typeof value === 'number' ? write(value) : '–')
  const role = (/** @type {NodeRow} */ { role }) => (role === 'follower' ? role : h('b', null, role))
  const unreached = rows.filter(row => row.isUnreached)
  return h(
    'section',
    null,
    h('h2', null, 'Nodes'),
    table(
      'Nodes',
      [
        ['Node'],
        ['Role'],
        ['Address'],
        ['Version'],
        ['Up for', 'number'],
        ['Log', 'number'],
        ['Free space', 'number'],
      ],
      rows.map(row => [
        row.id,
        `n${row.id}`,
        role(row),
        row.address || '–',
        row.status?.version ?? '–',
        known(row.status?.uptime_ms, duration),
        known(row.status?.log_bytes, size),
        known(row.status?.free_bytes, size),
      ]),
    ),
    !needsToken &&
      unreached.length > 0 &&
      h(
        'p',
        { class: 'notice' },
        `${subject(unreached, 'runs', 'run')}, but this page gets no answer from there, so the graphs are incomplete. `,
        'This machine must reach each address, and the browser must trust its certificate.',
      ),
    needsToken &&
      h(
        'div',
        { class: 'notice' },
        hasToken
          ? 'The other nodes refuse this token. '
          : 'The browser sends your token only to the node of this page. ',
        'Without the others, their figures are missing here and in the graphs.',
        form(
          actions.useToken,
          { type: 'password', 'aria-label': 'The token', placeholder: 'Token' },
          'Use for all nodes',
        ),
      ),
  )
}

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

const PLAIN = { spellcheck: false, autocomplete: 'off', autocapitalize: 'off' }

/**
 * Draws a button that leads to another page. One that leads nowhere keeps the focus.
 * @param {string} name
 * @param {false | undefined | (() => void)} action
 */
export const pager = (name, action) =>
  h('button', { 'aria-disabled': !action, onClick: action || undefined }, name)

/**
 * Returns the consumers that lag most.
 * @param {Stream} stream
 * @param {number} most
 */
export const lagging = ({ consumers }, most) => consumers.toSorted((a, b) => b.lag - a.lag).slice(0, most)

/**
 * @param {Consumer} consumer
 * @param {Stream} stream
 */
export const lag = ({ lag, next_seq }, { first_seq }) =>
  lag === 0 ? 'no lag' : h('b', null, `lag ${grouped(lag)}`, next_seq < first_seq && ', trimmed')

/** @param {number | null} perSecond */
export const rate = perSecond => (perSecond === null ? '…' : `${rounded(perSecond)}/s`)

/** @param {Stream} stream */
function consumers(stream) {
  const more = stream.consumers.length - CONSUMERS_LISTED
  const listed = lagging(stream, CONSUMERS_LISTED).map(one =>
    h('span', null, one.name, ' ', lag(one, stream)),
  )
  return listed.length === 0 ? '–' : [listed, more > 0 && h('span', null, `and ${grouped(more)} more`)]
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function streams({ place, list, totals, rates, failure }, actions) {
  const total = (/** @type {string} */ name) => totals?.get(name) ?? 0
  const sums = [counted(total('streams'), 'stream'), size(total('streams_bytes'))]
  if (total('consumers') > 0)
    sums.push(counted(total('consumers'), 'consumer'), `greatest lag ${grouped(total('consumer_lag_max'))}`)
  return h(
    'section',
    null,
    h(
      'div',
      { class: 'tools' },
      h('h2', null, 'Streams', total('streams') > 0 && h('small', null, sums.join(' · '))),
      h('input', {
        ...PLAIN,
        type: 'search',
        value: place.prefix ?? '',
        placeholder: 'Name begins with …',
        'aria-label': 'The beginning of the names',
        onInput: (/** @type {Event & {currentTarget: HTMLInputElement}} */ event) =>
          actions.go({ prefix: event.currentTarget.value.trim() }, true),
      }),
      (place.after || list?.more) &&
        h(
          'div',
          { class: 'group' },
          pager('← Previous', !!place.after && actions.previous),
          pager('Next →', list?.more && actions.next),
        ),
    ),
    failure &&
      h(
        'p',
        { class: 'notice', role: 'alert' },
        failure.message,
        list && ' This is the last list that was read.',
      ),
    list?.streams.length === 0
      ? h(
          'p',
          { class: 'nothing' },
          place.after ? 'There are no more streams.' : `No name begins with “${place.prefix}”.`,
        )
      : table(
          'Streams',
          [
            ['Name'],
            ['Records', 'number'],
            ['Size', 'number'],
            ['Rate', 'number'],
            ['Retention'],
            ['Consumers', 'consumers'],
          ],
          (list?.streams ?? []).map(stream => [
            stream.name,
            h('a', { href: toAddress({ stream: stream.name }) }, stream.name),
            recordCount(stream),
            size(stream.bytes),
            rate(rates.of(stream)),
            retention(stream),
            consumers(stream),
          ]),
        ),
  )
}
