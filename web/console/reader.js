/** Records of one partition, forwards and backwards. Nodes read only forwards. */
import { sum } from './format.js'
import { Failure } from './nodes.js'
/** @import { Page, StreamRecord } from './api.js' */
/** @import { Params } from './nodes.js' */

/**
 * `records` are all from `from` up to, but without, `to`.
 * It `isCut` if it has ended only because it was full.
 * @typedef {{from: number, to: number, records: StreamRecord[], isCut?: boolean}} Stretch
 */

/** The most records of a page, and the number of their characters at which it takes no more. */
export const SHOWN_MAX = 50
export const SHOWN_CHARACTERS = 8 << 20

export class Reader {
  #read
  #share

  /**
   * @param {(params: Params) => Promise<Page>} read asks for a page of the stream
   * @param {number} share the part of the page's characters that this one may hold
   */
  constructor(read, share) {
    this.#read = read
    this.#share = share
  }

  /**
   * Returns the records from a number on, or from the first that is kept.
   * @param {number} from
   * @returns {Promise<Stretch>}
   */
  async forwards(from) {
    for (let stretch = empty(from); ;) {
      const page = await this.#readFrom(stretch.to, SHOWN_MAX)
      if (page.first_seq > stretch.to) stretch = empty(page.first_seq)
      let characters = sum(stretch.records, weight)
      for (const record of page.records) {
        stretch.to = record.seq + 1
        stretch.records.push(record)
        characters += weight(record)
        if (fills(stretch.records.length, characters, this.#share))
          return { ...stretch, isCut: stretch.to < page.end_seq }
      }
      stretch.to = Math.max(stretch.to, page.next_seq)
      if (stretch.to >= page.end_seq || page.records.length === 0) return stretch
    }
  }

  /**
   * Returns the last records from `first` up to, but without, `before`.
   * @param {number} first
   * @param {number} before
   * @returns {Promise<Stretch>}
   */
  async backwards(first, before) {
    const stretch = empty(before)
    for (let span = SHOWN_MAX; stretch.from > first;) {
      const from = Math.max(first, stretch.from - span)
      const page = await this.#readFrom(from, Math.min(SHOWN_MAX, stretch.from - from))
      first = Math.max(first, page.first_seq)
      const isAborted = from < Math.min(page.aborted_seq ?? 0, page.next_seq)
      if (page.records.length === 0 && !isAborted) break
      // Large or many values end an answer early, so that it does not reach those that are known.
      if (page.next_seq < stretch.from) {
        span = Math.min(Math.ceil(span / 2), page.next_seq - Math.max(from, first))
        continue
      }
      const records = page.records.filter(({ seq }) => seq < stretch.from)
      let characters = sum(stretch.records, weight)
      for (const record of records.reverse()) {
        stretch.from = record.seq
        stretch.records.unshift(record)
        characters += weight(record)
        if (fills(stretch.records.length, characters, this.#share))
          return { ...stretch, isCut: stretch.from > first }
      }
      stretch.from = Math.min(stretch.from, Math.max(from, first))
      // A hole may have billions of numbers.
      if ((isAborted || from < (page.compacted_seq ?? 0)) && 2 * records.length < SHOWN_MAX) span *= 2
    }
    return stretch
  }

  /**
   * Reads from a number, or from the first record if a trim has passed that.
   * @param {number} from
   * @param {number} limit
   */
  #readFrom(from, limit) {
    return this.#read({ from, limit }).catch(error => {
      if (error instanceof Failure && error.reason === 'TRIMMED') return this.#read({ limit })
      throw error
    })
  }
}

/**
 * @param {number} seq
 * @returns {Stretch}
 */
export const empty = seq => ({ from: seq, to: seq, records: [] })

/** @param {StreamRecord} record */
const partsOf = ({ key, value, headers = [] }) =>
  [key, value, ...headers.flatMap(header => [header.name, header.value])].flatMap(part => part ?? [])

/** @param {StreamRecord} record */
export const weight = record =>
  partsOf(record).reduce((sum, part) => sum + (typeof part === 'string' ? part : part.base64).length, 0)

/**
 * Returns whether so many records fill a page, or that share of its characters.
 * @param {number} count
 * @param {number} characters
 * @param {number} share
 */
const fills = (count, characters, share) => count >= SHOWN_MAX || characters >= SHOWN_CHARACTERS * share

/** @param {StreamRecord[]} records */
export const isFull = records => fills(records.length, sum(records, weight), 1)
