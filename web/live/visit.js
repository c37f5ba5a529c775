/** A visit to a live cluster: what is heard from it, and what is asked of it. */
import { hasKey, ownPermissions, request, tokenIn, tryToken, useToken } from '../shared/access.js'
import { runs, shownIds, slots, tableOf } from '../shared/cluster.js'
import { verdict } from '../playback/health.js'
import { LIVE_MEMORY, Live } from './live.js'
import { partName, scopeOf } from '../shared/permissions.js'
import { LivePlayer } from '../playback/player.js'
import { replayOf } from './replay.js'
import { valuesOf, word } from '../playback/script.js'
import { parseTrace, plainError } from '../shared/trace.js'
import { Watch, pageTime } from './watch.js'
/** @import { Barrier } from '../shared/barrier.js' */
/** @import { Permissions, Scope } from '../shared/permissions.js' */
/** @import { AnswerItem, ScriptError } from '../shared/trace.js' */
/** @import { Welcome } from './watch.js' */

/** How long nodes may take for their first words before the page is drawn, in milliseconds. */
const FIRST_WORDS = 150

/** How long a node may take for its diagnosis, in milliseconds. */
const EXPLAIN_TIMEOUT = 4000

/** How often the permissions are asked for while no node says them, in milliseconds. */
const PERMISSIONS_EVERY = 2000

/** How many values `read` shows. */
const VALUES_READ = 10

/** A node's own page has no lab, however the node was started. */
const WITHOUT_LAB =
  'This page takes only “submit VALUE …”, “read” and “transfer to=NODE”. ' +
  'The page that “tercet dev --lab” prints takes all lines'

/**
 * `change` is called when another node answers, or none. `signIn` is called when there is a new token.
 * @typedef {{change(): void, signIn(): void}} Observer
 */

export class Visit {
  player
  /** What the token might do when the visit began, if there is one. @type {Permissions | undefined} */
  permissions
  /** @type {Scope} */
  scope = 'cluster'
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
  #observer
  /** Why the scope is `none`. @type {Barrier | undefined} */
  #exclusion
  /** The variant of Raft that the nodes have named last. */
  #profile = 'modern'

  /**
   * @param {number} nodes
   * @param {Watch} watch
   * @param {Observer} observer
   * @param {Permissions | undefined} permissions
   */
  constructor(nodes, watch, observer, permissions) {
    this.#watch = watch
    this.#observer = observer
    this.#live = new Live(nodes, pageTime() - LIVE_MEMORY * 1e6)
    this.player = new LivePlayer(this.#live)
    this.permissions = permissions
    this.scope = scopeOf(permissions)
    if (this.scope === 'none') this.#exclude({ kind: 'may not read' })
  }

  /**
   * Begins a visit to the cluster of the node that serves this page. Returns null if there is none.
   * Else it waits for a moment, until all nodes have said how they are.
   * @param {Observer} observer
   * @returns {Promise<Visit | null>}
   */
  static async begin(observer) {
    // Elsewhere there is no token, and perhaps no cluster: the browser would report a 404 as an error.
    const mayHaveToken = location.protocol === 'https:' || hasKey()
    const permissions = mayHaveToken ? await ownPermissions() : undefined
    const visit = await Visit.#listen(observer, permissions)
    if (hasKey() && !permissions && visit?.hasBoard) reloadIfLimited()
    return visit
  }

  /**
   * @param {Observer} observer
   * @param {Permissions | undefined} permissions
   * @returns {Promise<Visit | null>}
   */
  static #listen(observer, permissions) {
    const hasStream = scopeOf(permissions) === 'cluster'
    return new Promise((resolve, reject) => {
      /** @type {Visit | undefined} */
      let visit
      const heard = new Set()
      /** @type {import('./watch.js').Listener} */
      const listener = {
        change: observer.change,
        welcome(welcome, host) {
          if (!visit) setTimeout(() => resolve(visit ?? null), hasStream ? FIRST_WORDS : 0)
          visit ??= new Visit(welcome.nodes, watch, observer, permissions)
          visit.#greet(welcome, host)
          visit.isInsecure = welcome.insecure === true
          observer.change()
        },
        receive(item) {
          if (!visit) return
          visit.#live.add(item)
          if (item.kind === 'state' || item.kind === 'away') heard.add(item.node)
          if (heard.size === visit.player.play.nodes) resolve(visit)
        },
      }
      const watch = new Watch(listener, hasStream)
      const turnedAway = (/** @type {Barrier} */ barrier) => {
        const excluded = new Visit(1, watch, observer, permissions)
        Object.assign(excluded, { host: location.host, isOfNode: !hasKey() })
        excluded.#exclude(barrier)
        return excluded
      }
      watch.listen().then(barrier => resolve(barrier ? turnedAway(barrier) : null), reject)
    })
  }

  /** @param {Barrier} barrier */
  #exclude(barrier) {
    this.scope = 'none'
    this.#exclusion = barrier
    this.#live.add({ kind: 'silence', at: pageTime(), since: '', barrier })
  }

  /** Whether this page hears the events of the nodes. Without them, `cluster` knows nothing. */
  get hasBoard() {
    return this.scope === 'cluster'
  }

  /** What keeps this page from the cluster now. */
  get barrier() {
    return this.#watch.silence?.barrier ?? this.#exclusion
  }

  /** Whether `cluster` says how the nodes are now. */
  get knowsNodes() {
    return this.hasBoard && this.cluster.silentSince === null
  }

  /** The word for the bar, or null if the page works but may not know the cluster's health. */
  get verdict() {
    if (this.barrier) return this.barrier.kind
    if (this.hasBoard) return verdict(this.cluster)
    return this.#watch.silence && 'no answer'
  }

  /** The numbers of the nodes. */
  get ids() {
    return this.hasBoard ? shownIds(this.cluster) : Object.keys(this.addresses).map(Number)
  }

  /**
   * Goes on with a token that the user has entered. Throws an error that says why it cannot.
   * @param {string} text
   */
  async signIn(text) {
    const token = tokenIn(text)
    if (!token) throw new Error('Enter a token that `tercet token` has printed.')
    const permissions = await tryToken(token, this.#watch.hosts)
    if (scopeOf(permissions) === 'none') throw new Error('This token may neither read nor monitor.')
    if (scopeOf(permissions) !== this.scope) {
      // The page begins anew for other parts, and only its own node can serve it again.
      await tryToken(token, [location.host]).catch(() => {
        throw new Error('This token has other permissions. Use it on the page of a node that runs.')
      })
      useToken(token)
      return location.reload()
    }
    useToken(token)
    this.permissions = permissions
    this.#watch.retry()
    this.#observer.signIn()
  }

  /**
   * @param {Welcome} welcome
   * @param {string} host
   */
  #greet({ hands, node, addresses }, host) {
    // A node knows only those that it has met, and without a board nothing else names the others.
    const earlier = this.hasBoard ? {} : this.addresses
    this.addresses = node === undefined ? addresses : { ...earlier, [node]: host, ...addresses }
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
    if (!this.isOfNode || !this.hasBoard) return []
    const signal = AbortSignal.timeout(EXPLAIN_TIMEOUT)
    const response = await this.#ask('explain', { signal }).catch(() => null)
    return response?.ok ? ((await response.json()).findings ?? []) : []
  }

  /** Returns a script that lets the same happen to simulated nodes. */
  async script() {
    const { start, items } = this.#live.past
    const running = this.cluster.members.find(runs)?.id
    const path = this.isOfNode ? 'status' : `nodes/${running}/v1/status`
    const signal = AbortSignal.timeout(EXPLAIN_TIMEOUT)
    const response = running ? await this.#ask(path, { signal }).catch(() => null) : null
    if (response?.ok) this.#profile = (await response.json()).profile
    return replayOf(start, items, this.#profile)
  }

  /** Names the cluster by its present members, or the token's part of it. */
  get title() {
    if (this.permissions && this.scope === 'part') return partName(this.permissions)
    if (this.scope === 'none') return location.host
    const members = this.hasBoard ? slots(tableOf(this.cluster)) : this.ids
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
   * @param {Parameters<typeof request>[2]} [options]
   */
  #ask(path, options) {
    return request(this.host, `v1/${path}`, options)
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
    const response = await this.#ask('lab', { method: 'POST', body: line }).catch(() => null)
    if (!response) return [plainError(`${this.host} does not answer. Does its program still run?`)]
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
    const at = pageTime()
    this.#live.add({ kind: 'step', at, text, ok: true })
    const answer = await request().then(answerOf, () => ({
      state: /** @type {const} */ ('unknown'),
      text: `${this.host} does not answer`,
    }))
    this.#live.add({ kind: 'answer', at: pageTime(), value, ...answer })
    if (answer.state !== 'refused') this.#live.add({ kind: 'done', at, text })
  }
}

/** While all nodes are down, `tercet page` cannot say that its token may not watch them. */
async function reloadIfLimited() {
  const permissions = await ownPermissions()
  if (!permissions) setTimeout(reloadIfLimited, PERMISSIONS_EVERY)
  else if (scopeOf(permissions) !== 'cluster') location.reload()
}

/**
 * @param {Response} response
 * @returns {Promise<Pick<AnswerItem, 'state' | 'text'>>}
 */
async function answerOf(response) {
  const isJson = response.headers.get('content-type')?.includes('json')
  const text = await response.text()
  if (response.ok) return { state: 'ok', text: isJson ? 'ok' : text.trim() }
  if (!isJson) return { state: response.status < 500 ? 'refused' : 'unknown', text: text.trim() }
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
