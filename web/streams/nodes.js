/** The requests of the view. All are GETs, and go to the next node when one fails. */
import { leaders, shownIds } from '../cluster.js'
import { parseMetrics } from './metrics.js'
/** @import { Visit } from '../visit.js' */
/** @import { Scrape } from './metrics.js' */

/** What docs/reference/http.md describes. @typedef {string | {base64: string}} Bytes */
/** @typedef {{age_ms: number | null, bytes: number | null, records: number | null}} Retention */
/** @typedef {{name: string, next_seq: number, lag: number, note: string}} Consumer */
/**
 * @typedef {{
 *   name: string, id: number, first_seq: number, next_seq: number, bytes: number, retention: Retention,
 *   consumers: Consumer[], records?: number, stable_seq?: number, aborted_seq?: number,
 *   compaction?: {enabled: boolean, compacted_seq: number} | null,
 * }} Stream
 */
/**
 * @typedef {{
 *   seq: number, time_ms: number, value: Bytes | null, key?: Bytes, headers?: {name: string, value: Bytes | null}[],
 * }} StreamRecord
 */
/**
 * @typedef {{
 *   records: StreamRecord[], next_seq: number, stream_id: number, first_seq: number, end_seq: number,
 *   compacted_seq?: number, aborted_seq?: number,
 * }} Page
 */
/**
 * @typedef {{
 *   role: string, version: string, free_bytes?: number | null, log_bytes?: number, uptime_ms: number,
 *   members?: {id: number, state: string, client_address: string}[],
 * }} Status
 */
/** @typedef {{[name: string]: string | number | undefined}} Params */

/** How long a node may take for an answer, in milliseconds. */
const TIMEOUT = 5000

/** How long a round of the survey waits for a node, in milliseconds. */
const ROUND_TIMEOUT = 1000

/** A request that has failed. `reason` is that of docs/reference/errors.md, or empty if no node has said one. */
export class Failure extends Error {
  /**
   * @param {string} message
   * @param {number} status 0 without an answer
   */
  constructor(message, status = 0, reason = '') {
    super(message)
    this.status = status
    this.reason = reason
  }

  /** Whether every node would say the same. */
  get isFinal() {
    return [400, 404, 409, 410].includes(this.status) && this.reason !== ''
  }
}

export class Nodes {
  /** What the user has entered for the other nodes: a browser sends a password only where it was asked for. */
  token = ''
  /** The node that has answered last. */
  source = 0
  /** The client addresses, by the numbers of the nodes. @type {Record<string, string>} */
  addresses
  /** The nodes whose last request has failed. @type {Set<number>} */
  #failed = new Set()
  /** By node: ends what `ask` waits for there. @type {Record<number, AbortController>} */
  #turns = {}
  #visit

  /** @param {Visit} visit */
  constructor(visit) {
    this.#visit = visit
    this.addresses = { ...visit.addresses }
  }

  get ids() {
    return shownIds(this.#visit.cluster)
  }

  /**
   * Asks one node.
   * @param {number} id
   * @param {string} path
   * @param {AbortSignal} signal
   * @param {AbortSignal} turn ends the request as one without an answer
   * @returns {Promise<{text: string, generation: string | undefined}>}
   */
  async askNode(id, path, signal, turn = signal) {
    const { isOfNode, home } = this.#visit
    const host = !isOfNode || id === home ? location.host : this.addresses[id]
    if (!host) throw new Failure(`The address of n${id} is not known.`)
    const address = `${location.protocol}//${host}/${isOfNode ? '' : `v1/nodes/${id}/`}${path}`
    try {
      const response = await fetch(address, {
        signal: AbortSignal.any([signal, turn, AbortSignal.timeout(TIMEOUT)]),
        headers: this.token && id !== home ? { authorization: `Bearer ${this.token}` } : {},
        cache: 'no-store',
      })
      const text = await response.text()
      if (!response.ok) throw failureOf(response, text)
      this.#failed.delete(id)
      return { text, generation: response.headers.get('tercet-generation') ?? undefined }
    } catch (error) {
      signal.throwIfAborted()
      const failure = error instanceof Failure ? error : new Failure(`n${id} does not answer.`)
      if (!failure.isFinal) this.#failed.add(id)
      throw failure
    }
  }

  /**
   * Asks the leader, which has the most, and then the others. Nodes that have failed come last.
   * @param {string} path
   * @param {Params} params
   * @param {AbortSignal} signal
   * @returns {Promise<{body: any, generation: string | undefined}>}
   */
  async ask(path, params, signal) {
    const given = Object.entries(params).filter(([, value]) => value !== undefined)
    const query = new URLSearchParams(given.map(([name, value]) => [name, String(value)]))
    const leader = leaders(this.#visit.cluster)[0]?.id
    const rank = (/** @type {number} */ id) => (this.#failed.has(id) ? 2 : id === leader ? 0 : 1)
    let refusal
    for (const id of this.ids.toSorted((a, b) => rank(a) - rank(b))) {
      try {
        const turn = (this.#turns[id] ??= new AbortController()).signal
        const { text, generation } = await this.askNode(id, `v1/${path}?${query}`, signal, turn)
        this.source = id
        return { body: JSON.parse(text), generation }
      } catch (error) {
        if (!(error instanceof Failure) || error.isFinal) throw error
        if (error.reason) refusal ??= error
      }
    }
    throw refusal ?? new Failure('No node answers.')
  }

  /**
   * Lets `ask` go on to the next node, if it waits for this one.
   * @param {number} id
   */
  passOver(id) {
    this.#failed.add(id)
    this.#turns[id]?.abort()
    delete this.#turns[id]
  }
}

/**
 * What a node has said since the last round; `old` is its scrape before. One that is late has only its `id`.
 * @typedef {{id: number, status?: Status, old?: Scrape, scrape?: Scrape, failure?: Failure}} Answer
 */

/** Asks each node for its status and metrics on its own, so that one that hangs holds up no other. */
export class Survey {
  /** The last metrics of each node. @type {Map<number, Scrape>} */
  scrapes = new Map()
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
  async round(patience = ROUND_TIMEOUT) {
    const { ids } = this.#nodes
    const polls = ids.filter(id => !this.#asked.has(id)).map(id => this.#poll(id))
    await Promise.race([Promise.all(polls), pause(patience, this.#signal)])
    const answers = ids.map(id => this.#answers.get(id) ?? { id })
    const hasLeader = answers.some(({ status }) => status?.role === 'leader')
    for (const { id, status } of answers)
      if (status) this.#answers.delete(id)
      else if (hasLeader) this.#nodes.passOver(id)
    return answers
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
      const old = this.#answers.get(id)?.old ?? this.scrapes.get(id)
      this.#answers.set(id, { id, status, old, scrape })
      if (scrape) this.scrapes.set(id, scrape)
    } catch (error) {
      this.#answers.set(id, { id, failure: /** @type {Failure} */ (error) })
    }
    this.#asked.delete(id)
  }
}

/**
 * @param {Response} response
 * @param {string} text
 */
function failureOf({ status, headers }, text) {
  if (!headers.get('content-type')?.includes('json')) return new Failure(text.trim().slice(0, 300), status)
  const { detail, reason } = JSON.parse(text)
  return new Failure(detail, status, reason)
}

/**
 * Returns the path of a stream. A name needs no escapes, so the node refuses one that has got some.
 * @param {string} name
 */
export function pathOf(name) {
  if (/^\.\.?$/.test(name)) throw new Failure(`No stream can have the name “${name}”.`, 400, 'INVALID')
  return `streams/${encodeURIComponent(name)}`
}

/**
 * Waits, and returns early if the signal is aborted.
 * @param {number} milliseconds
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export const pause = (milliseconds, signal) =>
  new Promise(resolve => {
    const end = () => {
      clearTimeout(timer)
      signal.removeEventListener('abort', end)
      resolve()
    }
    const timer = setTimeout(end, signal.aborted ? 0 : milliseconds)
    signal.addEventListener('abort', end)
  })
