/** The board as a table, for those who read with a screen reader. It says what the drawing shows. */
import { leaders, roleOf, runs, shown } from '../shared/cluster.js'
import { DETAIL_OF, face } from './layout.js'
import { h } from '../vendor/preact.js'
/** @import { Cluster, Member } from '../shared/cluster.js' */
/** @import { Detail } from '../course/details.js' */

/** How many of the last entries the table has. */
const COLUMNS = 12

/**
 * @param {Cluster} cluster
 * @param {Detail[]} [hidden]
 */
export function table(cluster, hidden = []) {
  const numbers = ['commit', 'on disk', 'match', 'next'].filter(name => !hidden.includes(DETAIL_OF[name]))
  const last = Math.max(...cluster.members.map(member => member.log.length))
  const first = Math.max(1, last - COLUMNS + 1)
  const indexes = Array.from({ length: last - first + 1 }, (_, i) => first + i)
  const [leader] = leaders(cluster)
  return h(
    'table',
    null,
    h('caption', null, 'Each row is the log of a node, each column an index.'),
    h(
      'thead',
      null,
      h(
        'tr',
        null,
        ['node', 'role', 'term', 'vote', ...indexes, ...numbers].map(name =>
          h('th', { key: name, scope: 'col' }, name),
        ),
      ),
    ),
    h(
      'tbody',
      null,
      shown(cluster).map(member => {
        /** @type {Record<string, number | undefined>} */
        const values = { commit: member.commit, 'on disk': member.durable, ...leader?.peers[member.id] }
        return h(
          'tr',
          { key: member.id },
          h('th', { scope: 'row' }, `n${member.id}`),
          h('td', null, roleOf(cluster, member)),
          h('td', null, member.term),
          h('td', null, runs(member) && member.voted ? `n${member.voted}` : ''),
          indexes.map(index => h('td', { key: index }, describe(member, index))),
          numbers.map(name => h('td', { key: name }, values[name] ?? '')),
        )
      }),
    ),
  )
}

/**
 * @param {Member} member
 * @param {number} index
 */
function describe(member, index) {
  const entry = member.log.at(index)
  if (!entry) return ''
  const state = index <= member.commit ? 'committed' : index <= member.durable ? 'on its disk' : 'written'
  return `${entry.noop ? 'no-op' : entry.session ? 'session of a client' : face(entry).slice(0, 100)}, term ${entry.term}, ${state}`
}
