/**
 * One page of a search: the newest matches of a topic, or those before a place in each partition.
 *
 * The nodes search in bounded steps, one partition after another. That is the fastest way as long as all matches
 * fit on the page. Once they do not, each partition is searched on its own, until it has nothing newer to add.
 */
import { keyParams } from './decode.js'
import { sum } from './format.js'
import { isLetterOf } from './letters.js'
import { SHOWN_CHARACTERS, weight } from './reader.js'
/** @import { Step } from './api.js' */
/** @import { Bounds, Excerpt, TopicRecord } from './merge.js' */
/** @import { Params } from './nodes.js' */
/** @import { Place } from './place.js' */

/**
 * `searched` of `total` records are done, and `heldBack` lie behind open transactions. The search `isFinished` if
 * no older match exists. If one may, and the page is complete, the next page is the one `before` `older`.
 * The result holds for the records before `ends`, by partition, which were all there was at `time`.
 * @typedef {{
 *   searched: number, total: number, heldBack: number, isFinished: boolean, older?: number[],
 *   ends: Map<number, number>, time: number,
 * }} Progress
 */
/** @typedef {(params: Params) => Promise<Step>} Ask */

/**
 * The steps through one partition, or through all. No record that is left has a time after `newest`.
 * @typedef {{
 *   partition?: number, before?: number, newest: number, cursor?: string,
 *   searched: number, total: number, heldBack: number, isFinished: boolean,
 * }} Scan
 */

/** The most matches of a page. */
export const FOUND_MAX = 200

/** The fewest matches that a step asks for. */
const STEP_MIN = 10

export class Search {
  /** The record that the address opens. It may be on another page. @type {TopicRecord | undefined} */
  named
  #place
  #bounds
  /** @type {Params} */
  #params
  /** @type {Scan[]} */
  #scans
  /** @type {TopicRecord[]} */
  #records = []
  /** By partition: the newest match for which the page has no room. @type {Map<number, number>} */
  #leftOut = new Map()
  /** By partition: from where on records are new. @type {Map<number, number>} */
  #ends
  #time = Date.now()

  /**
   * @param {Place} place
   * @param {Bounds[]} bounds the partitions before the first step
   */
  constructor(place, bounds) {
    const { find, letters, key, latest, partition, before } = place
    this.#place = place
    this.#bounds = bounds
    this.#params = key ? { ...keyParams(place), latest } : { text: find ?? letters }
    this.#ends = new Map(bounds.map(({ partition, end }) => [partition, end]))
    const all = { partition, newest: Infinity, searched: 0, total: 0, heldBack: 0, isFinished: false }
    this.#scans = before ? this.#partitionScans() : [all]
  }

  /** @returns {Scan[]} */
  #partitionScans() {
    return this.#bounds.map(({ partition, first, end, greatest = Infinity }, i) => {
      const before = this.#place.before?.[i]
      const total = Math.max(0, Math.min(end, before ?? end) - first)
      return { partition, before, newest: greatest, searched: 0, total, heldBack: 0, isFinished: total === 0 }
    })
  }

  /** The scan that makes the next step: the one that may have the newest match for this page. */
  get #due() {
    const isComplete = !this.#place.latest && (this.#leftOut.size > 0 || isFull(this.#records))
    const oldest = isComplete ? this.#records[0].time_ms : -Infinity
    const open = this.#scans.filter(
      ({ partition, isFinished, newest }) =>
        !isFinished && newest > oldest && !this.#leftOut.has(partition ?? this.#bounds[0].partition),
    )
    return open.sort((a, b) => Number(b.newest > a.newest) - Number(b.newest < a.newest))[0]
  }

  /** Whether a further step is due. */
  get goesOn() {
    return this.#due !== undefined
  }

  /** @returns {Excerpt} */
  get excerpt() {
    const scans = this.#scans
    const isFinished = scans.every(scan => scan.isFinished) && this.#leftOut.size === 0
    const search = {
      searched: sum(scans, scan => scan.searched),
      total: sum(scans, scan => scan.total),
      heldBack: sum(scans, scan => scan.heldBack),
      isFinished,
      older: isFinished || this.goesOn ? undefined : this.#older(),
      ends: this.#ends,
      time: this.#time,
    }
    // Until the end, another partition may have a later value.
    const records = this.#place.latest && !isFinished ? [] : this.#records
    return { ranges: [], records, named: this.named, search }
  }

  /** Returns for each partition where the next page ends. */
  #older() {
    return this.#bounds.map(({ partition, end }, i) => {
      const leftOut = this.#leftOut.get(partition)
      if (leftOut) return leftOut + 1
      const scan = this.#scans[i] ?? this.#scans[0]
      if (scan.isFinished) return 1
      return this.#records.find(record => record.partition === partition)?.seq ?? scan.before ?? end
    })
  }

  /** @param {Ask} ask */
  async step(ask) {
    const scan = this.#due
    const { partition, before, cursor } = scan
    const limit = Math.max(STEP_MIN, Math.ceil(FOUND_MAX / this.#scans.length))
    const step = await ask({ ...this.#params, partition, before, cursor, limit })
    const { searched, total, held_back: heldBack, finished: isFinished } = step
    Object.assign(scan, { cursor: step.cursor, searched, total, heldBack, isFinished })
    const matches = this.#matchesOf(step)
    if (this.#place.latest) {
      this.#records = [...this.#records, ...matches].slice(-1)
      return
    }
    this.#keepNewest(byTime([...this.#records, ...matches]))
    const isOfOne = this.#scans.length === this.#bounds.length
    const isOverfull = this.#leftOut.size > 0 || (!isFinished && isFull(this.#records))
    if (isOfOne) scan.newest = matches.at(-1)?.time_ms ?? scan.newest
    else if (isOverfull) this.#splitScan()
  }

  #splitScan() {
    this.#scans = this.#partitionScans()
    this.#records = []
    this.#leftOut.clear()
  }

  /**
   * Adds the matches among the records that have arrived, and drops the oldest.
   * @param {Ask} ask
   * @param {Bounds[]} bounds
   */
  async follow(ask, bounds) {
    const time = Date.now()
    for (const { partition, first, end } of bounds) {
      const from = Math.max(first, this.#ends.get(partition) ?? first)
      if (from >= end) continue
      /** @type {TopicRecord[]} */
      const added = []
      for (let cursor, isFinished = false; !isFinished && !isFull(added);) {
        const step = await ask({ ...this.#params, partition, from, before: end, cursor, limit: FOUND_MAX })
        added.push(...this.#matchesOf(step))
        cursor = step.cursor
        isFinished = step.finished
      }
      this.#ends.set(partition, end)
      // The search itself may have met those that arrived while it ran.
      const isNew = (/** @type {TopicRecord} */ { seq }) =>
        !this.#records.some(old => old.partition === partition && old.seq === seq)
      const all = [...this.#records, ...byTime(added.filter(isNew))]
      if (this.#place.latest) this.#records = all.slice(-1)
      else this.#keepNewest(all)
    }
    this.#time = time
  }

  /** @param {Step} step */
  #matchesOf({ matches }) {
    const { letters } = this.#place
    const records = matches.map(({ partition, record }) => ({ partition, ...record }))
    return letters ? records.filter(record => isLetterOf(record, letters)) : records
  }

  /** @param {TopicRecord[]} records the oldest first */
  #keepNewest(records) {
    let start = records.length
    for (let size = 0; start > 0 && records.length - start < FOUND_MAX && size < SHOWN_CHARACTERS;)
      size += weight(records[--start])
    for (const { partition, seq } of records.slice(0, start))
      this.#leftOut.set(partition, Math.max(seq, this.#leftOut.get(partition) ?? 0))
    this.#records = records.slice(start)
  }
}

/** @param {TopicRecord[]} records */
const isFull = records => records.length >= FOUND_MAX || sum(records, weight) >= SHOWN_CHARACTERS

/**
 * Sorts by time, but each partition keeps its order, whatever times the producers gave.
 * @param {TopicRecord[]} records
 */
function byTime(records) {
  let time = 0
  return records
    .toSorted((a, b) => a.partition - b.partition || a.seq - b.seq)
    .map((record, i, all) => {
      time = Math.max(record.time_ms, all[i - 1]?.partition === record.partition ? time : -Infinity)
      return { record, time }
    })
    .sort((a, b) => a.time - b.time)
    .map(({ record }) => record)
}
