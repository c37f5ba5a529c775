/** A search of a topic. The nodes search, in bounded steps; this keeps the cursor and a page of matches. */
import { keyBytes } from './decode.js'
import { sum } from './format.js'
import { Failure } from './nodes.js'
import { SHOWN_CHARACTERS, weight } from './reader.js'
/** @import { Step } from './api.js' */
/** @import { Bounds, Excerpt, TopicRecord } from './merge.js' */
/** @import { Params } from './nodes.js' */
/** @import { Place } from './place.js' */

/**
 * `searched` of `total` records are done, and `heldBack` lie behind open transactions.
 * `earlier` matches were on the pages before this one.
 * @typedef {{searched: number, total: number, heldBack: number, earlier: number, isFinished: boolean, isFull: boolean}} Progress
 */
/** @typedef {(params: Params) => Promise<Step>} Ask */

/** The most matches of a page. The search pauses there. */
export const FOUND_MAX = 200

export class Search {
  /** The record that the address opens. It may be on a later page. @type {TopicRecord | undefined} */
  named
  /** @type {Params} */
  #params
  /** @type {string | undefined} */
  #cursor
  /** @type {TopicRecord[]} */
  #records = []
  #progress = { searched: 0, total: 0, heldBack: 0, earlier: 0, isFinished: false }
  /** By partition: from where on records are new. @type {Map<number, number>} */
  #ends

  /**
   * @param {Place} place
   * @param {Bounds[]} bounds the partitions before the first step
   */
  constructor(place, bounds) {
    const { find, key, as, latest, partition } = place
    const bytes = keyBytes(place)
    if (!bytes)
      throw new Failure(
        `The key “${key}” is not ${as === 'hex' ? as : `an ${as}`}. Enter it as the keys are shown.`,
        400,
        'INVALID',
      )
    const what = key ? { key_base64: btoa(String.fromCharCode(...bytes)), latest } : { text: find }
    this.#params = { ...what, partition }
    this.#ends = new Map(bounds.map(({ partition, end }) => [partition, end]))
  }

  /** Whether a further step is due. */
  get goesOn() {
    return !this.#progress.isFinished && !isFull(this.#records)
  }

  /** @returns {Excerpt} */
  get excerpt() {
    const { isFinished } = this.#progress
    // Until the end, another partition may have a later value.
    const records = this.#params.latest && !isFinished ? [] : this.#records
    return {
      ranges: [],
      records,
      named: this.named,
      search: { ...this.#progress, isFull: !isFinished && !this.goesOn },
    }
  }

  /** @param {Ask} ask */
  async step(ask) {
    const step = await ask({ ...this.#params, cursor: this.#cursor, limit: FOUND_MAX - this.#records.length })
    const { searched, total, held_back: heldBack, finished: isFinished } = step
    this.#cursor = step.cursor
    Object.assign(this.#progress, { searched, total, heldBack, isFinished })
    const all = [...this.#records, ...recordsOf(step)]
    this.#records = this.#params.latest ? all.slice(-1) : byTime(all)
  }

  /** Makes room for the next page, if this one is full. */
  turn() {
    if (this.#progress.isFinished || this.goesOn) return
    this.#progress.earlier += this.#records.length
    this.#records = []
  }

  /**
   * Adds the matches among the records that have arrived, and drops the oldest.
   * @param {Ask} ask
   * @param {Bounds[]} bounds
   */
  async follow(ask, bounds) {
    for (const { partition, first, end } of bounds) {
      const from = Math.max(first, this.#ends.get(partition) ?? first)
      if (from >= end) continue
      /** @type {TopicRecord[]} */
      const added = []
      for (let cursor, isFinished = false; !isFinished && !isFull(added);) {
        const step = await ask({ ...this.#params, partition, from, before: end, cursor, limit: FOUND_MAX })
        added.push(...recordsOf(step))
        cursor = step.cursor
        isFinished = step.finished
      }
      this.#ends.set(partition, end)
      // The search itself may have met those that arrived while it ran.
      const isNew = (/** @type {TopicRecord} */ { seq }) =>
        !this.#records.some(old => old.partition === partition && old.seq === seq)
      const all = [...this.#records, ...byTime(added.filter(isNew))]
      while (all.length > (this.#params.latest ? 1 : 0) && (this.#params.latest || isFull(all.slice(1))))
        all.shift()
      this.#records = all
    }
  }
}

/** @param {Step} step */
const recordsOf = ({ matches }) => matches.map(({ partition, record }) => ({ partition, ...record }))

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
