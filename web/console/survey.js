/** How the nodes are: their status and their metrics, round after round. */
import { leaders } from '../shared/cluster.js'
import { HISTORY, parseMetrics, pointOf } from './metrics.js'
import { pause } from './nodes.js'
/** @import { Visit } from '../live/visit.js' */
/** @import { Point, Scrape } from './metrics.js' */
/** @import { Failure, Nodes } from './nodes.js' */

/**
 * @typedef {{
 *   role: string, version: string, free_bytes?: number | null, log_bytes?: number, uptime_ms: number,
 *   totals?: {topics: number, streams: number, records: number, bytes: number},
 *   space?: {dead_bytes: number, dead_bytes_max: number} | null,
 *   members?: {id: number, state: string, client_address: string}[],
 * }} Status
 */

/**
 * A node `isUnreached` if it runs, but this page gets no answer from it. `kept` is the size of its records in bytes.
 * @typedef {{id: number, role: string, address: string, status?: Status, kept?: number, isUnreached: boolean, failure?: Failure}} NodeRow
 */

/**
 * The cluster as of the time `surveyed`.
 * @typedef {{surveyed: number, rows: NodeRow[], points: Point[]}} Surveyed
 */

/**
 * Returns the status that speaks for the cluster: the leader's, or else any.
 * @param {Surveyed} surveyed
 */
export const clusterStatus = ({ rows }) =>
  (rows.find(({ status }) => status?.role === 'leader') ?? rows.find(({ status }) => status))?.status

/** How long a round waits for a node, in milliseconds. */
const ROUND_TIMEOUT = 1000

/**
 * What a node has said since the last round; `old` is its scrape before. One that is late has only its `id`.
 * @typedef {{id: number, status?: Status, old?: Scrape, scrape?: Scrape, failure?: Failure}} Answer
 */

/**
 * Returns what stands for the role of a node that has not said it.
 * @param {Failure | undefined} failure
 * @param {Visit} visit
 */
function absence(failure, visit) {
  if (failure?.barrier) return failure.barrier.kind
  return failure?.reason || visit.barrier?.kind === 'page ended' ? 'unknown' : 'no answer'
}

/** Asks each node for its status and metrics on its own, so that one that hangs holds up no other. */
export class Survey {
  /** The last metrics of each node. @type {Map<number, Scrape>} */
  #scrapes = new Map()
  /** @type {Map<number, Answer>} */
  #answers = new Map()
  /** @type {Set<number>} */
  #asked = new Set()
  #nodes
  #signal

  /**
   * @param {Nodes} nodes
   * @param {AbortSignal} signal
   */
  constructor(nodes, signal) {
    this.#nodes = nodes
    this.#signal = signal
  }

  /**
   * Asks the nodes that owe no answer. A late answer counts in the next round.
   * @returns {Promise<Answer[]>}
   */
  async round(timeout = ROUND_TIMEOUT) {
    const { ids } = this.#nodes
    const polls = ids.filter(id => !this.#asked.has(id)).map(id => this.#poll(id))
    await Promise.race([Promise.all(polls), pause(timeout, this.#signal)])
    const answers = ids.map(id => this.#answers.get(id) ?? { id })
    const hasLeader = answers.some(({ status }) => status?.role === 'leader')
    for (const { id, status } of answers)
      if (status) this.#answers.delete(id)
      else if (hasLeader) this.#nodes.passOver(id)
    return answers
  }

  /**
   * Makes a round, and adds it to what was known.
   * @param {Visit} visit
   * @param {Surveyed} known
   * @returns {Promise<Surveyed>}
   */
  async next(visit, known) {
    const nodes = this.#nodes
    const answers = await this.round()
    const surveyed = performance.now()
    const rows = answers.map(({ id, failure, ...answer }) => {
      const runs = nodes.runs(id)
      // An answer is also late if this page is busy. So only a failure, or the cluster, tells that none comes.
      const last = runs && !failure ? known.rows.find(row => row.id === id) : undefined
      const status = answer.status ?? last?.status
      const isUnreached = !!failure && !failure.reason && !!runs
      const role =
        answer.status?.role ?? (runs ? visit.cluster.members[id - 1].role : absence(failure, visit))
      const { state = 'voter' } = status?.members?.find(member => member.id === id) ?? {}
      const kept = answer.scrape?.series.get('streams_bytes') ?? last?.kept
      return {
        id,
        status,
        kept,
        isUnreached,
        failure,
        address: nodes.addresses[id],
        role: state === 'voter' ? role : state,
      }
    })
    const leading = [...known.rows, ...rows].filter(({ role }) => role === 'leader')
    const leads = (/** @type {number} */ id) =>
      [...leading, ...leaders(visit.cluster).slice(0, 1)].some(leader => leader.id === id)
    const point = pointOf(
      answers.map(({ id, old, scrape }) => [old, scrape, leads(id)]),
      surveyed,
    )
    return {
      surveyed,
      rows,
      points: known.points.concat(point ?? []).filter(({ at }) => surveyed - at <= HISTORY),
    }
  }

  /** @param {number} id */
  async #poll(id) {
    const nodes = this.#nodes
    this.#asked.add(id)
    try {
      /** @type {Status} */
      const status = JSON.parse((await nodes.askNode(id, 'v1/status', this.#signal)).text)
      for (const { id, client_address } of status.members ?? [])
        if (client_address) nodes.addresses[id] = client_address
      const at = performance.now()
      const metrics = await nodes.askNode(id, 'metrics', this.#signal).catch(() => undefined)
      const scrape = metrics && { at, series: parseMetrics(metrics.text) }
      // An answer that no round has taken must not lose what it counted.
      const old = this.#answers.get(id)?.old ?? this.#scrapes.get(id)
      this.#answers.set(id, { id, status, old, scrape })
      if (scrape) this.#scrapes.set(id, scrape)
    } catch (error) {
      this.#answers.set(id, { id, failure: /** @type {Failure} */ (error) })
    }
    this.#asked.delete(id)
  }
}
