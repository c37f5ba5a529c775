/** The console: what it asks of the nodes and when, and what it does when someone presses something. */
import { leaders } from '../cluster.js'
import { keyList } from '../dialogs.js'
import { closeDialog, element, hasDialog, showDialog } from '../screen.js'
import { h, render } from '../vendor/preact.js'
import { getGroup, getPermissions, listGroups, listTopics } from './api.js'
import { OpenTopic } from './browse.js'
import { Form } from './form.js'
import { bytesOf, localTime, position } from './format.js'
import { Rates } from './metrics.js'
import { Failure, Nodes, pause } from './nodes.js'
import { fromAddress, jumpOf, toAddress } from './place.js'
import { beyond, openRecord } from './records.js'
import { shell } from './shell.js'
import { Survey } from './survey.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Visit } from '../visit.js' */
/** @import { Group, Groups, Permissions, Topic, Topics } from './api.js' */
/** @import { Result, Task } from './form.js' */
/** @import { Excerpt } from './merge.js' */
/** @import { Place } from './place.js' */
/** @import { Surveyed } from './survey.js' */

/**
 * - `lists` are the pages of the lists that were shown last. `done` is the result of the user's last change.
 * - Of the cluster: what is surveyed, and its diagnosis `explained`, which is null if no node answers.
 *   The console `isRelayed` if a program serves it, whose `permissions` it then has.
 * - Of the place: `topics`, `groups`, `topic` or `group`, and why they could not be read, `failure`.
 * - Of its records: `excerpt`, and `readFailure`. `remark` answers what was typed, and `typed` is the next filter.
 * @typedef {Surveyed & {
 *   place: Place, lists: {topics: Place, groups: Place}, done?: ComponentChildren, source: number, isLeaderless: boolean,
 *   explained?: {level: number, summary: string, findings: string[]} | null, permissions?: Permissions, isRelayed?: boolean,
 *   topics?: Topics, groups?: Groups, topic?: Topic, group?: Group, rates: Rates, failure?: Failure,
 *   excerpt?: Excerpt, isReading: boolean, readFailure?: Failure, remark: string, typed: string, isRaw: boolean,
 * }} ViewState
 */

/**
 * @typedef {{
 *   go(place: Place, replaces?: boolean): void, previous(): void, next(): void, select(record: Place['record']): void,
 *   type(text: string): void, find(text: string): void, jump(text: string): void, toggleFollow(): void, reload(): void,
 *   download(): void, saveValue(): void, toggleRaw(): void, useToken(token: string): void, ask(task: Task): void,
 * }} ViewActions
 */

/** The pause between two looks at the cluster, in milliseconds. */
const REFRESH = 2000

/** How long the survey lets the first screen go ahead, in milliseconds. */
const HEAD_START = 1000

/** @type {[string, string][]} */
const KEYS = [
  ['/', 'filter or search'],
  ['← →', 'the previous or the next page'],
  ['j k', 'open the next or the previous record'],
  ['f', 'follow'],
  ['Esc', 'close the record, the topic or the group'],
  ['v', 'consensus'],
  ['d', 'dark or light'],
]

const UNDESCRIBED = { topics: undefined, groups: undefined, topic: undefined, group: undefined }

/** The stylesheet, once it is asked for. @type {Promise<unknown> | undefined} */
let style

export class StreamsView {
  #visit
  #nodes
  /** Each ends its work: all of the console, that for the place, and that for the records. */
  #shown = new AbortController()
  #described = new AbortController()
  #read = new AbortController()
  #isShown = false
  /** @type {OpenTopic | undefined} */
  #topic
  /** By the address of a page of a list: the page before it. @type {Map<string, Place>} */
  #trail = new Map()

  /** @type {ViewState} */
  #state = {
    place: { screen: 'topics' },
    lists: { topics: { screen: 'topics' }, groups: { screen: 'groups' } },
    source: 0,
    isLeaderless: false,
    surveyed: 0,
    rows: [],
    points: [],
    needsToken: false,
    hasToken: false,
    rates: new Rates(),
    isReading: false,
    remark: '',
    typed: '',
    isRaw: false,
  }

  /** @param {Visit} visit */
  constructor(visit) {
    this.#visit = visit
    this.#nodes = new Nodes(visit)
    this.#state.isRelayed = !visit.isOfNode
  }

  /**
   * Returns the console when its stylesheet is there.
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
    if (this.#isShown) return void this.#enter(fromAddress(location.hash))
    this.#display(true)
    const { signal } = (this.#shown = new AbortController())
    addEventListener('keydown', event => this.#onKey(event), { signal })
    this.#state.explained = undefined
    const entered = this.#enter(fromAddress(location.hash), true)
    repeat(signal, () => this.#explain(signal))
    const survey = new Survey(this.#nodes, signal)
    const look = async () => {
      const surveyed = await survey.next(this.#visit, this.#state)
      if (!signal.aborted) this.#change(surveyed)
    }
    // For its metrics a node goes through all its streams.
    Promise.race([entered, pause(HEAD_START, signal)]).then(() => repeat(signal, look, REFRESH))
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
    if (this.#isShown) render(shell(state, this.#actions), element('streams'))
  }

  /**
   * Shows a place, and returns when it is described and its records are read.
   * @param {Place} place
   * @param {boolean} isAnew whether nothing that was read before counts
   */
  #enter(place, isAnew = false) {
    const { place: old, excerpt, lists, isReading } = this.#state
    const isElsewhere = isAnew || old.screen !== place.screen || old.name !== place.name
    const differs = (/** @type {(keyof Place)[]} */ ...names) =>
      isElsewhere || names.some(name => JSON.stringify(old[name]) !== JSON.stringify(place[name]))
    if (isElsewhere) {
      this.#topic = place.screen === 'topic' ? this.#open(place.name ?? '') : undefined
      this.#change({ ...UNDESCRIBED, place, excerpt: undefined, failure: undefined, readFailure: undefined })
      element('streams').scrollTop = 0
      element('streams').focus()
    }
    this.#change({
      place,
      done: undefined,
      remark: '',
      ...(place.screen in lists && { lists: { ...lists, [place.screen]: place } }),
      ...(differs('find') && { typed: place.find ?? '' }),
      ...(differs('tab', 'partition') && { excerpt: undefined, readFailure: undefined, groups: undefined }),
    })
    // Opening a record, or an end of following, names the page that is shown already.
    const isPinned =
      !isReading &&
      !old.from &&
      !old.before &&
      place.before &&
      `${place.before}` === `${edges(excerpt, 'to')}`
    const isOpening = differs('record') && !differs('from', 'before', 'follow')
    const isOther = differs('tab', 'partition', 'find')
    if (isOther || !isOpening) this.#read.abort()
    return Promise.all([
      !place.tab && (isOther || !(isOpening || isPinned)) && this.#readRecords(),
      differs('tab', 'prefix', 'after') && this.#refresh(),
    ])
  }

  /** @param {string} name */
  #open(name) {
    return new OpenTopic(this.#nodes, name, topic => {
      this.#state.rates.note(topic.partitions, performance.now())
      this.#change({ topic, failure: undefined })
    })
  }

  /**
   * Asks for the diagnosis and the permissions, which must not wait for a slow node or its metrics.
   * @param {AbortSignal} signal
   */
  async #explain(signal) {
    const [answer, permissions] = await Promise.all([
      this.#nodes.ask('explain', {}, signal).catch(() => null),
      getPermissions(this.#nodes, signal).catch(() => this.#state.permissions),
    ])
    if (!signal.aborted) this.#change({ explained: answer?.body ?? null, permissions })
  }

  /** Describes the place now, and from then on. Returns after the first time. */
  #refresh() {
    this.#described.abort()
    const { signal } = (this.#described = new AbortController())
    return new Promise(resolve => repeat(signal, () => this.#describe(signal).then(resolve)))
  }

  /** @param {AbortSignal} signal */
  async #describe(signal) {
    const { place, rates } = this.#state
    const { screen, name = '', tab } = place
    const nodes = this.#nodes
    try {
      await this.#topic?.describe(signal)
      const topics = screen === 'topics' ? await listTopics(nodes, place, signal) : undefined
      const hasGroups = screen === 'groups' || tab === 'groups'
      const groups = hasGroups ? await listGroups(nodes, { ...place, topic: place.name }, signal) : undefined
      const group = screen === 'group' ? await getGroup(nodes, name, signal) : undefined
      if (signal.aborted) return
      if (topics)
        rates.note(
          topics.topics.flatMap(topic => topic.partitions),
          performance.now(),
        )
      this.#change({ topics, groups, group, failure: undefined })
    } catch (error) {
      if (signal.aborted) return
      if (!(error instanceof Failure)) throw error
      this.#change({ failure: error, ...(error.isFinal && UNDESCRIBED) })
    }
  }

  async #readRecords() {
    if (!this.#topic) return
    const { signal } = (this.#read = new AbortController())
    const { place } = this.#state
    let isFirst = true
    this.#change({ isReading: true, readFailure: undefined })
    for await (const read of this.#topic.read(place, signal)) {
      if (read instanceof Failure) {
        this.#change({ isReading: false, readFailure: read })
        continue
      }
      const box = document.querySelector('#streams .rows')
      const isAtEnd = box !== null && box.scrollHeight - box.scrollTop - box.clientHeight < 40
      this.#change({ excerpt: read, isReading: false, readFailure: undefined })
      if (box && (isFirst || isAtEnd)) box.scrollTop = place.from ? 0 : box.scrollHeight
      if (isFirst) revealOpen()
      isFirst = false
    }
  }

  /** The place with the page of records that is shown, so that its address shows the same later. */
  #fixedPlace() {
    const { place, excerpt } = this.#state
    return place.from || place.before ? place : { ...place, follow: undefined, before: edges(excerpt, 'to') }
  }

  /**
   * Goes to another page of the same records.
   * @param {Partial<Place>} page
   */
  #turn(page) {
    const { screen, name, partition, find } = this.#state.place
    this.#actions.go({ screen, name, partition, find, ...page })
  }

  /** @type {ViewActions} */
  #actions = {
    go: (place, replaces) => {
      const address = toAddress(place)
      history[replaces || address === location.hash ? 'replaceState' : 'pushState'](null, '', address)
      this.#enter(fromAddress(address))
    },
    previous: () => {
      const { place, excerpt } = this.#state
      if (place.after) this.#actions.go(this.#trail.get(toAddress(place)) ?? { ...place, after: undefined })
      else if (beyond(this.#state).older) this.#turn({ before: edges(excerpt, 'from') })
    },
    next: () => {
      const { place, excerpt, topics, groups } = this.#state
      const after = (topics ?? groups)?.more && (topics?.topics ?? groups?.groups)?.at(-1)?.name
      if (after && after !== place.after) {
        this.#trail.set(toAddress({ ...place, after }), place)
        this.#actions.go({ ...place, after })
      } else if (beyond(this.#state).newer) this.#turn({ from: edges(excerpt, 'to') })
    },
    select: record => {
      const { record: old } = this.#state.place
      this.#actions.go({ ...this.#fixedPlace(), record }, old !== undefined)
      focus(record ? '.detail' : `button[value="${old?.join('.')}"]`)
      revealOpen()
    },
    type: typed => {
      this.#change({ typed })
      if (typed === '' && this.#state.place.find) this.#actions.find('')
    },
    // A search begins at the latest records, or else it would pass over those beyond the page.
    find: find => this.#turn({ find, follow: this.#state.place.follow }),
    jump: text => this.#jump(text),
    toggleFollow: () =>
      this.#state.place.follow ? this.#actions.go(this.#fixedPlace()) : this.#turn({ follow: true }),
    reload: () => {
      const place = { screen: this.#state.place.screen, name: this.#state.place.name }
      history.replaceState(null, '', toAddress(place))
      this.#enter(place, true)
    },
    download: () => {
      const { place, excerpt } = this.#state
      const lines = excerpt?.records.map(
        ({ partition, ...record }) => `${JSON.stringify({ partition, offset: record.seq - 1, ...record })}\n`,
      )
      if (lines) save(`${place.name}.jsonl`, lines)
    },
    saveValue: () => {
      const { partition, seq = 1, value } = openRecord(this.#state) ?? {}
      const name = `${this.#state.place.name}-${partition}-${seq - 1}.${typeof value === 'string' ? 'txt' : 'bin'}`
      save(name, [bytesOf(value ?? '')])
    },
    toggleRaw: () => this.#change({ isRaw: !this.#state.isRaw }),
    // It also takes all that `tercet token` prints.
    useToken: token => {
      this.#nodes.token = encodeURI(token.trim().replace(/^tercet:\/\/|@.*/g, ''))
    },
    ask: task => {
      const onResult = (/** @type {Result} */ { said, place }) => {
        if (!this.#isShown) return
        if (place) this.#actions.go(place)
        this.#refresh()
        this.#change({ done: said })
      }
      showDialog(task.title, h(Form, { task, nodes: this.#nodes, close: closeDialog, onResult }))
    },
  }

  /** @param {string} text */
  async #jump(text) {
    const target = jumpOf(text, new Date())
    const { place, topic } = this.#state
    const examples =
      'Enter an offset such as 12, a sequence number such as #13, a time such as 14:05 or 2026-12-24 18:00, or an age such as 5m.'
    if (!target) return this.#change({ remark: examples })
    if ('seq' in target) {
      const { seq } = target
      const partition = place.partition ?? (topic?.partitions.length === 1 ? 0 : undefined)
      if (partition !== undefined) {
        this.#turn({ find: undefined, from: [seq], record: [partition, seq] })
        const isAhead = seq >= (topic?.partitions[partition]?.next_seq ?? Infinity)
        return this.#change({ remark: isAhead ? `This partition has not reached ${position(seq)}.` : '' })
      }
      const from = topic?.partitions.map(() => seq)
      this.#turn({ find: undefined, from })
      const isLate = topic?.partitions.every(stream => seq >= stream.next_seq)
      return this.#change({
        remark: isLate
          ? `No partition has reached ${position(seq)}.`
          : `Each partition is shown from ${position(seq)} on.`,
      })
    }
    const { signal } = this.#described
    try {
      const from = await this.#topic?.seek(place.partition, target.time, signal)
      this.#turn({ from })
      if (!from) this.#change({ remark: `No record is from ${localTime(target.time).join(' ')} or later.` })
    } catch (error) {
      if (!signal.aborted) this.#change({ remark: /** @type {Error} */ (error).message })
    }
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const isTyping = event.target instanceof Element && event.target.matches('input, select')
    if (event.ctrlKey || event.metaKey || event.altKey || isTyping || hasDialog()) return
    const { place, excerpt, lists } = this.#state
    const actions = this.#actions
    const open = openRecord(this.#state)
    const step = (/** @type {number} */ by) => {
      const records = excerpt?.records ?? []
      const record = open ? records[records.indexOf(open) + by] : records.at(by > 0 ? 0 : -1)
      if (record) actions.select([record.partition, record.seq])
    }
    /** @type {Record<string, (() => unknown) | undefined>} */
    const keys = {
      '/': () => focus('[type=search]'),
      '?': () => showDialog('Keys', keyList(KEYS)),
      ArrowLeft: actions.previous,
      ArrowRight: actions.next,
      ...(this.#topic && { j: () => step(1), k: () => step(-1), f: actions.toggleFollow }),
      ...(place.name && {
        Escape: () =>
          open ? actions.select(undefined) : actions.go(this.#topic ? lists.topics : lists.groups),
      }),
    }
    if (!keys[event.key]) return
    event.preventDefault()
    keys[event.key]?.()
  }
}

/**
 * @param {Excerpt | undefined} excerpt
 * @param {'from' | 'to'} side
 */
const edges = (excerpt, side) => excerpt?.ranges.map(range => range[side])

const revealOpen = () => document.querySelector('#streams .open')?.scrollIntoView({ block: 'nearest' })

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
