/** A stream as live nodes send it, made from a run of the simulator: for tests without a cluster. */
import { newCluster, reduce } from '../shared/cluster.js'
import { simulator } from '../playback/simulator.js'
import { simulatorBytes } from './module.js'

/** At most one state of a node in this time, in microseconds. */
const BETWEEN_STATES = 100_000

/** How many entries a state has at most. */
const ENTRIES = 16

/** What live nodes report, in order of time. @typedef {{nodes: number, lines: Record<string, any>[]}} Recording */

/**
 * Returns what the nodes of a run report. It ends now.
 * @param {string} script
 * @returns {Promise<Recording>}
 */
export async function recorded(script) {
  const source = await simulator(await simulatorBytes())
  const { branches, errors } = await source.load(script)
  if (errors.length > 0) throw new Error(errors[0].message)
  const [{ items, nodes, time }] = branches
  const began = Date.now() * 1000 - time
  let cluster = newCluster(nodes)
  /** @type {Record<string, any>[]} */
  const lines = []
  /** The states that are not sent yet, by node. @type {Map<number, number>} */
  const due = new Map()
  /** @type {number[]} */
  const sent = []
  const seq = Array(nodes + 1).fill(0)
  const send = (/** @type {number} */ until) => {
    for (const [node, at] of due) {
      if (at > until) continue
      due.delete(node)
      sent[node] = at
      const {
        id: _,
        log,
        away: _away,
        armed: _armed,
        refused: _refused,
        deadline,
        ...fields
      } = cluster.members[node - 1]
      const from = Math.max(1, log.length - ENTRIES + 1)
      const entries = Array.from({ length: log.length - from + 1 }, (_, i) => log.at(from + i))
      lines.push({
        kind: 'state',
        at: began + at,
        node,
        ...fields,
        deadline: deadline && began + deadline,
        sync: 700 + 100 * node,
        from,
        log: entries,
      })
    }
  }
  for (const item of items) {
    send(item.at)
    cluster = reduce(cluster, item)
    if (item.kind === 'state' && !item.up) {
      due.delete(item.node)
      lines.push({ kind: 'away', at: began + item.at, node: item.node, why: 'connection refused' })
    } else if (item.kind === 'state') {
      if (!due.has(item.node))
        due.set(item.node, Math.max(item.at, (sent[item.node] ?? -BETWEEN_STATES) + BETWEEN_STATES))
    } else if (item.kind === 'message') {
      if (item.arrives) lines.push({ ...item, at: began + item.arrives, arrives: began + item.arrives })
    } else if (item.kind === 'event')
      lines.push({ ...item, kind: item.event, event: undefined, at: began + item.at, seq: ++seq[item.node] })
    else lines.push({ ...item, at: began + item.at })
  }
  send(Infinity)
  return { nodes, lines: lines.sort((a, b) => a.at - b.at) }
}
