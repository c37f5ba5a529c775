/** Short ways to write the items of a trace. */
/** @import { Branch, Entry, Item, StateItem } from '../shared/trace.js' */
import { newCluster, reduce } from '../shared/cluster.js'

/**
 * A node that follows and has nothing, but for the given fields.
 * @param {number} node
 * @param {Partial<StateItem>} [fields]
 * @returns {StateItem}
 */
export const state = (node, fields) => ({
  kind: 'state',
  at: 0,
  node,
  up: true,
  paused: false,
  role: 'follower',
  term: 1,
  voted: null,
  leader: null,
  commit: 0,
  durable: fields?.log?.length ?? 0,
  deadline: null,
  peers: {},
  ...fields,
})

/**
 * Entries as scripts write them: `1:a 2:-`.
 * @param {string} text
 * @returns {Entry[]}
 */
export const entries = text =>
  text.split(' ').map(word => {
    const [term, value] = word.split(':')
    return value === '-' ? { term: Number(term), noop: true } : { term: Number(term), value }
  })

/**
 * A node with a log that is on its disk.
 * @param {number} node
 * @param {string} text
 * @param {Partial<StateItem>} [fields]
 */
export const logged = (node, text, fields) => state(node, { from: 1, log: entries(text), ...fields })

/**
 * @param {number} nodes
 * @param {Item[]} items
 */
export const cluster = (nodes, ...items) => items.reduce(reduce, newCluster(nodes))

/**
 * @param {number} nodes
 * @param {Item[]} items
 * @returns {Branch}
 */
export const branch = (nodes, ...items) => ({ name: '', nodes, time: items.at(-1)?.at ?? 0, items })

/**
 * @param {string} text
 * @param {number} at
 * @returns {Item}
 */
export const step = (text, at) => ({ kind: 'step', at, text, ok: true })
