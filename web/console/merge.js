/**
 * Pages of records over several partitions, merged by time.
 *
 * Each partition keeps its own order and its own range, so that paging shows each record once, whatever times
 * the producers gave.
 */
import { Reader, SHOWN_MAX, empty, isFull } from './reader.js'
/** @import { Page, StreamRecord } from './api.js' */
/** @import { Params } from './nodes.js' */
/** @import { Stretch } from './reader.js' */
/** @import { Progress } from './search.js' */

/**
 * A partition has the numbers from `first` up to, but without, `end`, and no record with a time after `greatest`.
 * @typedef {{partition: number, first: number, end: number, greatest?: number}} Bounds
 */
/** @typedef {StreamRecord & {partition: number}} TopicRecord */
/**
 * A range `isOvertaken` if a trim took the records before it while they were followed.
 * @typedef {{partition: number, from: number, to: number, isOvertaken?: boolean}} Range
 */
/**
 * `records` are all within the `ranges`. Those of a `search` have no ranges, and its address may have `named` another.
 * @typedef {{ranges: Range[], records: TopicRecord[], search?: Progress, named?: TopicRecord}} Excerpt
 */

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
    const readers = this.#readers(bounds)
    const stretches = bounds.map(({ end }, i) =>
      starts[i] < end ? readers[i].forwards(starts[i]) : empty(starts[i]),
    )
    return merged(bounds, await Promise.all(stretches), 1)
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
    return this.#latest(bounds.map((one, i) => ({ ...one, end: ends[i] })))
  }

  /**
   * Returns the excerpt with the new records at its end, and without the oldest. It does not wait for any: that
   * would hold a connection. It skips what would be pushed out at once.
   * @param {Bounds[]} bounds
   * @param {Excerpt} old
   * @returns {Promise<Excerpt & {isBehind: boolean}>}
   */
  async extended(bounds, old) {
    const added = await this.#latest(
      bounds.map((one, i) => {
        const first = Math.max(one.first, old.ranges[i]?.to ?? 0)
        return { ...one, first, end: Math.max(first, one.end) }
      }),
    )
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
   * Returns the latest records within the bounds. It does not read partitions that are older than the whole page.
   * @param {Bounds[]} bounds
   */
  async #latest(bounds) {
    const readers = this.#readers(bounds)
    const stretches = bounds.map(({ end }) => empty(end))
    const greatest = (/** @type {number} */ i) => bounds[i].greatest ?? Number.MAX_VALUE
    const unread = [...bounds.keys()].filter(i => bounds[i].first < bounds[i].end)
    unread.sort((a, b) => greatest(b) - greatest(a) || b - a)
    for (;;) {
      const page = merged(bounds, stretches, -1)
      const isCut = stretches.some((one, i) => one.isCut && one.from === page.ranges[i].from)
      const times = page.records.map(one => one.time_ms)
      const since = isCut || isFull(page.records) ? Math.min(...times) : -Infinity
      const next = unread.splice(0, SHOWN_MAX).filter(i => greatest(i) > since)
      if (next.length === 0) return page
      await Promise.all(
        next.map(async i => (stretches[i] = await readers[i].backwards(bounds[i].first, bounds[i].end))),
      )
    }
  }

  /**
   * Returns a reader for each partition. They share the memory of a page.
   * @param {Bounds[]} bounds
   */
  #readers(bounds) {
    return bounds.map(
      ({ partition }) => new Reader(params => this.#read(partition, params), 1 / bounds.length),
    )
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
  const parts = stretches.map((one, i) => ({
    ...one,
    records: [...one.records],
    partition: bounds[i].partition,
  }))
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
