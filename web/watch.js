/** Reads what the nodes of a live cluster report, from whichever node answers. */
import { asItem } from './trace.js'
import { timeOfDay } from './words.js'
/** @import { Item } from './trace.js' */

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
 * @typedef {{welcome(welcome: Welcome, host: string): void, receive(item: Item): void}} Listener
 */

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

/** The clock of this page, in microseconds since 1970. It never goes back. */
export const pageTime = () => (performance.timeOrigin + performance.now()) * 1000

/**
 * Returns the address of a request to a node.
 * @param {string} host
 * @param {string} path
 */
export const at = (host, path) => `${location.protocol}//${host}/v1/${path}`

/** Listens to one node at a time, and goes on at the next one when it dies. */
export class Watch {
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

  /** @param {Listener} listener */
  constructor(listener) {
    this.#listener = listener
  }

  stop() {
    this.#stop.abort()
  }

  /** Listens until `stop` is called. Returns at once if the node that serves this page has no stream. */
  async listen() {
    await this.#read(this.#hosts[0], '')
    let next = 0
    let tried = 0
    while (!this.#stop.signal.aborted && this.#heard > 0) {
      next = (next + 1) % this.#hosts.length
      const missed = Math.ceil((pageTime() - this.#heard) / 1e6) + 1
      tried = (await this.#read(this.#hosts[next], `?back=${missed}s`)) ? 0 : tried + 1
      if (tried < this.#hosts.length) continue
      if (tried === this.#hosts.length) {
        const at = Math.max(pageTime(), ...this.#latest.values()) + 1
        this.#listener.receive({ kind: 'silence', at, since: timeOfDay(this.#heard) })
      }
      await new Promise(resolve => setTimeout(resolve, PAUSE))
    }
  }

  /**
   * Reads the stream of a node to its end. Returns whether the node said anything.
   * @param {string} host
   * @param {string} query
   */
  async #read(host, query) {
    const connection = new AbortController()
    const end = () => connection.abort()
    let patience = setTimeout(end, PATIENCE)
    this.#stop.signal.addEventListener('abort', end)
    let answered = false
    try {
      const response = await fetch(at(host, `watch${query}`), { signal: connection.signal })
      if (!response.ok || !response.body) return false
      for await (const line of lines(response.body)) {
        clearTimeout(patience)
        patience = setTimeout(end, PATIENCE)
        this.#take(JSON.parse(line), host)
        answered = true
      }
    } catch (error) {
      if (error instanceof SyntaxError) throw error
    } finally {
      clearTimeout(patience)
      this.#stop.signal.removeEventListener('abort', end)
    }
    return answered
  }

  /**
   * @param {any} item as it stands in the stream
   * @param {string} host
   */
  #take(item, host) {
    if (this.#stop.signal.aborted) return
    if (item.kind === 'live') this.#greet(item, host)
    else if (item.kind === 'clock') this.#meet(item)
    else if (item.kind === 'step' || item.kind === 'told') this.#passStep(item)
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
    if (item.node !== undefined) shifted.at = this.#inOrder(shifted)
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

  /** @param {{at: number, text: string}} item */
  #passStep(item) {
    const key = `${item.at} ${item.text}`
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
    this.#heard = pageTime()
    this.#shift = this.#heard - welcome.at
    Object.assign(this.#addresses, welcome.addresses)
    this.#hosts = [...new Set([location.host, ...Object.values(this.#addresses)])]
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
