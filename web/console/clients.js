/** Who writes and reads most. Each node knows only the clients that talk to it, so all are asked. */
import { h } from '../vendor/preact.js'
import { subject } from '../shared/words.js'
import { LISTED } from './api.js'
import { duration, grouped, size, sum } from './format.js'
import { Failure, mostTelling, target } from './nodes.js'
import { shortened, table, topicLink } from './parts.js'
/** @import { Nodes } from './nodes.js' */
/** @import { Place } from './place.js' */

/**
 * `name` is that of its token or certificate, or empty. A row without a topic is the sum of small ones.
 * @typedef {{
 *   name: string, client_id: string, host: string, protocol: string, topic: string, idle_ms: number,
 *   written_bytes: number, written_bytes_per_s: number, read_bytes: number, read_bytes_per_s: number,
 * }} Client
 */
/** A client with the sums of all its `topics`. @typedef {Client & {topics: Client[]}} Total */
/** A page of the list. The clients of the `missing` nodes are not in it. */
/** @typedef {{clients: Total[], more: boolean, missing: {id: number, failure: Failure}[]}} Clients */

/** How many topics the row of a client names. */
const NAMED = 4

/** How long the list waits for a node that may be down, in milliseconds. */
const PATIENCE = 2000

const COUNTS = /** @type {const} */ ([
  'written_bytes',
  'written_bytes_per_s',
  'read_bytes',
  'read_bytes_per_s',
])

/** The orders, by their names in an address. @type {Record<string, (typeof COUNTS)[number]>} */
const ORDERS = {
  writes: 'written_bytes_per_s',
  written: 'written_bytes',
  reads: 'read_bytes_per_s',
  read: 'read_bytes',
}

/** @param {Client} client */
const namesOf = ({ name, client_id, host, protocol }) => [name, client_id, host, protocol]

/** @param {Client[]} rows */
function added(rows) {
  const total = { ...rows[0], idle_ms: Math.min(...rows.map(row => row.idle_ms)) }
  for (const count of COUNTS) total[count] = sum(rows, row => row[count])
  return total
}

/**
 * Adds up what the nodes say of each client in each topic, and returns the clients of a place in its order.
 * @param {Client[]} all
 * @param {Place} place
 * @returns {Total[]}
 */
export function ranked(all, { prefix = '', contains = '', sort = 'writes' }) {
  const order = [ORDERS[sort], ...COUNTS]
  /** @type {(a: Client, b: Client) => number} */
  const busiestFirst = (a, b) => order.map(count => b[count] - a[count]).find(Boolean) ?? 0
  const clients = [...Map.groupBy(all, row => JSON.stringify(namesOf(row))).values()].map(rows => {
    const topics = [...Map.groupBy(rows, row => row.topic).values()].map(added)
    return { ...added(topics), topics: topics.sort(busiestFirst) }
  })
  const isWanted = (/** @type {Total} */ client) => {
    const names = [...namesOf(client), ...client.topics.map(row => row.topic)]
    const hasPart = names.some(name => name.toLowerCase().includes(contains.toLowerCase()))
    return hasPart && [client.name, client.client_id].some(name => name.startsWith(prefix))
  }
  return clients.filter(isWanted).sort(busiestFirst)
}

/**
 * @param {Nodes} nodes
 * @param {Place} place
 * @param {AbortSignal} signal
 * @returns {Promise<Clients>}
 */
export async function listClients(nodes, place, signal) {
  const { ids } = nodes
  const path = target('clients', { topic: place.name })
  // One that hangs would hold up the list.
  const ask = async (/** @type {number} */ id) => {
    const runs = nodes.runs(id)
    if (runs === false) throw new Failure('')
    return nodes.askNode(id, path, signal, runs ? signal : AbortSignal.timeout(PATIENCE))
  }
  const answers = await Promise.allSettled(ids.map(ask))
  const missing = answers.flatMap((answer, i) =>
    answer.status === 'rejected' ? { id: ids[i], failure: answer.reason } : [],
  )
  if (missing.length === ids.length) throw mostTelling(missing.map(({ failure }) => failure))
  const rows = answers.flatMap(answer =>
    answer.status === 'fulfilled' ? JSON.parse(answer.value.text).clients : [],
  )
  const clients = ranked(rows, place).slice(place.skip)
  return {
    clients: clients.slice(0, LISTED),
    more: clients.length > LISTED,
    missing,
  }
}

/**
 * Names the busiest topics of a client. If it has several, each has its part of the figure that the list is sorted by.
 * @param {Total} client
 * @param {Place} place
 */
function topicList({ topics }, { sort = 'writes' }) {
  const count = ORDERS[sort]
  const part = (/** @type {Client} */ row) => ` ${size(row[count])}${count.endsWith('_per_s') ? '/s' : ''}`
  const item = (/** @type {Client} */ row) =>
    h(
      'span',
      { class: 'item' },
      row.topic ? topicLink(row.topic) : h('i', null, 'others'),
      topics.length > 1 && row[count] > 0 && h('small', null, part(row)),
    )
  return [
    topics.slice(0, NAMED).map(item),
    topics.length > NAMED && ` and ${grouped(topics.length - NAMED)} more`,
  ]
}

/** @param {Clients | undefined} list */
export const missingClients = list =>
  !!list?.missing.length &&
  `${subject(list.missing, 'gives', 'give')} no list, so clients and bytes may be missing here.`

/**
 * @param {Total[]} clients
 * @param {Place} place
 */
export const clientTable = (clients, place) =>
  table(
    'Clients',
    [
      ['Client'],
      ['Host', 'host'],
      ['Protocol'],
      ['Topics'],
      ['Writes', 'number', 'writes'],
      ['Written', 'number', 'written'],
      ['Reads', 'number', 'reads'],
      ['Read', 'number', 'read'],
      ['Idle for', 'number'],
    ],
    clients.map(client => [
      JSON.stringify(namesOf(client)),
      client.name
        ? [shortened(client.name), ' ', h('small', null, shortened(client.client_id))]
        : client.client_id
          ? shortened(client.client_id)
          : h('i', null, client.protocol ? 'unnamed' : 'others'),
      client.host || '–',
      client.protocol || '–',
      topicList(client, place),
      ...[client.written_bytes, client.read_bytes].flatMap((bytes, i) =>
        bytes > 0
          ? [`${size(i ? client.read_bytes_per_s : client.written_bytes_per_s)}/s`, size(bytes)]
          : ['–', '–'],
      ),
      client.idle_ms < 1000 ? '–' : duration(client.idle_ms),
    ]),
    place,
  )
