/**
 * Pages of records over several partitions, merged by time.
 *
 * Each partition keeps its own order and its own range, so that paging shows each record once, whatever times
 * the producers gave.
 */
import { Reader, empty, isFull } from './reader.js'
/** @import { Page, StreamRecord } from './api.js' */
/** @import { Params } from './nodes.js' */
/** @import { Stretch } from './reader.js' */
/** @import { Progress } from './search.js' */

/** A partition has the numbers from `first` up to, but without, `end`. */
/** @typedef {{partition: number, first: number, end: number}} Bounds */
/** @typedef {StreamRecord & {partition: number}} TopicRecord */
/**
 * A range `isOvertaken` if a trim took the records before it while they were followed.
 * @typedef {{partition: number, from: number, to: number, isOvertaken?: boolean}} Range
 */
/**
 * `records` are all within the `ranges`. Those of a `search` have no ranges, and its address may have `named` another.
 * @typedef {{ranges: Range[], records: TopicRecord[], search?: Progress, named?: TopicRecord}} Excerpt
 */

/** How many requests run at once. All tabs of a browser share six connections to a host. */
const AT_ONCE = 3

export class TopicReader {
  #read

  /** @param {(partition: number, params: Params) => Promise<Page>} read asks for a page of a partition */
  constructor(read) {
    this.#read = read
  }

  /**
   * Returns the records from a number in each partition on. If there are none, it returns the latest.
   * @param {Bounds[]} bounds
   * @param {number[]} from a partition that is newer than this list begins at its first record
   * @returns {Promise<Excerpt>}
   */
  async forwards(bounds, from) {
    const starts = within(bounds, from)
    if (bounds.every(({ end }, i) => starts[i] >= end)) return this.backwards(bounds)
    const stretches = await this.#each(bounds, (reader, { end }, i) =>
      starts[i] < end ? reader.forwards(starts[i]) : empty(starts[i]),
    )
    return merged(bounds, stretches, 1)
  }

  /**
   * Returns the records before a number in each partition, or the latest. If there are none, it returns the first.
   * @param {Bounds[]} bounds
   * @returns {Promise<Excerpt>}
   */
  async backwards(bounds, before = bounds.map(({ end }) => end)) {
    const ends = within(bounds, before)
    if (bounds.every(({ first }, i) => ends[i] <= first) && bounds.some(({ first, end }) => first < end))
      return this.forwards(bounds, [])
    return merged(
      bounds,
      await this.#each(bounds, (reader, { first }, i) => reader.backwards(first, ends[i])),
      -1,
    )
  }

  /**
   * Returns the excerpt with the new records at its end, and without the oldest. It does not wait for any: that
   * would hold a connection. It skips what would be pushed out at once.
   * @param {Bounds[]} bounds
   * @param {Excerpt} old
   * @returns {Promise<Excerpt & {isBehind: boolean}>}
   */
  async extended(bounds, old) {
    const stretches = await this.#each(bounds, (reader, { first, end }, i) => {
      const from = Math.max(first, old.ranges[i]?.to ?? first)
      return from >= end ? empty(from) : reader.backwards(from, end)
    })
    const added = merged(bounds, stretches, -1)
    const ranges = added.ranges.map((range, i) => {
      const { from, to, isOvertaken } = old.ranges[i] ?? { from: range.from, to: range.from }
      return to === range.from
        ? { ...range, from, isOvertaken }
        : { ...range, isOvertaken: to < bounds[i].first }
    })
    const rangeOf = (/** @type {TopicRecord} */ record) => ranges[record.partition - ranges[0].partition]
    const all = [...old.records, ...added.records].filter(record => record.seq >= rangeOf(record).from)
    /** @type {TopicRecord[]} */
    const records = []
    while (all.length > 0 && !isFull(records)) records.unshift(...all.splice(-1))
    for (const record of all) Object.assign(rangeOf(record), { from: record.seq + 1, isOvertaken: false })
    return { ranges, records, isBehind: ranges.some(({ to }, i) => to < bounds[i].end) }
  }

  /**
   * Reads all partitions.
   * @param {Bounds[]} bounds
   * @param {(reader: Reader, bounds: Bounds, i: number) => Stretch | Promise<Stretch>} job
   */
  #each(bounds, job) {
    const read = queued(this.#read)
    const reader = (/** @type {Bounds} */ { partition }) =>
      new Reader(params => read(partition, params), 1 / bounds.length)
    return Promise.all(bounds.map((one, i) => job(reader(one), one, i)))
  }
}

/**
 * @param {Bounds[]} bounds
 * @param {number[]} seqs
 */
const within = (bounds, seqs) =>
  bounds.map(({ first, end }, i) => Math.max(first, Math.min(seqs[i] ?? first, end)))

/**
 * Takes a page of the earliest records (1) or of the latest (-1), and leaves the others outside the ranges.
 * @param {Bounds[]} bounds
 * @param {Stretch[]} stretches
 * @param {1 | -1} direction
 * @returns {Excerpt}
 */
function merged(bounds, stretches, direction) {
  const parts = stretches.map((stretch, i) => ({ ...stretch, partition: bounds[i].partition }))
  const ordered = direction > 0 ? parts : parts.toReversed()
  const head = (/** @type {Stretch} */ { records }) => records[direction > 0 ? 0 : records.length - 1]
  /** @type {TopicRecord[]} */
  const records = []
  // What follows a stretch that was cut may come before the records of the others.
  while (!isFull(records) && !parts.some(part => part.isCut && !head(part))) {
    const [next] = ordered.filter(head).sort((a, b) => direction * (head(a).time_ms - head(b).time_ms))
    if (!next) break
    records.push({ partition: next.partition, ...head(next) })
    next.records.splice(direction > 0 ? 0 : -1, 1)
  }
  const ranges = parts.map(part => {
    const { partition, from, to } = part
    const left = head(part)?.seq
    return direction > 0
      ? { partition, from, to: left ?? to }
      : { partition, from: left ? left + 1 : from, to }
  })
  return { ranges, records: direction > 0 ? records : records.reverse() }
}

/**
 * Lets calls take turns.
 * @param {(partition: number, params: Params) => Promise<Page>} read
 * @returns {typeof read}
 */
function queued(read) {
  /** @type {Promise<unknown>[]} */
  const lanes = []
  let calls = 0
  return (partition, params) => {
    const lane = calls++ % AT_ONCE
    const answer = Promise.resolve(lanes[lane]).then(() => read(partition, params))
    lanes[lane] = answer.catch(() => {})
    return answer
  }
}
