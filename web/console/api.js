/** Topics, groups and queues as docs/reference/http.md describes them. */
import { Failure } from './nodes.js'
/** @import { Permissions } from '../shared/permissions.js' */
/** @import { Nodes, Params } from './nodes.js' */
/** @import { Place } from './place.js' */

/** @typedef {string | {base64: string}} Bytes */
/** @typedef {{age_ms: number | null, bytes: number | null, records: number | null}} Retention */
/**
 * @typedef {{
 *   name: string, id: number, first_seq: number, next_seq: number, bytes: number, retention: Retention,
 *   consumers: {name: string, lag: number}[], records: number, stable_seq?: number, aborted_seq?: number,
 *   compaction?: {enabled: boolean, compacted_seq: number} | null,
 * }} Stream
 */
/**
 * A topic has at least one partition.
 * @typedef {{name: string, partitions: Stream[], greatest_times_ms?: number[]}} Topic
 */
/**
 * @typedef {{
 *   seq: number, time_ms: number, value: Bytes | null, key?: Bytes, headers?: {name: string, value: Bytes | null}[],
 * }} StreamRecord
 */
/**
 * @typedef {{
 *   records: StreamRecord[], next_seq: number, first_seq: number, end_seq: number,
 *   compacted_seq?: number, aborted_seq?: number, stream_id?: number,
 * }} Page
 */
/**
 * A step of a search.
 * @typedef {{
 *   matches: {partition: number, record: StreamRecord}[], finished: boolean, cursor?: string,
 *   searched: number, total: number, held_back: number,
 * }} Step
 */
/** @typedef {{id: string, instance?: string | null, client_id: string, host: string, topics: string[], streams: string[], group_protocol?: string, epoch?: number | null, pattern?: string | null}} Member */
/**
 * Where nothing is committed, `next_seq` is absent, and so is `lag`, unless the node knows the record at which a
 * member `began`. `lag_age_ms` is the age of the oldest unread record.
 * @typedef {{
 *   stream: string, topic: string, partition: number, next_seq?: number | null, first_seq: number, end_seq: number,
 *   began_seq?: number | null, lag?: number | null, lag_age_ms?: number | null, member?: string | null, note?: string,
 * }} Offset
 */
/**
 * A group that is not of `kafka` is a consumer of the other APIs.
 * @typedef {{
 *   name: string, kafka: boolean, state: string, protocol?: string | null, generation?: number | null, lag: number,
 *   group_protocol?: string, idle_ms?: number | null, lag_age_ms?: number | null, members: Member[], offsets: Offset[],
 * }} Group
 */
/**
 * @typedef {{waiting: number, held: number, oldest_age_ms?: number | null}} Jobs
 * @typedef {Jobs & {
 *   stream: string, topic: string, partition: number, next_seq: number, end_seq: number, oldest_seq?: number | null,
 * }} QueuePartition
 * @typedef {Jobs & {
 *   name: string, topics: string[], dead: number, accepted: number, redelivered: number, lost: number,
 *   obstacle?: string | null, partitions: QueuePartition[],
 *   settings: {lease_ms: number, max_deliveries: number, retry_delay_ms: number, max_pending: number, dead_letters?: string | null},
 * }} Queue
 * @typedef {{queues: Queue[], more: boolean}} Queues
 */
/** @typedef {{topics: Topic[], more: boolean}} Topics */
/** @typedef {{groups: Group[], more: boolean}} Groups */

/** Reads are local, so that they work without a leader. */
export const LOCAL = { consistency: 'local' }

/** How many rows a page of a list has. */
export const LISTED = 50

/**
 * Returns the path of a stream, a topic, a group or a queue. A browser would take `..` for a step in the path.
 * @param {'streams' | 'topics' | 'groups' | 'queues'} kind
 * @param {string} name
 */
export function pathOf(kind, name) {
  if (/^\.\.?$/.test(name)) throw new Failure(`A browser cannot ask for the name “${name}”.`, 400, 'INVALID')
  return `${kind}/${encodeURIComponent(name)}`
}

/**
 * @param {Nodes} nodes
 * @param {string} path
 * @param {Params} params
 * @param {AbortSignal} signal
 */
export const read = async (nodes, path, params, signal) =>
  (await nodes.ask(path, { ...LOCAL, ...params }, signal)).body

/**
 * @param {Nodes} nodes
 * @param {Place} place
 * @param {AbortSignal} signal
 * @returns {Promise<Topics>}
 */
export const listTopics = (nodes, { prefix, contains, after, sort, skip }, signal) =>
  read(nodes, 'topics', { prefix, contains, after, sort, skip, limit: LISTED }, signal)

/**
 * @param {Nodes} nodes
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<{body: Topic, generation?: string, generationId?: string}>}
 */
export const getTopic = async (nodes, name, signal) => nodes.ask(pathOf('topics', name), LOCAL, signal)

/**
 * Returns what tells a topic from an earlier one with its name, also in another cluster at this address.
 * @param {{body: Topic, generationId?: string}} answer
 */
export const identityOf = ({ body, generationId }) => `${body.name} ${body.partitions[0].id} ${generationId}`

/**
 * @param {Nodes} nodes
 * @param {Place} place
 * @param {AbortSignal} signal
 * @returns {Promise<Groups>}
 */
export const listGroups = (nodes, { prefix, contains, after, sort, skip, name: topic }, signal) =>
  read(nodes, 'groups', { prefix, contains, after, sort, skip, topic, limit: LISTED }, signal)

/**
 * @param {Nodes} nodes
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Group>}
 */
export const getGroup = async (nodes, name, signal) => read(nodes, pathOf('groups', name), {}, signal)

/**
 * @param {Nodes} nodes
 * @param {Place} place
 * @param {AbortSignal} signal
 * @returns {Promise<Queues>}
 */
export const listQueues = (nodes, { prefix, contains, after, sort, skip, name: topic }, signal) =>
  read(nodes, 'queues', { prefix, contains, after, sort, skip, topic, limit: LISTED }, signal)

/**
 * @param {Nodes} nodes
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Queue>}
 */
export const getQueue = async (nodes, name, signal) => read(nodes, pathOf('queues', name), {}, signal)

/**
 * @param {Nodes} nodes
 * @param {AbortSignal} signal
 * @returns {Promise<Permissions>}
 */
export const getPermissions = async (nodes, signal) => (await nodes.ask('permissions', {}, signal)).body

/**
 * Returns the number at which readers of a stream wait.
 * @param {Stream} stream
 */
export const endOf = stream => stream.stable_seq ?? stream.next_seq

/**
 * Returns the groups that have offsets in a topic, with their lag in all its partitions, the greatest first.
 * @param {Topic} topic
 */
export function lagsOf({ partitions }) {
  /** @type {Map<string, number>} */
  const lags = new Map()
  for (const { name, lag } of partitions.flatMap(stream => stream.consumers))
    lags.set(name, (lags.get(name) ?? 0) + lag)
  return [...lags].sort(([, a], [, b]) => b - a)
}

/**
 * Returns the topics that a group has offsets in, or subscribes to.
 * @param {Group} group
 */
export const topicsOf = ({ offsets, members }) => [
  ...new Set([...offsets.map(({ topic }) => topic), ...members.flatMap(({ topics }) => topics)]),
]
