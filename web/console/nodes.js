/** The requests of the console. Each goes to the next node when one fails. */
import { refusalBy, request } from '../shared/access.js'
import { HEADINGS } from '../shared/barrier.js'
import { leaders, runs } from '../shared/cluster.js'
/** @import { Barrier } from '../shared/barrier.js' */
/** @import { Visit } from '../live/visit.js' */

/** @typedef {{[name: string]: string | number | boolean | undefined}} Params */

/** A request that changes the cluster. `body` is sent as JSON. */
/** @typedef {{method: string, path: string, params?: Params, body?: object}} Change */

/** How long a node may take for an answer, in milliseconds. */
const TIMEOUT = 5000

/** For how long a change begins further rounds over the nodes, and the pause between two, in milliseconds. */
const RETRY_FOR = 4000
const RETRY_EVERY = 400

const OLD = 'The node runs an older release, which cannot do this. Upgrade the nodes.'

/** A request that has failed. `reason` is that of docs/reference/errors.md, or empty if no node has said one. */
export class Failure extends Error {
  /** Set if the node has not accepted the token, or got none. @type {Barrier | undefined} */
  barrier

  /**
   * @param {string} message
   * @param {number} status 0 without an answer
   * @param {boolean} isUnknown whether the request may have taken effect
   */
  constructor(message, status = 0, reason = '', isUnknown = false) {
    super(message)
    this.status = status
    this.reason = reason
    this.isUnknown = isUnknown
  }

  /** Whether every node would say the same. */
  get isFinal() {
    return [400, 404, 409, 410, 412, 413, 422, 507].includes(this.status) && this.reason !== ''
  }
}

export class Nodes {
  /** The node that has answered last. */
  source = 0
  /** The client addresses, by the numbers of the nodes. @type {Record<string, string>} */
  addresses
  /** The nodes whose last request has failed. @type {Set<number>} */
  #failed = new Set()
  /** By node: ends the requests that wait there. @type {Record<number, AbortController>} */
  #turns = {}
  #visit

  /** @param {Visit} visit */
  constructor(visit) {
    this.#visit = visit
    this.addresses = { ...visit.addresses }
  }

  get ids() {
    return this.#visit.ids
  }

  /**
   * Returns whether a node runs, by the events of the cluster. Without them, it returns undefined.
   * @param {number} id
   */
  runs(id) {
    const { knowsNodes, cluster } = this.#visit
    return knowsNodes ? runs(cluster.members[id - 1]) : undefined
  }

  /**
   * Asks one node.
   * @param {number} id
   * @param {string} path
   * @param {AbortSignal} signal
   * @param {AbortSignal} turn ends the request as one without an answer
   * @param {{method?: string, body?: string, headers?: Record<string, string>}} options
   * @returns {Promise<{text: string, generation?: string, generationId?: string}>}
   */
  async askNode(id, path, signal, turn = signal, options = {}) {
    const { isOfNode, home, addresses } = this.#visit
    const host = !isOfNode || id === home ? location.host : (this.addresses[id] ?? addresses[id])
    if (!host) throw new Failure(`The address of n${id} is not known.`)
    try {
      const response = await request(host, isOfNode ? path : `v1/nodes/${id}/${path}`, {
        ...options,
        signal: AbortSignal.any([signal, turn, AbortSignal.timeout(TIMEOUT)]),
        cache: 'no-store',
      })
      const text = await response.text()
      if (!response.ok) throw failureOf(response, text)
      this.#failed.delete(id)
      const generation = response.headers.get('tercet-generation') ?? undefined
      const generationId = response.headers.get('tercet-generation-id') ?? undefined
      return { text, generation, generationId }
    } catch (error) {
      signal.throwIfAborted()
      const failure = error instanceof Failure ? error : new Failure(`n${id} does not answer.`, 0, '', true)
      if (failure.status === 401) {
        failure.barrier = refusalBy(host, failure.message)
        failure.message = HEADINGS[failure.barrier.kind]
      }
      if (!failure.isFinal) this.#failed.add(id)
      throw failure
    }
  }

  /**
   * Returns the answer of the first node that has one. The request must change nothing.
   * @param {string} path
   * @param {Params} params
   * @param {AbortSignal} signal
   * @param {object} [body] is sent as JSON
   */
  ask(path, params, signal, method = 'GET', body = undefined) {
    const content = body && { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    return this.#round(target(path, params), signal, { method, ...content }, [])
  }

  /**
   * Makes a change, also across an election. All attempts have one idempotency key, so it is made once at most.
   * Its failure `isUnknown` if that of any attempt is.
   * @param {Change} change
   * @param {string} key
   * @param {AbortSignal} signal
   */
  async send({ method, path, params = {}, body }, key, signal, timeout = RETRY_FOR) {
    const headers = { 'idempotency-key': key, ...(body && { 'content-type': 'application/json' }) }
    const options = { method, headers, body: JSON.stringify(body) }
    /** @type {Failure[]} */
    const failures = []
    for (const deadline = performance.now() + timeout; ; await pause(RETRY_EVERY, signal)) {
      try {
        return (await this.#round(target(path, params), signal, options, failures)).body
      } catch (error) {
        if (!(error instanceof Failure)) throw error
        if (!error.isFinal && error.status !== 403 && performance.now() < deadline) continue
        // A node that waits for a majority still answers reads.
        if (error.status === 0)
          error.message = 'No node has confirmed the change. It needs a majority of the nodes.'
        throw Object.assign(error, { isUnknown: failures.some(failure => failure.isUnknown) })
      }
    }
  }

  /**
   * Asks the leader, which has the most, and then the others. Nodes that have failed come last.
   * @param {string} path
   * @param {AbortSignal} signal
   * @param {Parameters<Nodes['askNode']>[4]} options
   * @param {Failure[]} failures gets that of each node
   * @returns {Promise<{body: any, generation?: string, generationId?: string}>}
   */
  async #round(path, signal, options, failures) {
    const leader = leaders(this.#visit.cluster)[0]?.id
    const rank = (/** @type {number} */ id) => (this.#failed.has(id) ? 2 : id === leader ? 0 : 1)
    const earlier = failures.length
    for (const id of this.ids.toSorted((a, b) => rank(a) - rank(b))) {
      try {
        const turn = (this.#turns[id] ??= new AbortController()).signal
        const { text, ...log } = await this.askNode(id, path, signal, turn, options)
        this.source = id
        return { body: JSON.parse(text), ...log }
      } catch (error) {
        if (!(error instanceof Failure)) throw error
        failures.push(error)
        if (error.isFinal) throw error
      }
    }
    throw mostTelling(failures.slice(earlier))
  }

  /**
   * Lets requests go on to the next node, if they wait for this one.
   * @param {number} id
   */
  passOver(id) {
    this.#failed.add(id)
    this.#turns[id]?.abort()
    delete this.#turns[id]
  }
}

/**
 * Returns the failure that speaks for all nodes. A node that got no token says the least.
 * @param {Failure[]} failures
 */
export const mostTelling = failures =>
  failures.find(({ isFinal }) => isFinal) ??
  failures.find(({ reason, barrier }) => reason && !barrier) ??
  failures.find(({ barrier }) => barrier?.kind === 'token refused') ??
  failures.find(({ reason }) => reason) ??
  new Failure('No node answers.')

/**
 * @param {string} path
 * @param {Params} params
 */
export function target(path, params) {
  const given = Object.entries(params).filter(([, value]) => value !== undefined)
  return `v1/${path}?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}`
}

/**
 * @param {Response} response
 * @param {string} text
 */
function failureOf({ status, headers }, text) {
  if (!headers.get('content-type')?.includes('json'))
    return new Failure(text.trim().slice(0, 300), status, '', status >= 500)
  const { detail, reason, outcome } = JSON.parse(text)
  // The console sends only what its own release knows.
  const isOld = /^(there is no [A-Z]+ \/|unknown parameter)/.test(detail)
  return new Failure(isOld ? OLD : detail, status, reason, outcome !== 'not_appended')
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
