/** The screen of the nodes: the diagnosis, the totals, a row for each node, and the graphs. */
import { barrierNotice } from '../shared/barrier.js'
import { h } from '../vendor/preact.js'
import { subject } from '../shared/words.js'
import { duration, grouped, size } from './format.js'
import { graphs } from './graph.js'
import { Failure } from './nodes.js'
import { figures, link, table, tokenNotice } from './parts.js'
import { clusterStatus } from './survey.js'
/** @import { NodeRow } from './survey.js' */
/** @import { ViewState } from './view.js' */

/** The levels of a diagnosis. @type {Record<number, string>} */
const LEVELS = { 0: 'Healthy', 2: 'Degraded', 3: 'No quorum' }

const ONLY_MONITORS = 'This token may only monitor. Topics, groups and the board need the permission read.'

/** @param {ViewState} state */
export const nodesScreen = state =>
  h(
    'div',
    { class: 'sheet overview', key: 'nodes' },
    diagnosis(state),
    barrierNotice(state.visit.barrier, state.visit),
    state.visit.scope === 'nodes' && h('p', { class: 'notice' }, ONLY_MONITORS),
    totals(state),
    nodes(state),
    h(
      'section',
      { class: 'graphs', 'aria-label': 'The last minutes' },
      graphs(state.points, state.surveyed, state.points.at(-1)?.at === state.surveyed),
    ),
  )

/** @param {ViewState} state */
function diagnosis({ explained, visit }) {
  if (visit.barrier) return h('h1', null, 'Nodes')
  if (explained instanceof Failure)
    return h(
      'h1',
      null,
      explained.reason ? ['No diagnosis', h('span', null, `: ${explained.message}`)] : 'No answer',
    )
  const level = explained ? (LEVELS[explained.level] ?? 'Degraded') : 'Asking the nodes …'
  const summary = explained?.summary.replace(/^(healthy|degraded|no quorum): /, '')
  return h(
    'header',
    { class: 'diagnosed' },
    h('h1', null, level, summary && h('span', null, `: ${summary}`)),
    explained?.findings.map(finding => h('p', { class: 'finding' }, finding)),
  )
}

/** @param {ViewState} state */
function totals(state) {
  const { totals, space } = clusterStatus(state) ?? {}
  return [
    figures({
      ...(totals && {
        Topics: grouped(totals.topics),
        Partitions: grouped(totals.streams),
        Records: link({ screen: 'topics', sort: 'records' }, grouped(totals.records)),
        Size: link({ screen: 'topics', sort: 'bytes' }, size(totals.bytes)),
      }),
      'Waits for cleaning': !!space && size(space.dead_bytes),
    }),
    !!space?.dead_bytes &&
      h(
        'p',
        null,
        h(
          'small',
          null,
          `Deleted records keep their space until the leader cleans the log, at the latest when they take ${size(space.dead_bytes_max)}. `,
          h('code', null, 'tercet clean'),
          ' frees it now.',
        ),
      ),
  ]
}

/** @param {ViewState} state */
function nodes(state) {
  const { rows } = state
  const known = (
    /** @type {number | null | undefined} */ value,
    /** @type {(value: number) => string} */ write,
  ) => (typeof value === 'number' ? write(value) : '–')
  const role = (/** @type {NodeRow} */ { role }) => (role === 'follower' ? role : h('b', null, role))
  const unreached = rows.filter(row => row.isUnreached)
  return h(
    'section',
    null,
    table(
      'Nodes',
      [
        ['Node'],
        ['Role'],
        ['Address'],
        ['Version'],
        ['Up for', 'number'],
        ['Records', 'number'],
        ['Log files', 'number'],
        ['Free space', 'number'],
      ],
      rows.map(row => [
        row.id,
        `n${row.id}`,
        role(row),
        row.address || '–',
        row.status?.version ?? '–',
        known(row.status?.uptime_ms, duration),
        known(row.kept, size),
        known(row.status?.log_bytes, size),
        known(row.status?.free_bytes, size),
      ]),
    ),
    h(
      'p',
      null,
      h('small', null, 'Log files are allocated ahead, so they take more than the records that they hold.'),
    ),
    unreached.length > 0 &&
      h(
        'p',
        { class: 'notice' },
        `${subject(unreached, 'runs', 'run')}, but this page gets no answer from there, so the graphs are incomplete. `,
        'This machine must reach each address, and the browser must trust its certificate.',
      ),
    rows.map(
      ({ id, failure }) =>
        failure?.reason && !failure.barrier && h('p', { class: 'notice' }, `n${id} says: ${failure.message}`),
    ),
    tokenNotice(state, rows),
  )
}
