/** The console: what it asks of the nodes and when, and what it does when someone presses something. */
import { leaders } from '../shared/cluster.js'
import { closeDialog, element, hasDialog, showDialog } from '../page/screen.js'
import { h, render } from '../vendor/preact.js'
import { LISTED, getGroup, getPermissions, getQueue, listGroups, listQueues, listTopics } from './api.js'
import { OpenTopic } from './browse.js'
import { listClients } from './clients.js'
import { chooseFormat, chosenFormats, formatOfKey, keyType, withGuesses } from './decode.js'
import { Form } from './form.js'
import { bytesOf } from './format.js'
import { destination } from './jump.js'
import { Rates } from './metrics.js'
import { Failure, Nodes, pause } from './nodes.js'
import { fromAddress, isSearch, queryOf, toAddress } from './place.js'
import { beyond, openRecord } from './records.js'
import { shell, within } from './shell.js'
import { shortcuts } from './shortcuts.js'
import { Survey } from './survey.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Permissions } from '../shared/permissions.js' */
/** @import { Visit } from '../live/visit.js' */
/** @import { Bytes, Group, Groups, Queue, Queues, StreamRecord, Topic, Topics } from './api.js' */
/** @import { Clients } from './clients.js' */
/** @import { Format, Formats } from './decode.js' */
/** @import { Result, Task } from './form.js' */
/** @import { Mode } from './found.js' */
/** @import { Excerpt } from './merge.js' */
/** @import { Place } from './place.js' */
/** @import { Surveyed } from './survey.js' */

/**
 * - `lists` are the pages of the lists that were shown last. `done` is the result of the user's last change.
 * - Of the cluster: what is surveyed, and its diagnosis `explained`, or why there is none.
 *   If a program serves the console, the `permissions` are that program's.
 * - Of the place: `topics`, `groups`, `queues`, `clients`, `topic`, `group` or `queue`,
 *   and why they could not be read, `failure`.
 * - Of its records: `excerpt`, `readFailure` and their `formats`. `remark` answers what was typed.
 *   `typed` and `mode` are the next search, and `someKey` is a sample of the topic's keys.
 *   `newerPage` is the page of a search that has led to this one.
 * @typedef {Surveyed & {
 *   place: Place, lists: Record<string, Place>, done?: ComponentChildren, source: number, isLeaderless: boolean,
 *   explained?: {level: number, summary: string, findings: string[]} | Failure, permissions?: Permissions, visit: Visit,
 *   topics?: Topics, groups?: Groups, clients?: Clients, topic?: Topic, group?: Group, rates: Rates, failure?: Failure,
 *   queues?: Queues, queue?: Queue,
 *   excerpt?: Excerpt, isReading: boolean, readFailure?: Failure, formats: Formats, remark: string,
 *   typed: string, mode: Mode, someKey?: Bytes, newerPage?: Place,
 * }} ViewState
 */

/**
 * @typedef {{
 *   go(place: Place, replaces?: boolean): void, previous(): void, next(): void, select(record: Place['record']): void,
 *   focusSearch(): void, type(text: string): void, setMode(mode: Mode): void, find(text: string): void,
 *   stop(): void, searchOn(): void, searchAgain(): void, jump(text: string): void, toggleFollow(): void, reload(): void,
 *   setFormat(part: keyof Formats, format: Format): void, download(): void, saveValue(): void,
 *   ask(task: Task): void,
 * }} ViewActions
 */

/** The pause between two looks at the cluster, in milliseconds. */
const REFRESH = 2000

/** How long the survey lets the first screen go ahead, in milliseconds. */
const HEAD_START = 1000

/** How long a request for groups waits until the leader is known, and how often it looks, in milliseconds. */
const LEADER_WAIT = 500
const LEADER_LOOK = 20

const UNDESCRIBED = {
  topics: undefined,
  groups: undefined,
  clients: undefined,
  topic: undefined,
  group: undefined,
  queues: undefined,
  queue: undefined,
}

/** The fields of a place that say which records it shows, on any page. @type {(keyof Place)[]} */
const WHICH = ['tab', 'partition', 'find', 'letters', 'key', 'as', 'latest']

/** The stylesheet, at the address that `web_ui.rs` gives it. It loads while the page waits for the nodes. */
const style = new Promise(resolve => {
  const link = {
    rel: 'stylesheet',
    href: 'streams/view.css',
    onload: () => resolve(true),
    onerror: () => resolve(false),
  }
  document.head.append(Object.assign(document.createElement('link'), link))
})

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
  /** What the formats of the open topic are stored under, once it is described. */
  #identity = ''
  /** By the address of a page of a list or of a search: the page from which it was reached. @type {Map<string, Place>} */
  #trail = new Map()

  /** @type {ViewState} */
  #state

  /** @param {Visit} visit */
  constructor(visit) {
    this.#visit = visit
    this.#nodes = new Nodes(visit)
    this.#state = {
      visit,
      place: { screen: 'topics' },
      lists: { topics: { screen: 'topics' }, groups: { screen: 'groups' }, queues: { screen: 'queues' } },
      source: 0,
      isLeaderless: false,
      surveyed: 0,
      rows: [],
      points: [],
      rates: new Rates(),
      isReading: false,
      remark: '',
      typed: '',
      mode: 'text',
      formats: {},
    }
  }

  /**
   * Returns the console when its stylesheet is there.
   * @param {Visit} visit
   */
  static async load(visit) {
    if (!(await style))
      throw new Error(`${location.host} does not serve the console. Load the page from a node that runs.`)
    return new StreamsView(visit)
  }

  /** The address of the place that was shown last. */
  get fragment() {
    return toAddress(this.#state.place)
  }

  /** Shows the place that the address of the page names. */
  show() {
    const wanted = fromAddress(location.hash)
    const place = within(wanted, this.#visit.scope)
    if (place !== wanted) history.replaceState(null, '', toAddress(place))
    if (this.#isShown) return void this.#enter(place)
    this.#display(true)
    const { signal } = (this.#shown = new AbortController())
    addEventListener('keydown', event => this.#onKey(event), { signal })
    this.#state.explained = undefined
    const entered = this.#enter(place, 'all')
    repeat(signal, () => this.#explain(signal))
    if (this.#visit.scope === 'part') return
    const survey = new Survey(this.#nodes, signal)
    const look = async () => {
      const surveyed = await survey.next(this.#visit, this.#state)
      if (!signal.aborted) this.#change(surveyed)
    }
    // For its metrics a node goes through all its streams.
    Promise.race([entered, pause(HEAD_START, signal)]).then(() => repeat(signal, look, REFRESH))
  }

  /** Shows what has changed in the visit. */
  redraw() {
    this.#change({})
  }

  /** Asks for everything again, because the answers to another token do not count. */
  restart() {
    this.#state.rows = []
    if (!this.#isShown) return
    this.hide()
    this.show()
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
    const isLeaderless = this.#visit.knowsNodes && leaders(this.#visit.cluster).length === 0
    const state = Object.assign(this.#state, changes, { source: this.#nodes.source, isLeaderless })
    if (this.#isShown) render(shell(state, this.#actions), element('streams'))
  }

  /**
   * Shows a place, and returns when it is described and its records are read.
   * @param {Place} place
   * @param {'all' | 'records'} [anew] what is read anew even if the place is the same
   */
  #enter(place, anew) {
    const { place: old, excerpt, lists, isReading } = this.#state
    const isElsewhere = anew === 'all' || old.screen !== place.screen || old.name !== place.name
    const differs = (/** @type {(keyof Place)[]} */ ...names) =>
      isElsewhere || names.some(name => JSON.stringify(old[name]) !== JSON.stringify(place[name]))
    if (isElsewhere) {
      this.#topic = place.screen === 'topic' ? this.#open(place.name ?? '') : undefined
      this.#change({ ...UNDESCRIBED, place, excerpt: undefined, failure: undefined, readFailure: undefined })
      this.#identity = ''
      this.#change({ formats: {}, someKey: undefined, mode: 'text' })
      element('streams').scrollTop = 0
      element('streams').focus()
    }
    this.#change({
      place,
      done: undefined,
      newerPage: this.#trail.get(toAddress({ ...place, record: undefined })),
      remark: '',
      ...(place.screen in lists && { lists: { ...lists, [place.screen]: place } }),
      ...(differs('find', 'key') && { typed: place.key ?? place.find ?? '' }),
      ...(differs('key', 'as') && { formats: withKeyOf(place, this.#state.formats) }),
      ...(differs(...WHICH) &&
        isSearch(place) && { mode: place.latest ? 'latest' : place.key ? 'key' : 'text' }),
      ...(differs(...WHICH) && {
        excerpt: undefined,
        readFailure: undefined,
        groups: undefined,
        queues: undefined,
        clients: undefined,
      }),
    })
    // Opening a record, or an end of following, names the page that is shown already.
    const isPinned =
      !isReading &&
      !old.from &&
      !old.before &&
      place.before &&
      `${place.before}` === `${edges(excerpt, 'to')}`
    const isOther = differs(...WHICH)
    const isOpening = !anew && !isOther && differs('record') && !differs('from', 'before', 'follow')
    const reads = !place.tab && !isOpening && (isOther || anew || !isPinned)
    const resumes = !isOther && differs('follow') && !(isSearch(place) && differs('before'))
    if (!isOpening) this.#read.abort()
    // The result of the last search must not pass for that of this one.
    if (reads && isSearch(place) && !resumes) this.#change({ excerpt: undefined })
    return Promise.all([
      reads && this.#readRecords(resumes),
      differs('tab', 'prefix', 'contains', 'after', 'sort', 'skip') && this.#refresh(),
    ])
  }

  /** @param {string} name */
  #open(name) {
    return new OpenTopic(this.#nodes, name, (topic, identity) => {
      const { place, rates, formats } = this.#state
      rates.note(topic.partitions, performance.now())
      const chosen = this.#identity ? formats : withKeyOf(place, chosenFormats(identity))
      this.#identity ||= identity
      this.#change({ topic, formats: chosen, failure: undefined })
    })
  }

  /**
   * Learns from records what the keys and values of their topic look like.
   * @param {StreamRecord[]} records
   */
  #learnFrom(records) {
    const { formats, someKey } = this.#state
    this.#change({
      formats: withGuesses(formats, records),
      someKey: someKey ?? records.find(({ key }) => key)?.key,
    })
  }

  /**
   * Asks for the diagnosis and the permissions, which must not wait for a slow node or its metrics.
   * @param {AbortSignal} signal
   */
  async #explain(signal) {
    const [explained, permissions] = await Promise.all([
      this.#visit.scope === 'part'
        ? undefined
        : this.#nodes.ask('explain', {}, signal).then(({ body }) => body, asFailure),
      getPermissions(this.#nodes, signal).catch(() => this.#state.permissions),
    ])
    if (!signal.aborted) this.#change({ explained, permissions })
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
      if (hasGroups || screen === 'group') await this.#awaitLeader(signal)
      const groups = hasGroups ? await listGroups(nodes, place, signal) : undefined
      const clients = (tab ?? screen) === 'clients' ? await listClients(nodes, place, signal) : undefined
      const queues = (tab ?? screen) === 'queues' ? await listQueues(nodes, place, signal) : undefined
      const queue = screen === 'queue' ? await getQueue(nodes, name, signal) : undefined
      const group = screen === 'group' ? await getGroup(nodes, name, signal) : undefined
      if (signal.aborted) return
      if (topics)
        rates.note(
          topics.topics.flatMap(topic => topic.partitions),
          performance.now(),
        )
      this.#change({ topics, groups, queues, clients, group, queue, failure: undefined })
    } catch (error) {
      if (signal.aborted) return
      if (!(error instanceof Failure)) throw error
      this.#change({ failure: error, ...(error.isFinal && UNDESCRIBED) })
    }
  }

  /**
   * Waits a moment for the events that name the leader. Only it knows where a group without an offset has begun.
   * @param {AbortSignal} signal
   */
  async #awaitLeader(signal) {
    const visit = this.#visit
    const deadline = performance.now() + LEADER_WAIT
    const isAwaited = () => visit.hasBoard && leaders(visit.cluster).length === 0
    while (isAwaited() && performance.now() < deadline && !signal.aborted) await pause(LEADER_LOOK, signal)
  }

  /** @param {boolean} resumes whether the last search goes on */
  async #readRecords(resumes) {
    if (!this.#topic) return
    const { signal } = (this.#read = new AbortController())
    const { place } = this.#state
    let isFirst = true
    this.#change({ isReading: true, readFailure: undefined })
    const topic = this.#topic
    // A search may find nothing, and the next key must still be typed as the keys are shown.
    if (isSearch(place) && !this.#state.someKey) {
      const sample = await topic.sample(signal).catch(() => [])
      if (signal.aborted) return
      this.#learnFrom(sample)
    }
    for await (const read of topic.read(place, signal, resumes)) {
      if (read instanceof Failure) {
        this.#change({ isReading: false, readFailure: read })
        continue
      }
      const box = document.querySelector('#streams .rows')
      const isAtEnd = box !== null && box.scrollHeight - box.scrollTop - box.clientHeight < 40
      const { records, search } = read
      this.#learnFrom(records)
      this.#change({
        excerpt: read,
        isReading: !!search && !search.isFinished && !search.older,
        readFailure: undefined,
      })
      if (box && (isFirst || isAtEnd)) box.scrollTop = place.from ? 0 : box.scrollHeight
      if (isFirst) revealOpen()
      isFirst = false
      // Going to the same address would search again.
      const [found] = place.latest && search?.isFinished && !place.follow && !resumes ? records : []
      if (found && String(place.record) !== `${found.partition},${found.seq}`)
        this.#actions.go({ ...place, record: [found.partition, found.seq] }, true)
    }
  }

  /** The place with the page of records that is shown, so that its address shows the same later. */
  #fixedPlace() {
    const { place, excerpt } = this.#state
    return place.from || place.before ? place : { ...place, follow: undefined, before: edges(excerpt, 'to') }
  }

  /**
   * Reads other records of the same topic or partition, or the same ones again.
   * @param {Partial<Place>} page
   */
  #turn(page) {
    const { screen, name, partition } = this.#state.place
    this.#enter(navigate({ screen, name, partition, ...page }), 'records')
  }

  /**
   * Goes to the next page of a list or a search, whose address does not tell the way back.
   * @param {Place} next
   */
  #goOn(next) {
    this.#trail.set(toAddress(next), this.#state.place)
    this.#actions.go(next)
  }

  /** @type {ViewActions} */
  #actions = {
    go: (place, replaces) => void this.#enter(navigate(place, replaces)),
    previous: () => {
      const { place, excerpt } = this.#state
      if (place.skip) this.#actions.go({ ...place, skip: Math.max(0, place.skip - LISTED) })
      else if (place.after)
        this.#actions.go(this.#trail.get(toAddress(place)) ?? { ...place, after: undefined })
      else if (excerpt?.search?.older)
        this.#goOn(fromAddress(toAddress({ ...firstPage(place), before: excerpt.search.older })))
      else if (beyond(this.#state).older) this.#turn({ before: edges(excerpt, 'from') })
    },
    next: () => {
      const { place, excerpt, topics, groups, queues, clients } = this.#state
      const rows = (topics ?? groups ?? queues ?? clients)?.more
        ? (topics?.topics ?? groups?.groups ?? queues?.queues ?? clients?.clients)
        : []
      const after = rows?.at(-1)?.name
      if (rows?.length && (place.sort || clients))
        this.#actions.go({ ...place, skip: (place.skip ?? 0) + rows.length })
      else if (after && after !== place.after) this.#goOn({ ...place, after })
      else if (isSearch(place) && place.before) this.#actions.go(this.#state.newerPage ?? firstPage(place))
      else if (beyond(this.#state).newer) this.#turn({ from: edges(excerpt, 'to') })
    },
    select: record => {
      const { record: old } = this.#state.place
      this.#actions.go({ ...this.#fixedPlace(), record }, old !== undefined)
      focus(record ? '.detail' : `button[value="${old?.join('.')}"]`)
      revealOpen()
    },
    focusSearch: () => focus('[type=search]'),
    type: typed => {
      this.#change({ typed })
      if (typed === '' && isSearch(this.#state.place)) this.#actions.find('')
    },
    setMode: mode => {
      this.#change({ mode })
      if (this.#state.typed) this.#actions.find(this.#state.typed)
    },
    find: text => {
      const { place, mode, formats, someKey } = this.#state
      const as = keyType(formats.key, someKey)
      const query = mode === 'text' ? { find: text } : { key: text, as, latest: mode === 'latest' }
      this.#turn({ ...(text && query), follow: place.follow })
    },
    stop: () => {
      this.#read.abort()
      this.#change({ isReading: false })
    },
    searchOn: () => {
      this.#read.abort()
      this.#readRecords(true)
    },
    searchAgain: () => this.#turn(queryOf(this.#state.place)),
    jump: text => this.#jump(text),
    toggleFollow: () => {
      const { place } = this.#state
      if (place.follow) this.#actions.go(this.#fixedPlace())
      else this.#turn({ ...queryOf(place), follow: true })
    },
    reload: () => {
      const place = { screen: this.#state.place.screen, name: this.#state.place.name }
      history.replaceState(null, '', toAddress(place))
      this.#enter(place, 'all')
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
    setFormat: (part, format) => {
      chooseFormat(this.#identity, part, format)
      this.#change({ formats: { ...this.#state.formats, [part]: format } })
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
    const { signal } = this.#described
    const seek = async (/** @type {number} */ time) => {
      this.#change({ remark: 'Looking for that time …' })
      return this.#topic?.seek(this.#state.place.partition, time, signal)
    }
    try {
      const { page, remark } = await destination(text, this.#state, seek)
      if (page) this.#turn(page)
      this.#change({ remark })
    } catch (error) {
      if (!signal.aborted) this.#change({ remark: /** @type {Error} */ (error).message })
    }
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const isTyping = event.target instanceof Element && event.target.matches('input, select')
    if (event.ctrlKey || event.metaKey || event.altKey || isTyping || hasDialog()) return
    const action = shortcuts(this.#state, this.#actions)[event.key]
    if (!action) return
    event.preventDefault()
    action()
  }
}

/**
 * @param {Excerpt | undefined} excerpt
 * @param {'from' | 'to'} side
 */
const edges = (excerpt, side) => excerpt?.ranges.map(range => range[side])

/**
 * Gives the page the address of a place, and returns the place as that address has it.
 * @param {Place} place
 */
function navigate(place, replaces = false) {
  const address = toAddress(place)
  history[replaces || address === location.hash ? 'replaceState' : 'pushState'](null, '', address)
  return fromAddress(address)
}

/**
 * @param {Place} search
 * @returns {Place}
 */
const firstPage = search => ({ ...search, before: undefined, record: undefined, follow: undefined })

/**
 * Shows keys as the key of a search is written, so that the next one is typed in the same way.
 * @param {Place} place
 * @param {Formats} formats
 * @returns {Formats}
 */
const withKeyOf = ({ key, as }, formats) =>
  key ? { ...formats, key: formatOfKey(as, formats.key) } : formats

/** @param {unknown} error */
const asFailure = error => (error instanceof Failure ? error : undefined)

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
