/**
 * A play that grows: what live nodes report is shown when it arrives, but never before its cause.
 *
 * The stage has the time of the cluster here. An effect on another node comes a flight behind its
 * cause, and the next pause makes up for the delay.
 */
import { Clock, lastUpTo } from '../playback/clock.js'
import { newCluster, reduce, slots, widened } from '../shared/cluster.js'
import { Air, changesReceiver } from '../playback/messages.js'
import { isBusy, newPlay, put } from '../playback/play.js'
import { pageTime } from './watch.js'
/** @import { Cluster } from '../shared/cluster.js' */
/** @import { Play } from '../playback/play.js' */
/** @import { Item, MessageItem, StateItem } from '../shared/trace.js' */

/** How much of the past is kept: so many seconds, and so many items. */
export const LIVE_MEMORY = 600
const MOST_ITEMS = 50_000

/** How long a message flies, in seconds, and how late an effect may be before flights are left out. */
const FLIGHT = 0.34
const MOST_DELAY = 2

/** The least time between two messages on a link, in seconds. */
const BETWEEN_FLIGHTS = 0.08

/** How long after it happened an item waits for older ones of other nodes, in seconds. */
const SETTLE = 0.06

/** Items that nothing else leads to: they wait for no others. */
const FIRST = new Set(['step', 'link'])

/** Past items that are older than the last one by more than this find their place again, in seconds. */
const LATE = 0.1

/** An item, and when it is shown. @typedef {{moment: number, item: Item}} Cue */

/** Shows live items. Its times are in microseconds, and its moments in seconds, since `began`. */
export class Live {
  /** @type {Play} */
  play
  #began
  /** What was before the first item that is kept. @type {Cluster} */
  #base
  /** All items, in the order of their times. @type {Item[]} */
  #items = []
  /** What came since the last look. @type {Item[]} */
  #arrived = []
  /** When a node has begun to answer: what is older is the past. */
  #greeted = 0
  /** What is not shown yet, in the order of moments. @type {Cue[]} */
  #cues = []
  #air = new Air()
  /** The newest that is known of all nodes, though not shown yet. @type {Cluster} */
  #known
  /** By node: when its last items were and are shown. @type {[number, number][][]} */
  #shown = []
  /** Where much is written, nobody can follow single messages, and nothing waits for them. */
  #isBusy = false
  /** By node: when the last message that matters lands there. @type {number[]} */
  #lands = []
  /** By node: when its last entries as a follower are shown. @type {number[]} */
  #logs = []
  /** When the last event is shown. */
  #told = 0

  /**
   * @param {number} nodes
   * @param {number} began in microseconds since 1970
   */
  constructor(nodes, began) {
    this.#began = began
    this.#base = this.#known = newCluster(nodes)
    this.play = this.#emptyPlay(0)
  }

  /** @param {number} moment */
  #emptyPlay(moment) {
    const clock = new Clock()
    clock.add(1e15, 1e9)
    this.#air = new Air()
    const play = { ...newPlay(this.#base.members.length, clock, this.#air), began: this.#began }
    put(play, { kind: 'step', at: moment * 1e6, text: '', ok: true }, moment, this.#base)
    return play
  }

  /** What is remembered: the items in the order of their times, and the cluster before them. */
  get past() {
    return { start: this.#base, items: this.#items.toSorted(byTime) }
  }

  /** Says that another node answers, and first tells what was before. */
  greet() {
    this.#greeted = this.#now()
  }

  /** Returns the moment at which what happens now is shown. */
  #now() {
    return (pageTime() - this.#began) / 1e6
  }

  /** @param {Item} item with its times in microseconds since 1970 */
  add(item) {
    const at = item.at - this.#began
    this.#arrived.push(
      item.kind === 'state' && item.deadline
        ? { ...item, at, deadline: item.deadline - this.#began }
        : { ...item, at },
    )
    if (this.#arrived.length > MOST_ITEMS / 10) this.advance()
  }

  /** Shows everything up to now. */
  advance(now = this.#now()) {
    const isReady = (/** @type {Item} */ { kind, at }) =>
      this.#items.length === 0 || at / 1e6 <= now - (FIRST.has(kind) ? 0 : SETTLE)
    const ready = this.#arrived.filter(isReady)
    if (ready.length > 0) {
      this.#arrived = this.#arrived.filter(item => !isReady(item))
      this.#settle(ready.sort(byTime))
    }
    this.#show(now)
    this.play.end = now
    this.#forget(now)
  }

  /**
   * Finds the moments of what has arrived. If it is from before, or names a new node, everything finds
   * its place anew.
   * @param {Item[]} items
   */
  #settle(items) {
    const [{ at }] = items
    const last = this.#items.at(-1)?.at ?? Infinity
    const nodes = Math.max(...items.map(highestNode))
    const isWider = nodes > this.play.nodes
    if (isWider) this.#base = widened(this.#base, nodes)
    if (isWider || (at < last - LATE * 1e6 && at < this.#greeted * 1e6))
      return this.#again(this.#items.concat(items).sort(byTime))
    this.#isBusy = isBusy(this.play, this.play.end)
    for (const item of items) this.#schedule(item, this.play.end)
    this.#items.push(...items)
    this.#cues.sort((a, b) => a.moment - b.moment)
  }

  /** @param {Item[]} items */
  #again(items) {
    this.#known = this.#base
    this.#shown = []
    this.#lands = []
    this.#logs = []
    this.#told = 0
    this.#cues = []
    this.#items = items
    this.play = this.#emptyPlay(items[0].at / 1e6)
    for (const item of items) this.#schedule(item, 0)
    this.#cues.sort((a, b) => a.moment - b.moment)
  }

  /**
   * Decides when an item is shown.
   * @param {Item} item
   * @param {number} earliest
   */
  #schedule(item, earliest) {
    const moment = Math.max(item.at / 1e6, earliest)
    if (item.kind === 'message') return this.#fly(item, moment)
    // Only a copy of the script needs it.
    if (item.kind === 'done') return
    this.#known = reduce(this.#known, item)
    if (!('node' in item) || item.node === undefined) {
      this.#cues.push({ moment: item.kind === 'step' ? moment : Math.max(moment, this.#lastShown()), item })
      return
    }
    const { node } = item
    if (item.kind === 'state' && item.role === 'leader' && item.log) {
      // A leader has an entry before it sends it. What it knows of the others comes with their answers.
      const { kind, at, from, log, ...rest } = item
      const entries = /** @type {StateItem} */ ({ kind, at, node, from, log })
      this.#cues.push({ moment: Math.max(moment, this.#logs[node] ?? 0), item: entries })
      item = { kind, at, ...rest }
    }
    const shown = (this.#shown[node] ??= [])
    const lands = this.#lands[node] ?? 0
    // The story tells the events of all nodes in one order, so none overtakes an earlier one.
    const isTold = item.kind === 'event' && item.told
    const told = isTold ? this.#told : 0
    const due = Math.max(moment, lands > moment + MOST_DELAY ? 0 : lands, shown.at(-1)?.[1] ?? 0, told)
    if (isTold) this.#told = due
    shown.push([item.at, due])
    if (shown.length > 64) shown.splice(0, 32)
    this.#cues.push({ moment: due, item })
    if (item.kind === 'state' && item.log) this.#logs[node] = due
  }

  /** Returns when everything that was heard of nodes is shown: an answer comes after its reasons. */
  #lastShown() {
    return Math.max(0, ...this.#shown.flatMap(shown => shown.at(-1)?.[1] ?? 0))
  }

  /**
   * Lets a message fly from the moment at which its cause is shown.
   * @param {MessageItem} message
   * @param {number} moment
   */
  #fly(message, moment) {
    const cause = this.#shown[message.from]?.findLast(([at]) => at <= message.at)
    const leaves = Math.max(moment, cause?.[1] ?? 0)
    if (leaves > moment + MOST_DELAY) return
    const matters = changesReceiver(message, this.#known)
    const lands = leaves + FLIGHT
    this.#air.add({ message, leaves, lands, ends: lands, waits: 0, matters }, BETWEEN_FLIGHTS)
    if (matters && !this.#isBusy) this.#lands[message.to] = Math.max(this.#lands[message.to] ?? 0, lands)
  }

  /** @param {number} now */
  #show(now) {
    let count = 0
    for (; this.#cues[count]?.moment <= now; count++) {
      const { item, moment } = this.#cues[count]
      const cluster = /** @type {Cluster} */ (this.play.states.at(-1))
      put(this.play, item, moment, reduce(cluster, item))
    }
    this.#cues.splice(0, count)
  }

  /**
   * Forgets what is too old, or too much. It waits until a tenth can go.
   * @param {number} now
   */
  #forget(now) {
    const excess = this.#items.length - MOST_ITEMS
    const oldest = this.#items[0]?.at / 1e6
    if (excess < MOST_ITEMS / 10 && !(oldest < now - 1.1 * LIVE_MEMORY)) return
    const from = Math.max(now - LIVE_MEMORY, excess > 0 ? this.#items[excess].at / 1e6 : 0)
    this.#items = this.#items.filter(item => item.at / 1e6 >= from)
    this.#base = this.play.states[lastUpTo(this.play.moments, from)]
    forget(this.play, from)
  }
}

/**
 * Returns the highest number of a node that an item names.
 * @param {Item} item
 */
function highestNode(item) {
  if (item.kind === 'message') return Math.max(item.from, item.to)
  if (item.kind === 'state' && item.table) return Math.max(item.node, ...slots(item.table))
  return 'node' in item ? (item.node ?? 0) : 0
}

/**
 * Messages come before what they cause, and states after the events that they sum up.
 * @param {Item} a
 * @param {Item} b
 */
const byTime = (a, b) => a.at - b.at || rank(a) - rank(b)

/** @param {Item} item */
const rank = ({ kind }) => (kind === 'message' ? 0 : kind === 'state' ? 2 : 1)

/**
 * Forgets what a play shows before a moment.
 * @param {Play} play
 * @param {number} from
 */
function forget(play, from) {
  const first = lastUpTo(play.moments, from)
  play.moments.splice(0, first)
  play.states.splice(0, first)
  play.steps.splice(
    0,
    play.steps.findLastIndex(step => step.moment <= from),
  )
  const [step] = play.steps
  step.effects = step.effects.filter(effect => effect.moment >= from)
  play.cuts.splice(
    0,
    play.cuts.findLastIndex(cut => cut.moment <= from),
  )
  for (const lists of [play.remarks, play.syncs])
    for (const list of lists)
      list.splice(
        0,
        list.findLastIndex(({ moment }) => moment <= from),
      )
  for (const list of play.spans)
    list.splice(
      0,
      list.findLastIndex(span => span.from <= from),
    )
  play.gaps = play.gaps.map(list => list.filter(moment => moment >= from))
  play.flights.forEach((_, second) => second < from - 1 && delete play.flights[second])
}
