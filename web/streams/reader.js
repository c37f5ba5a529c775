/** Records of one partition: forwards, backwards and filtered. Nodes read only forwards, and do not filter. */
import { bytesOf, sum, unescaped } from './format.js'
import { Failure } from './nodes.js'
/** @import { Bytes, Page, StreamRecord } from './api.js' */
/** @import { Params } from './nodes.js' */

/**
 * `records` are all that match among those from `from` up to, but without, `to`.
 * It `isCut` if it has ended only because it was full.
 * @typedef {{from: number, to: number, records: StreamRecord[], isCut?: boolean}} Stretch
 */
/** @typedef {{records: number, characters: number}} Searched */

/** The most records of a page, and the number of their characters at which it takes no more. */
export const SHOWN_MAX = 50
const SHOWN_CHARACTERS = 8 << 20

/** The numbers of records and characters after which a search stops, and of the records in one request. */
export const SEARCHED_MAX = 50_000
const SEARCHED_CHARACTERS = 64 << 20
const CHUNK = 1000

export class Reader {
  #read
  #find
  #chunk
  #searched
  #share

  /**
   * @param {(params: Params) => Promise<Page>} read asks for a page of the stream
   * @param {string} find what a record must contain, in any case
   * @param {Searched} searched what the readers of all partitions have read for this page
   * @param {number} share the part of the page's characters that this one may hold
   */
  constructor(read, find, searched, share) {
    this.#read = read
    this.#find = find.toLowerCase()
    this.#chunk = find ? CHUNK : SHOWN_MAX
    this.#searched = searched
    this.#share = share
  }

  /**
   * Returns the records from a number on, or from the first that is kept.
   * @param {number} from
   * @returns {Promise<Stretch>}
   */
  async forwards(from) {
    for (let stretch = empty(from); ;) {
      const page = await this.#readFrom(stretch.to, this.#chunk)
      if (page.first_seq > stretch.to) stretch = empty(page.first_seq)
      for (const record of page.records) {
        stretch.to = record.seq + 1
        count(this.#searched, record)
        if (this.#matches(record) && stretch.records.push(record) && isFull(stretch.records, this.#share))
          return { ...stretch, isCut: stretch.to < page.end_seq }
      }
      stretch.to = Math.max(stretch.to, page.next_seq)
      if (stretch.to >= page.end_seq || page.records.length === 0 || isSpent(this.#searched)) return stretch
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
    for (let span = this.#chunk; stretch.from > first;) {
      const from = Math.max(first, stretch.from - span)
      const page = await this.#readFrom(from, Math.min(this.#chunk, stretch.from - from))
      first = Math.max(first, page.first_seq)
      const isAborted = from < Math.min(page.aborted_seq ?? 0, page.next_seq)
      if (page.records.length === 0 && !isAborted) break
      // Large or many values end an answer early, so that it does not reach those that are known.
      if (page.next_seq < stretch.from) {
        span = Math.min(Math.ceil(span / 2), page.next_seq - Math.max(from, first))
        continue
      }
      const records = page.records.filter(({ seq }) => seq < stretch.from)
      for (const record of records.reverse()) {
        stretch.from = record.seq
        count(this.#searched, record)
        if (this.#matches(record) && stretch.records.unshift(record) && isFull(stretch.records, this.#share))
          return { ...stretch, isCut: stretch.from > first }
      }
      stretch.from = Math.min(stretch.from, Math.max(from, first))
      if (isSpent(this.#searched)) break
      // A hole may have billions of numbers.
      if ((isAborted || from < (page.compacted_seq ?? 0)) && 2 * records.length < this.#chunk) span *= 2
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

  /** @param {StreamRecord} record */
  #matches(record) {
    const text = (/** @type {Bytes} */ part) =>
      typeof part === 'string' ? part : new TextDecoder().decode(bytesOf(part))
    const has = (/** @type {string} */ text) => text.toLowerCase().includes(this.#find)
    return (
      !this.#find ||
      partsOf(record)
        .map(text)
        .some(part => has(part) || has(unescaped(part)))
    )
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
const weight = record =>
  partsOf(record).reduce((sum, part) => sum + (typeof part === 'string' ? part : part.base64).length, 0)

/**
 * Returns whether records fill a page, or that part of its characters.
 * @param {StreamRecord[]} records
 */
export const isFull = (records, share = 1) =>
  records.length >= SHOWN_MAX || sum(records, weight) >= SHOWN_CHARACTERS * share

/**
 * @param {Searched} searched
 * @param {StreamRecord} record
 */
function count(searched, record) {
  searched.records += 1
  searched.characters += weight(record)
}

/** @param {Searched} searched */
const isSpent = ({ records, characters }) => records >= SEARCHED_MAX || characters >= SEARCHED_CHARACTERS
