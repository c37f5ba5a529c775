/**
 * The view of the streams: what it asks of the nodes and when, and what it does when someone presses
 * something. It changes nothing in the cluster. Reads are local, so that they work without a leader.
 */
import { leaders, runs } from '../cluster.js'
import { keyList } from '../dialogs.js'
import { element, hasDialog, showDialog } from '../screen.js'
import { h, render } from '../vendor/preact.js'
import { bytesOf, localTime } from './format.js'
import { HISTORY, Rates, pointOf } from './metrics.js'
import { Failure, Nodes, Survey, pathOf, pause } from './nodes.js'
import { overview } from './overview.js'
import { fromAddress, jumpOf, toAddress } from './place.js'
import { Reader } from './reader.js'
import { streamScreen } from './records.js'
/** @import { Visit } from '../visit.js' */
/** @import { Point } from './metrics.js' */
/** @import { Page, Params, Status, Stream } from './nodes.js' */
/** @import { Place } from './place.js' */
/** @import { Excerpt } from './reader.js' */

/**
 * A node `isUnreached` if it runs, but gives this page no status.
 * @typedef {{id: number, role: string, address: string, status?: Status, isUnreached: boolean}} NodeRow
 */

/**
 * - Of the cluster, as of the time `surveyed`: `rows`, `points` and `totals`. `explained` is its diagnosis, or
 *   null if no node answers.
 * - Of the place: `list` or `stream`, and why they could not be read, `failure`.
 * - Of its records: `excerpt`, and `readFailure`. `remark` answers what was typed, and `typed` is the next filter.
 * @typedef {{
 *   place: Place, listAddress: string, source: number, isLeaderless: boolean,
 *   surveyed: number, rows: NodeRow[], explained: {level: number, summary: string, findings: string[]} | null | undefined,
 *   points: Point[], totals: Map<string, number> | undefined, needsToken: boolean, hasToken: boolean,
 *   list: {streams: Stream[], more: boolean} | null, stream: Stream | null, rates: Rates, failure: Failure | null,
 *   excerpt: Excerpt | null, isReading: boolean, readFailure: Failure | null, remark: string, typed: string, isRaw: boolean,
 * }} ViewState
 */

/**
 * @typedef {{
 *   go(place: Place, replaces?: boolean): void, previous(): void, next(): void, select(seq: number | undefined): void,
 *   type(text: string): void, find(text: string): void, jump(text: string): void, toggleFollow(): void, reload(): void,
 *   download(): void, saveValue(): void, toggleRaw(): void, useToken(token: string): void,
 * }} ViewActions
 */

/** The pauses between two looks at the cluster, and between two reads while following, in milliseconds. */
const REFRESH = 2000
const FOLLOW_EVERY = 500

/** How many streams a page of the list has. */
const LISTED = 50

/** @type {[string, string][]} */
const KEYS = [
  ['/', 'filter'],
  ['← →', 'the previous or the next page'],
  ['j k', 'open the next or the previous record'],
  ['f', 'follow'],
  ['Esc', 'close the record, or the stream'],
  ['v', 'consensus'],
  ['d', 'dark or light'],
]

const LOCAL = { consistency: 'local' }

/** The stylesheet, once it is asked for. @type {Promise<unknown> | undefined} */
let style

export class StreamsView {
  #visit
  #nodes
  /** Each ends its work: all of the view, that for the list or the stream, and that for the records. */
  #shown = new AbortController()
  #described = new AbortController()
  #read = new AbortController()
  #isShown = false
  /** What makes sure that all pages are of one history. @type {Params} */
  #pinned = {}
  /** By the `after` of a page of the list: that of the page before it. @type {Map<string, string | undefined>} */
  #trail = new Map()

  /** @type {ViewState} */
  #state = {
    place: {},
    listAddress: toAddress({}),
    source: 0,
    isLeaderless: false,
    surveyed: 0,
    rows: [],
    explained: undefined,
    points: [],
    totals: undefined,
    needsToken: false,
    hasToken: false,
    list: null,
    stream: null,
    rates: new Rates(),
    failure: null,
    excerpt: null,
    isReading: false,
    readFailure: null,
    remark: '',
    typed: '',
    isRaw: false,
  }

  /** @param {Visit} visit */
  constructor(visit) {
    this.#visit = visit
    this.#nodes = new Nodes(visit)
  }

  /**
   * Returns the view when its stylesheet is there.
   * @param {Visit} visit
   */
  static async load(visit) {
    await (style ??= new Promise(resolve => {
      const link = { rel: 'stylesheet', href: 'streams/view.css', onload: resolve, onerror: resolve }
      document.head.append(Object.assign(document.createElement('link'), link))
    }))
    return new StreamsView(visit)
  }

  /** The address of the place that was shown last. */
  get fragment() {
    return toAddress(this.#state.place)
  }

  /** Shows the place that the address of the page names. */
  show() {
    const isNew = !this.#isShown
    if (isNew) {
      this.#display(true)
      const { signal } = (this.#shown = new AbortController())
      addEventListener('keydown', event => this.#onKey(event), { signal })
      this.#state.explained = undefined
      repeat(signal, () => this.#explain(signal))
      const survey = new Survey(this.#nodes, signal)
      repeat(signal, () => this.#survey(survey, signal), REFRESH)
    }
    this.#enter(fromAddress(location.hash), isNew)
  }

  hide() {
    for (const work of [this.#shown, this.#described, this.#read]) work.abort()
    this.#display(false)
  }

  /** @param {boolean} isShown */
  #display(isShown) {
    this.#isShown = isShown
    document.body.classList.toggle('streams', isShown)
    for (const main of document.querySelectorAll('main')) main.hidden = (main.id === 'streams') !== isShown
    render(null, element('streams'))
  }

  /** @param {Partial<ViewState>} changes */
  #change(changes) {
    const isLeaderless = leaders(this.#visit.cluster).length === 0
    const state = Object.assign(this.#state, changes, { source: this.#nodes.source, isLeaderless })
    if (!this.#isShown) return
    render(
      h('div', { class: 'screen' }, (state.place.stream ? streamScreen : overview)(state, this.#actions)),
      element('streams'),
    )
  }

  /**
   * @param {Place} place
   * @param {boolean} isAnew whether nothing that was read before counts
   */
  #enter(place, isAnew = false) {
    const { place: old, excerpt } = this.#state
    const differs = (/** @type {(keyof Place)[]} */ ...names) =>
      isAnew || names.some(name => old[name] !== place[name])
    const isOther = differs('stream')
    if (isOther) {
      this.#pinned = {}
      this.#change({ place, list: null, stream: null, excerpt: null, failure: null, readFailure: null })
      element('streams').scrollTop = 0
      element('streams').focus()
    }
    const listAddress = place.stream ? this.#state.listAddress : toAddress(place)
    this.#change({
      place,
      listAddress,
      remark: '',
      ...(differs('stream', 'find') && { typed: place.find ?? '' }),
    })
    if (differs('stream', 'prefix', 'after')) {
      this.#described.abort()
      const { signal } = (this.#described = new AbortController())
      repeat(signal, () => this.#describe(signal))
    }
    // Opening a record, or an end of following, names the page that is shown already.
    const isPinned = !this.#state.isReading && !old.from && !old.before && place.before === excerpt?.to
    const isOpening = differs('record') && !differs('from', 'before', 'follow')
    if (!differs('stream', 'find') && isOpening) return
    this.#read.abort()
    if (!place.stream || (!differs('stream', 'find') && isPinned)) return
    const { signal } = (this.#read = new AbortController())
    this.#readRecords(place, signal)
  }

  /**
   * Asks for the diagnosis, which must not wait for a slow node or its metrics.
   * @param {AbortSignal} signal
   */
  async #explain(signal) {
    const answer = await this.#nodes.ask('explain', {}, signal).catch(() => null)
    if (!signal.aborted) this.#change({ explained: answer?.body ?? null })
  }

  /**
   * Shows how the nodes are.
   * @param {Survey} survey
   * @param {AbortSignal} signal
   */
  async #survey(survey, signal) {
    const nodes = this.#nodes
    const answers = await survey.round()
    if (signal.aborted) return
    const surveyed = performance.now()
    const { members, silentSince } = this.#visit.cluster
    const rows = answers.map(({ id, status, failure }) => {
      const seen = members[id - 1]
      const isUnreached = !!failure && silentSince === null && runs(seen)
      const role = status?.role ?? (isUnreached ? seen.role : 'no answer')
      const { state = 'voter' } = status?.members?.find(member => member.id === id) ?? {}
      return { id, status, isUnreached, address: nodes.addresses[id], role: state === 'voter' ? role : state }
    })
    const leading = [...this.#state.rows, ...rows].filter(({ role }) => role === 'leader')
    const leads = (/** @type {number} */ id) =>
      [...leading, ...leaders(this.#visit.cluster).slice(0, 1)].some(leader => leader.id === id)
    const point = pointOf(
      answers.map(({ id, old, scrape }) => [old, scrape, leads(id)]),
      surveyed,
    )
    const points = this.#state.points.concat(point ?? []).filter(({ at }) => surveyed - at <= HISTORY)
    const needsToken = this.#visit.isOfNode && answers.some(({ failure }) => failure?.status === 401)
    const totals = survey.scrapes.get(nodes.source)?.series
    this.#change({ surveyed, rows, points, totals, needsToken, hasToken: nodes.token !== '' })
  }

  /**
   * Reads the page of the list, or the figures of the stream.
   * @param {AbortSignal} signal
   */
  async #describe(signal) {
    const { place, rates } = this.#state
    const { stream, prefix, after } = place
    try {
      const { body } = await (stream
        ? this.#nodes.ask(pathOf(stream), LOCAL, signal)
        : this.#nodes.ask('streams', { ...LOCAL, prefix, after, limit: LISTED }, signal))
      if (stream && body.id !== (this.#pinned.stream_id ?? body.id)) throw new Failure('', 409, 'RECREATED')
      rates.note(stream ? [body] : body.streams, performance.now())
      this.#change({ [stream ? 'stream' : 'list']: body, failure: null })
    } catch (error) {
      if (signal.aborted) return
      if (!(error instanceof Failure)) throw error
      this.#change({ failure: error, ...(error.isFinal && { stream: null, list: null }) })
    }
  }

  /**
   * @param {string} stream
   * @param {Params} params
   * @param {AbortSignal} signal
   * @returns {Promise<Page>}
   */
  async #page(stream, params, signal) {
    const path = `${pathOf(stream)}/records`
    const { body, generation } = await this.#nodes.ask(path, { ...LOCAL, ...this.#pinned, ...params }, signal)
    this.#pinned = { stream_id: body.stream_id, generation }
    /** @type {Page} */
    const page = body
    const { stream: known } = this.#state
    // A page ends at an open transaction, and the stream goes on.
    if (known?.id === page.stream_id && known.stable_seq === undefined)
      Object.assign(known, { first_seq: page.first_seq, next_seq: page.end_seq })
    // The node sends a JSON value twice.
    const records = page.records.map(({ seq, time_ms, key, headers, value }) => ({
      seq,
      time_ms,
      key,
      headers,
      value,
    }))
    return { ...page, records }
  }

  /**
   * Reads the page of records that a place names, until that succeeds, and then follows if it is to.
   * @param {Place} place
   * @param {AbortSignal} signal
   */
  async #readRecords({ stream = '', from, before, find, follow }, signal) {
    const reader = new Reader(params => this.#page(stream, params, signal), find)
    /** @type {(Excerpt & {isBehind?: boolean}) | null} */
    let excerpt = null
    this.#change({ isReading: true, readFailure: null })
    while (!signal.aborted) {
      try {
        /** @type {boolean} */
        const isFirst = !excerpt
        excerpt = await (excerpt
          ? reader.extended(excerpt)
          : from
            ? reader.forwards(from)
            : reader.backwards(before))
        if (signal.aborted) return
        const box = document.querySelector('#streams .rows')
        const isAtEnd = box !== null && box.scrollHeight - box.scrollTop - box.clientHeight < 40
        this.#change({ excerpt, isReading: false, readFailure: null })
        if (box && (isFirst || isAtEnd)) box.scrollTop = from ? 0 : box.scrollHeight
        if (isFirst) document.querySelector('#streams .open')?.scrollIntoView({ block: 'nearest' })
        if (!follow) return
        if (!excerpt.isBehind) await pause(FOLLOW_EVERY, signal)
      } catch (error) {
        if (signal.aborted) return
        if (!(error instanceof Failure)) throw error
        this.#change({ isReading: false, readFailure: error })
        // A stream may still be created, or reach a node that lags.
        if (error.isFinal && error.reason !== 'NOT_FOUND') return
        await pause(REFRESH / 2, signal)
      }
    }
  }

  /** The place with the page of records that is shown, so that its address shows the same later. */
  #fixedPlace() {
    const { place, excerpt } = this.#state
    return place.from || place.before ? place : { ...place, follow: undefined, before: excerpt?.to }
  }

  /** @type {ViewActions} */
  #actions = {
    go: (place, replaces) => {
      const address = toAddress(place)
      history[replaces || address === location.hash ? 'replaceState' : 'pushState'](null, '', address)
      this.#enter(fromAddress(address))
    },
    previous: () => {
      const { place, excerpt, stream } = this.#state
      if (!place.stream) this.#actions.go({ ...place, after: this.#trail.get(place.after ?? '') })
      else if (excerpt && stream && excerpt.from > stream.first_seq)
        this.#actions.go({ stream: place.stream, find: place.find, before: excerpt.from })
    },
    next: () => {
      const { place, excerpt, stream, list } = this.#state
      const after = list?.more && list.streams.at(-1)?.name
      if (after && after !== place.after) {
        this.#trail.set(after, place.after)
        this.#actions.go({ ...place, after })
      } else if (excerpt && stream && excerpt.to < (stream.stable_seq ?? stream.next_seq))
        this.#actions.go({ stream: place.stream, find: place.find, from: excerpt.to })
    },
    select: record => {
      const { record: old } = this.#state.place
      this.#actions.go({ ...this.#fixedPlace(), record }, old !== undefined)
      focus(record ? '.detail' : `button[value="${old}"]`)
      document.querySelector('#streams .open')?.scrollIntoView({ block: 'nearest' })
    },
    type: typed => {
      this.#change({ typed })
      if (typed === '' && this.#state.place.find) this.#actions.find('')
    },
    find: find => this.#actions.go({ ...this.#state.place, record: undefined, find }),
    jump: text => this.#jump(text),
    toggleFollow: () => {
      const { stream, find, follow } = this.#state.place
      this.#actions.go(follow ? this.#fixedPlace() : { stream, find, follow: true })
    },
    reload: () => {
      const place = { stream: this.#state.place.stream }
      history.replaceState(null, '', toAddress(place))
      this.#enter(place, true)
    },
    download: () => {
      const { place, excerpt } = this.#state
      const lines = excerpt?.records.map(record => `${JSON.stringify(record)}\n`)
      if (excerpt && lines) save(`${place.stream}-${excerpt.from}-${excerpt.to - 1}.jsonl`, lines)
    },
    saveValue: () => {
      const { place, excerpt } = this.#state
      const value = excerpt?.records.find(({ seq }) => seq === place.record)?.value ?? ''
      save(`${place.stream}-${place.record}.${typeof value === 'string' ? 'txt' : 'bin'}`, [bytesOf(value)])
    },
    toggleRaw: () => this.#change({ isRaw: !this.#state.isRaw }),
    // It also takes all that `tercet token` prints.
    useToken: token => {
      this.#nodes.token = encodeURI(token.trim().replace(/^tercet:\/\/|@.*/g, ''))
    },
  }

  /** @param {string} text */
  async #jump(text) {
    const target = jumpOf(text, new Date())
    const { stream = '', find } = this.#state.place
    const examples = 'Enter a number, a time such as 14:05 or 2026-12-24 18:00, or an age such as 5m.'
    if (!target) return this.#change({ remark: examples })
    if ('seq' in target) return this.#actions.go({ stream, from: target.seq, record: target.seq })
    const { signal } = this.#described
    try {
      const page = await this.#page(stream, { since: target.time, limit: 0 }, signal)
      const isLate = page.next_seq >= page.end_seq
      this.#actions.go({ stream, find, from: isLate ? undefined : page.next_seq })
      if (isLate) this.#change({ remark: `No record is from ${localTime(target.time).join(' ')} or later.` })
    } catch (error) {
      if (!signal.aborted) this.#change({ remark: /** @type {Error} */ (error).message })
    }
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const isTyping = event.target instanceof HTMLInputElement
    if (event.ctrlKey || event.metaKey || event.altKey || isTyping || hasDialog()) return
    const { place, excerpt, listAddress } = this.#state
    const actions = this.#actions
    const step = (/** @type {number} */ by) => {
      const records = excerpt?.records ?? []
      const at = records.findIndex(({ seq }) => seq === place.record)
      const record = at < 0 ? records.at(by > 0 ? 0 : -1) : records[at + by]
      if (record) actions.select(record.seq)
    }
    /** @type {Record<string, (() => unknown) | undefined>} */
    const keys = {
      '/': () => focus('[type=search]'),
      '?': () => showDialog('Keys', keyList(KEYS)),
      ArrowLeft: actions.previous,
      ArrowRight: actions.next,
      ...(place.stream && {
        j: () => step(1),
        k: () => step(-1),
        f: actions.toggleFollow,
        Escape: () =>
          document.querySelector('.detail')
            ? actions.select(undefined)
            : actions.go(fromAddress(listAddress)),
      }),
    }
    if (!keys[event.key]) return
    event.preventDefault()
    keys[event.key]?.()
  }
}

/**
 * Does a job again and again. Slow answers lengthen the pause, so that a busy cluster is asked less often.
 * A single one does not: it may have waited for a node that hangs.
 * @param {AbortSignal} signal
 * @param {() => Promise<void>} job
 * @param {number} longest the longest pause
 */
async function repeat(signal, job, longest = 3 * REFRESH) {
  for (let took = 0; !signal.aborted;) {
    const [begun, before] = [performance.now(), took]
    await job()
    took = performance.now() - begun
    await pause(Math.min(longest, Math.max(REFRESH, 5 * Math.min(before, took))), signal)
  }
}

/** @param {string} selector */
const focus = selector =>
  /** @type {HTMLElement | null} */ (element('streams').querySelector(selector))?.focus()

/**
 * Lets the browser save a file.
 * @param {string} download its name
 * @param {BlobPart[]} parts
 */
function save(download, parts) {
  const href = URL.createObjectURL(new Blob(parts, { type: 'application/octet-stream' }))
  Object.assign(document.createElement('a'), { href, download }).click()
  setTimeout(() => URL.revokeObjectURL(href), 10_000)
}
