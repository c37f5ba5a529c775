/** @import { Entry } from './trace.js' */

/** Of a log that grows for days, so many entries are kept at most, and half of them when there are more. */
const MOST_ENTRIES = 50_000

/**
 * A node's log at one moment. It never changes: `replaced` returns another log.
 *
 * Logs of different moments share one array, and each sees only its entries up to `length`.
 * So 10,000 appended entries need the memory of 10,000 entries, and not of 10,000 logs.
 */
export class Log {
  /** @type {Entry[]} */
  #entries
  /** The index of the first entry that is known; indexes start at 1. */
  first
  /** The index of the last entry. */
  length

  /** @param {Entry[]} entries */
  constructor(entries = [], first = 1, length = first - 1 + entries.length) {
    this.#entries = entries
    this.first = first
    this.length = length
  }

  /**
   * Returns the entry at this index, if it is known.
   * @param {number} index
   * @returns {Entry | undefined}
   */
  at(index) {
    return index <= this.length ? this.#entries[index - this.first] : undefined
  }

  /**
   * Returns a log without the entries before an index.
   * @param {number} first
   */
  trimmed(first) {
    if (first <= this.first) return this
    return new Log(this.#entries.slice(first - this.first, this.length + 1 - this.first), first)
  }

  /**
   * Returns a log with other entries from an index on. What lies before a gap is forgotten.
   * @param {number} from
   * @param {Entry[]} entries
   */
  replaced(from, entries) {
    if (from > this.length + 1 || from < this.first) return new Log(entries, from)
    const last = this.first - 1 + this.#entries.length
    const appends = from === this.length + 1 && this.length === last
    const isLong = this.#entries.length > MOST_ENTRIES
    const first = isLong ? Math.max(this.first, from - MOST_ENTRIES / 2) : this.first
    const all =
      appends && !isLong ? this.#entries : this.#entries.slice(first - this.first, from - this.first)
    for (const entry of entries) all.push(entry)
    return new Log(all, first)
  }
}
