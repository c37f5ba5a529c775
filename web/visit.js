/** A visit to a live cluster: what is heard from it, and what is asked of it. */
import { slots, tableOf } from './cluster.js'
import { LIVE_MEMORY, Live } from './live.js'
import { LivePlayer } from './player.js'
import { valuesOf, word } from './script.js'
import { parseTrace } from './trace.js'
import { Watch, at, pageTime } from './watch.js'
/** @import { AnswerItem, ScriptError } from './trace.js' */
/** @import { Welcome } from './watch.js' */

/** How long nodes may take for their first words before the page is drawn, in milliseconds. */
const FIRST_WORDS = 150

/** How long a node may take for its diagnosis, in milliseconds. */
const EXPLAIN_TIMEOUT = 4000

/** How many values `read` shows. */
const VALUES_READ = 10

/** A node's own page has no lab, however the node was started. */
const WITHOUT_LAB =
  'This page takes only “submit VALUE …”, “read” and “transfer to=NODE”. ' +
  'The page that “tercet dev --lab” prints takes all lines'

export class Visit {
  player
  /** What one may do here: `submit`, `transfer`, and `lab` for everything else. @type {string[]} */
  hands = []
  /** The addresses of the nodes when the stream began, by their numbers. @type {Record<string, string>} */
  addresses = {}
  /** The node that answers this page. */
  host = ''
  /** Whether that node lets anybody on the network in. */
  isInsecure = false
  /** Whether a node serves the page, and not a program with a simulator. */
  isOfNode = false
  /** The number of that node. @type {number | undefined} */
  home
  #live
  #watch

  /**
   * @param {Welcome} welcome
   * @param {Watch} watch
   */
  constructor(welcome, watch) {
    this.#watch = watch
    this.#live = new Live(welcome.nodes, pageTime() - LIVE_MEMORY * 1e6)
    this.player = new LivePlayer(this.#live)
  }

  /**
   * Begins a visit to the cluster of the node that serves this page. Returns null if there is none.
   * Else it waits for a moment, until all nodes have said how they are.
   * @param {() => void} onChange is called when another node answers
   * @returns {Promise<Visit | null>}
   */
  static begin(onChange) {
    return new Promise((resolve, reject) => {
      /** @type {Visit | undefined} */
      let visit
      const heard = new Set()
      const watch = new Watch({
        welcome(welcome, host) {
          if (!visit) setTimeout(() => resolve(visit ?? null), FIRST_WORDS)
          visit ??= new Visit(welcome, watch)
          visit.#greet(welcome, host)
          visit.isInsecure = welcome.insecure === true
          onChange()
        },
        receive(item) {
          if (!visit) return
          visit.#live.add(item)
          if (item.kind === 'state' || item.kind === 'away') heard.add(item.node)
          if (heard.size === visit.player.play.nodes) resolve(visit)
        },
      })
      watch.listen().then(() => resolve(null), reject)
    })
  }

  /**
   * @param {Welcome} welcome
   * @param {string} host
   */
  #greet({ hands, node, addresses }, host) {
    this.addresses = node === undefined ? addresses : { [node]: host, ...addresses }
    Object.assign(this, { hands, host, isOfNode: node !== undefined })
    if (host === location.host) this.home = node
    this.#live.greet()
  }

  /** The cluster as it is now, whatever moment is looked at. */
  get cluster() {
    const { states } = this.#live.play
    return states[states.length - 1]
  }

  /**
   * Asks the node that answers this page for all its findings, with their advice.
   * @returns {Promise<string[]>}
   */
  async findings() {
    if (!this.isOfNode) return []
    const signal = AbortSignal.timeout(EXPLAIN_TIMEOUT)
    const response = await this.#ask('explain', { signal }).catch(() => null)
    return response?.ok ? ((await response.json()).findings ?? []) : []
  }

  /** Names the cluster by its present members. */
  get title() {
    const members = slots(tableOf(this.cluster))
    return titleOf(
      members.length,
      members.flatMap(id => this.addresses[id] ?? []),
    )
  }

  end() {
    this.#watch.stop()
  }

  /** Shows what has been heard up to now. */
  advance() {
    this.#live.advance()
  }

  /**
   * Submits a value, and tells in the story what became of it.
   * @param {string} value
   */
  async submit(value) {
    await this.#tell(`submit ${word(value)}`, value, () =>
      this.#ask('records', { method: 'POST', body: value }),
    )
  }

  /**
   * Does what a line says. Returns what is wrong with it.
   * @param {string} line
   * @returns {Promise<ScriptError[]>}
   */
  async run(line) {
    if (this.hands.includes('lab')) return this.#command(line)
    const [, command, rest] = /^(\w*) *(.*)$/.exec(line) ?? []
    const values = command === 'submit' && valuesOf(rest)
    if (values) for (const value of values) await this.submit(value)
    else if (command === 'transfer')
      await this.#tell(line, command, () =>
        this.#ask(`transfer?to=${rest.replace('to=', '')}`, { method: 'POST' }),
      )
    else if (line === 'read') await this.#tell(line, command, () => this.#read())
    else return [mistake(line, WITHOUT_LAB)]
    return []
  }

  /**
   * @param {string} path
   * @param {RequestInit} [options]
   */
  #ask(path, options) {
    return fetch(at(this.host, path), options)
  }

  /** Reads the newest values that are committed. */
  async #read() {
    const tail = await this.#ask('tail')
    if (!tail.ok) return tail
    const { first_seq: first, next_seq: next } = await tail.json()
    const from = Math.max(first, next - VALUES_READ)
    return this.#ask(`records?from=${from}`, { headers: { accept: 'text/plain' } })
  }

  /**
   * Lets the lab run a line. The stream shows the line, and what it prints.
   * @param {string} line
   */
  async #command(line) {
    const response = await this.#ask('lab', { method: 'POST', body: line })
    const text = await response.text()
    if (response.status === 400) return parseTrace(text).errors
    return response.ok ? [] : [mistake(line, text.trim())]
  }

  /**
   * Makes a request, as a heading of the story with the answer below.
   * @param {string} text
   * @param {string} value
   * @param {() => Promise<Response>} request
   */
  async #tell(text, value, request) {
    this.#live.add({ kind: 'step', at: pageTime(), text, ok: true })
    const answer = await request().then(answerOf, () => ({
      state: /** @type {const} */ ('unknown'),
      text: `${this.host} does not answer`,
    }))
    this.#live.add({ kind: 'answer', at: pageTime(), value, ...answer })
  }
}

/**
 * @param {Response} response
 * @returns {Promise<Pick<AnswerItem, 'state' | 'text'>>}
 */
async function answerOf(response) {
  const isJson = response.headers.get('content-type')?.includes('json')
  const text = await response.text()
  if (response.ok) return { state: 'ok', text: isJson ? 'ok' : text.trim() }
  if (!isJson) return { state: 'unknown', text }
  const { outcome, detail } = JSON.parse(text)
  return { state: outcome === 'unknown' ? 'unknown' : 'refused', text: detail }
}

/**
 * @param {string} text
 * @param {string} message
 * @returns {ScriptError}
 */
const mistake = (text, message) => ({ line: 1, column: 1, found: text, text, message })

const WORDS = ['No', 'One', 'Two', 'Three', 'Four', 'Five', 'Six', 'Seven']

/**
 * Names a cluster by its addresses: "Three nodes, 127.0.0.1:7101 to 7103".
 * @param {number} nodes
 * @param {string[]} addresses
 */
function titleOf(nodes, addresses) {
  const [first, last] = [addresses[0] ?? '', addresses.at(-1) ?? '']
  const [host] = first.split(/:\d+$/)
  const end = last.startsWith(`${host}:`) ? last.slice(host.length + 1) : last
  const place =
    first && addresses.length < nodes
      ? `${first} and others`
      : addresses.length > 1
        ? `${first} to ${end}`
        : first
  return `${WORDS[nodes] ?? nodes} ${nodes === 1 ? 'node' : 'nodes'}${place && `, ${place}`}`
}
