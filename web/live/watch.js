/** Reads what the nodes of a live cluster report, from whichever node answers. */
import { barrierOf, hasKey, refusalRecorder, request } from '../shared/access.js'
import { foremost } from '../shared/barrier.js'
import { asItem } from '../shared/trace.js'
import { timeOfDay } from '../shared/words.js'
/** @import { Barrier } from '../shared/barrier.js' */
/** @import { Item, SilenceItem } from '../shared/trace.js' */

/**
 * The first line of a stream: what the cluster is, and what this page may do to it.
 * @typedef {{
 *   at: number, cluster: string, node?: number, nodes: number, addresses: Record<string, string>, hands: string[],
 *   insecure?: boolean,
 * }} Welcome
 */

/**
 * What is done with a stream. `welcome` is called each time that a node answers, with its address.
 * The times of items are microseconds since 1970 on the clock of this page.
 * `change` is called when a silence begins, changes or ends.
 * @typedef {{welcome(welcome: Welcome, host: string): void, receive(item: Item): void, change?(): void}} Listener
 */

/** What came of asking a host. @typedef {{hasAnswered: boolean, barrier?: Barrier | null}} Outcome */

/**
 * What is known of a node:
 * - `boot`: when its process started; `ahead`: how far its clock is ahead of the one that relays
 * - `seq`: the number of its last event; `state`, `message`: when the last ones without a number were
 * - `cut`: the peers to which it cannot send
 * @typedef {{boot: number, ahead: number, seq: number, state: number, message: number, cut: number[]}} Known
 */

/** How long a node may say nothing before the next one is asked, in milliseconds. */
const PATIENCE = 4000

/** How long the page waits after no node has answered, in milliseconds. */
const PAUSE = 500

/** How often a page without a stream asks for the nodes, in milliseconds. */
const LOOK_EVERY = 2000

/** The kinds of items that the lab sends, and no node. */
const OF_THE_LAB = new Set(['step', 'told', 'done', 'started', 'crashed', 'paused', 'resumed', 'wiped'])

/** The clock of this page, in microseconds since 1970. It never goes back. */
export const pageTime = () => (performance.timeOrigin + performance.now()) * 1000

/** Listens to one node at a time, and goes on at the next one when it dies. */
export class Watch {
  /** Set while no host gives this page the cluster. @type {SilenceItem | null} */
  silence = null
  #hasStream
  /** Whether a program serves the page. Its silence says nothing of the nodes. */
  #isRelayed = false
  /** Ends the pause between two rounds. */
  #wake = () => {}
  /** What came of the requests since the last answer, by host. @type {Map<string, Outcome>} */
  #failures = new Map()
  #listener
  #stop = new AbortController()
  /** Where nodes can be asked: the first serves this page. */
  #hosts = [location.host]
  /** The last address of each node. A node knows only those that it has met. @type {Record<string, string>} */
  #addresses = {}
  /** What the page's clock shows more than that of the node that relays. */
  #shift = 0
  /** What is known of each node, since streams repeat a little when they begin anew. @type {Known[]} */
  #nodes = []
  /** By node: the time of its last item, on the clock of this page. @type {Map<number, number>} */
  #latest = new Map()
  /** When this page heard the last item, on its own clock. */
  #heard = 0
  /** The steps so far, with what they printed: a stream begins with all of them. @type {Set<string>} */
  #steps = new Set()

  /**
   * @param {Listener} listener
   * @param {boolean} hasStream false for a token that may not watch: it gets only the welcome, again and again
   */
  constructor(listener, hasStream = true) {
    this.#listener = listener
    this.#hasStream = hasStream
  }

  get hosts() {
    return this.#hosts
  }

  stop() {
    this.#stop.abort()
  }

  /** Forgets what the nodes have said to the last token, and asks them again at once. */
  retry() {
    this.#failures = new Map()
    if (this.silence) this.#fallSilent({ kind: 'connecting' })
    this.#wake()
  }

  /**
   * Listens until `stop` is called. Returns at once if the host of this page gives it no cluster, with the
   * barrier if there is one.
   */
  async listen() {
    let outcome = await this.#ask(this.#hosts[0], '')
    if (this.#heard === 0) return outcome.barrier
    let next = 0
    while (!this.#stop.signal.aborted) {
      if (outcome.hasAnswered && !this.#hasStream) await this.#pause(LOOK_EVERY)
      else next = (next + 1) % this.#hosts.length
      const host = this.#hosts[next]
      const missed = Math.ceil((pageTime() - this.#heard) / 1e6) + 1
      // An answer to the last token must not count after `retry`.
      const failures = this.#failures
      outcome = await this.#ask(host, `?back=${missed}s`)
      if (outcome.hasAnswered) this.#failures.clear()
      else failures.set(host, outcome)
      if (!this.#hosts.every(one => this.#failures.has(one))) continue
      this.#fallSilent(foremost([...this.#failures.values()].map(({ barrier }) => barrier)))
      await this.#pause(PAUSE)
    }
    return null
  }

  /** @param {number} milliseconds */
  #pause(milliseconds) {
    return new Promise(resolve => {
      this.#wake = () => resolve(undefined)
      setTimeout(resolve, milliseconds)
    })
  }

  /**
   * Says that no host gives this page the cluster, unless that was said with the same reason.
   * @param {Barrier | undefined} barrier
   */
  #fallSilent(barrier) {
    if (this.#stop.signal.aborted || (this.silence && this.silence.barrier?.kind === barrier?.kind)) return
    const at = Math.max(pageTime(), ...this.#latest.values()) + 1
    // Only a later state ends the silence on the board, and an idle node repeats the one that it had.
    this.#nodes.forEach((known, node) => {
      known.state = 0
      this.#latest.set(node, at)
    })
    this.silence = { kind: 'silence', at, since: timeOfDay(this.#heard), barrier }
    this.#listener.receive(this.silence)
    this.#listener.change?.()
  }

  #noteAnswer() {
    this.#heard = pageTime()
    if (!this.silence) return
    this.silence = null
    this.#listener.change?.()
  }

  /**
   * @param {string} host
   * @param {string} query of a stream
   * @returns {Promise<Outcome>}
   */
  #ask(host, query) {
    return this.#hasStream ? this.#read(host, query) : this.#look(host)
  }

  /**
   * Returns the outcome of a request whose connection has failed.
   * @param {string} host
   * @param {unknown} error
   * @returns {Outcome}
   */
  #lost(host, error) {
    // A program that takes too long may be waiting for the nodes.
    const hasEnded = this.#isRelayed && host === location.host && error instanceof TypeError
    return { hasAnswered: false, barrier: hasEnded ? { kind: 'page ended' } : null }
  }

  /**
   * Asks a node for the welcome alone.
   * @param {string} host
   * @returns {Promise<Outcome>}
   */
  async #look(host) {
    try {
      const response = await request(host, 'v1/about', { signal: AbortSignal.timeout(PATIENCE) })
      if (response.ok) this.#take(await response.json(), host)
      // Nodes up to 0.4.0 do not know this request, but serve the console.
      else if (response.status === 404) this.#noteAnswer()
      else return { hasAnswered: false, barrier: await barrierOf(host, response) }
      return { hasAnswered: true }
    } catch (error) {
      return this.#lost(host, error)
    }
  }

  /**
   * Reads the stream of a node to its end.
   * @param {string} host
   * @param {string} query
   * @returns {Promise<Outcome>}
   */
  async #read(host, query) {
    const connection = new AbortController()
    const end = () => connection.abort()
    let patience = setTimeout(end, PATIENCE)
    this.#stop.signal.addEventListener('abort', end)
    const noteRefusal = refusalRecorder(host)
    let answered = false
    try {
      const response = await request(host, `v1/watch${query}`, { signal: connection.signal })
      if (!response.ok || !response.body)
        return { hasAnswered: false, barrier: await barrierOf(host, response) }
      for await (const line of lines(response.body)) {
        const item = JSON.parse(line)
        if (item.kind === 'away' && item.refused) noteRefusal(item.why)
        else this.#take(item, host)
        answered = true
        clearTimeout(patience)
        patience = setTimeout(end, PATIENCE)
      }
    } catch (error) {
      if (error instanceof SyntaxError) throw error
      if (!answered) return this.#lost(host, error)
    } finally {
      clearTimeout(patience)
      this.#stop.signal.removeEventListener('abort', end)
    }
    return { hasAnswered: answered }
  }

  /**
   * @param {any} item as it stands in the stream
   * @param {string} host
   */
  #take(item, host) {
    if (this.#stop.signal.aborted) return
    if (item.kind === 'live') this.#greet(item, host)
    else if (item.kind === 'clock') this.#meet(item)
    else if (OF_THE_LAB.has(item.kind)) this.#passStep(item)
    else if (item.kind !== 'gap') {
      const known = this.#nodes[(item.kind === 'message' ? item.to : item.node) ?? 0]
      if (!known || item.kind === 'away') return this.#pass(item)
      // What a stream says about gaps does not count what this page has heard from another node.
      const missed = known.seq > 0 ? item.seq - known.seq - 1 : 0
      if (isRepeated(item, known)) return
      if (missed > 0)
        this.#pass({ kind: 'gap', at: item.at, node: item.to ?? item.node, missed }, known.ahead)
      if (item.kind === 'state') this.#passCut(item, known)
      this.#pass(item, known.ahead)
    }
  }

  /**
   * Notes that a node answers. Another process counts anew.
   * @param {{node: number, boot: number, ahead: number}} clock
   */
  #meet({ node, boot, ahead }) {
    const old = this.#nodes[node]
    this.#nodes[node] =
      old?.boot === boot
        ? { ...old, ahead }
        : { boot, ahead, seq: 0, state: 0, message: 0, cut: old?.cut ?? [] }
  }

  /**
   * Passes an item on, with its times on the clock of this page.
   * @param {any} item
   */
  #pass(item, ahead = 0) {
    this.#heard = pageTime()
    const shift = this.#shift - ahead
    const times = ['at', 'deadline', 'arrives'].filter(name => typeof item[name] === 'number')
    const shifted = { ...item, ...Object.fromEntries(times.map(name => [name, item[name] + shift])) }
    if (item.node !== undefined && !OF_THE_LAB.has(item.kind)) shifted.at = this.#inOrder(shifted)
    this.#listener.receive(asItem(shifted))
  }

  /**
   * Returns a time for an item that is not before the last one of its node. Each stream estimates the
   * clocks anew, so the last state of a dead node could otherwise come after its `away`.
   * @param {{kind: string, node: number, at: number}} item
   */
  #inOrder({ kind, node, at }) {
    const latest = this.#latest.get(node) ?? -Infinity
    // A node that answers again may still tell what was before its `away`.
    if (kind === 'away') return Math.max(at, latest + 1)
    const ordered = at < latest ? latest + 1 : at
    this.#latest.set(node, ordered)
    return ordered
  }

  /** @param {{kind: string, at: number, text: string}} item */
  #passStep(item) {
    const key = `${item.kind} ${item.at} ${item.text}`
    if (this.#steps.has(key)) return
    this.#steps.add(key)
    this.#pass(item)
  }

  /**
   * A node says in its state to whom the lab lets none of its messages through.
   * @param {{at: number, node: number, cut?: number[]}} state
   * @param {Known} known
   */
  #passCut({ at, node, cut = [] }, known) {
    if (String(cut) === String(known.cut)) return
    known.cut = cut
    this.#pass({ kind: 'link', at, node, cut: cut.map(peer => [node, peer]) }, known.ahead)
  }

  /**
   * @param {Welcome} welcome
   * @param {string} host
   */
  #greet(welcome, host) {
    this.#noteAnswer()
    this.#isRelayed = welcome.node === undefined
    this.#shift = this.#heard - welcome.at
    Object.assign(this.#addresses, welcome.addresses)
    // With a key, the program has the token, and the nodes would not let this page in.
    if (!hasKey()) this.#hosts = [...new Set([location.host, ...Object.values(this.#addresses)])]
    this.#listener.welcome(welcome, host)
  }
}

/**
 * Returns whether an item was heard before, and else notes it.
 * @param {{kind: 'state' | 'message', at: number, seq?: number}} item
 * @param {Known} known
 */
function isRepeated({ kind, at, seq }, known) {
  if (seq === undefined ? at <= known[kind] : seq <= known.seq) return true
  if (seq === undefined) known[kind] = at
  else known.seq = seq
  return false
}

/**
 * Splits a stream into lines.
 * @param {ReadableStream<Uint8Array<ArrayBuffer>>} stream
 */
async function* lines(stream) {
  const reader = stream.pipeThrough(new TextDecoderStream()).getReader()
  let rest = ''
  for (;;) {
    const { done, value } = await reader.read()
    if (done) return
    const parts = (rest + value).split('\n')
    rest = parts.pop() ?? ''
    yield* parts
  }
}
