/** Pages of records: forwards, backwards, filtered, and as they come. Nodes read only forwards, and do not filter. */
import { bytesOf, unescaped } from './format.js'
import { Failure } from './nodes.js'
/** @import { Bytes, Page, Params, StreamRecord } from './nodes.js' */

/**
 * `records` are all that match among those from `from` up to, but without, `to`.
 * It `isOvertaken` if a trim took the records before it while they were followed.
 * @typedef {{from: number, to: number, records: StreamRecord[], isOvertaken?: boolean}} Excerpt
 */
/** @typedef {{records: number, characters: number}} Searched */

/** The most records of an excerpt, and the number of their characters at which it takes no more. */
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

  /**
   * @param {(params: Params) => Promise<Page>} read asks for a page of the stream
   * @param {string} find what a record must contain, in any case
   */
  constructor(read, find = '') {
    this.#read = read
    this.#find = find.toLowerCase()
    this.#chunk = find ? CHUNK : SHOWN_MAX
  }

  /**
   * Returns the records from a number on, or from the first that is kept. Beyond the end, it returns the latest.
   * @param {number} from
   * @returns {Promise<Excerpt>}
   */
  async forwards(from) {
    if (from >= (await this.#read({ last: 0, limit: 0 })).end_seq) return this.backwards()
    let excerpt = empty(from)
    for (const searched = { records: 0, characters: 0 }; ;) {
      const page = await this.#readFrom(excerpt.to, this.#chunk)
      if (page.first_seq > excerpt.to) excerpt = empty(page.first_seq)
      for (const record of page.records) {
        excerpt.to = record.seq + 1
        count(searched, record)
        if (this.#matches(record) && excerpt.records.push(record) && isFull(excerpt)) return excerpt
      }
      excerpt.to = Math.max(excerpt.to, page.next_seq)
      if (excerpt.to >= page.end_seq || page.records.length === 0 || isSpent(searched)) return excerpt
    }
  }

  /**
   * Returns the records before a number, or the latest. If none is kept before it, it returns the first.
   * @returns {Promise<Excerpt>}
   */
  async backwards(before = Infinity) {
    const { first_seq, end_seq } = await this.#read({ last: 0, limit: 0 })
    if (before <= first_seq && first_seq < end_seq) return this.forwards(first_seq)
    const excerpt = empty(Math.max(first_seq, Math.min(before, end_seq)))
    const searched = { records: 0, characters: 0 }
    let [first, span] = [first_seq, this.#chunk]
    while (excerpt.from > first && !isSpent(searched)) {
      const from = Math.max(first, excerpt.from - span)
      const page = await this.#readFrom(from, Math.min(this.#chunk, excerpt.from - from))
      first = page.first_seq
      const isAborted = from < Math.min(page.aborted_seq ?? 0, page.next_seq)
      if (page.records.length === 0 && !isAborted) break
      // Large or many values end an answer early, so that it does not reach those that are known.
      if (page.next_seq < excerpt.from) {
        span = Math.min(Math.ceil(span / 2), page.next_seq - Math.max(from, first))
        continue
      }
      const records = page.records.filter(({ seq }) => seq < excerpt.from)
      for (const record of records.reverse()) {
        excerpt.from = record.seq
        count(searched, record)
        if (this.#matches(record) && excerpt.records.unshift(record) && isFull(excerpt)) return excerpt
      }
      excerpt.from = Math.min(excerpt.from, Math.max(from, first))
      // A hole may have billions of numbers.
      if ((isAborted || from < (page.compacted_seq ?? 0)) && 2 * records.length < this.#chunk) span *= 2
    }
    return excerpt
  }

  /**
   * Returns the excerpt with the new records, and without the oldest. It does not wait for any: that would
   * hold one of the six connections that all tabs of a browser have to a host.
   * Without a filter it skips what would be pushed out at once.
   * @param {Excerpt} excerpt
   * @returns {Promise<Excerpt & {isBehind: boolean}>}
   */
  async extended(excerpt) {
    const page = await this.#readFrom(excerpt.to, this.#chunk)
    const isBehind = page.next_seq < page.end_seq
    if (isBehind && !this.#find) return { ...(await this.backwards()), isBehind: false }
    const old = page.first_seq > excerpt.to ? { ...empty(page.first_seq), isOvertaken: true } : excerpt
    const all = [...old.records, ...page.records.filter(record => this.#matches(record))]
    const kept = empty(page.next_seq)
    while (all.length > 0 && !isFull(kept)) kept.records.unshift(...all.splice(-1))
    const from = all.length > 0 ? all[all.length - 1].seq + 1 : old.from
    return { ...kept, from, isBehind, isOvertaken: old.isOvertaken && from === old.from }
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
 * @returns {Excerpt}
 */
const empty = seq => ({ from: seq, to: seq, records: [] })

/** @param {StreamRecord} record */
const partsOf = ({ key, value, headers = [] }) =>
  [key, value, ...headers.flatMap(header => [header.name, header.value])].flatMap(part => part ?? [])

/** @param {StreamRecord} record */
const weight = record =>
  partsOf(record).reduce((sum, part) => sum + (typeof part === 'string' ? part : part.base64).length, 0)

/** @param {Excerpt} excerpt */
const isFull = ({ records }) =>
  records.length >= SHOWN_MAX || records.reduce((sum, record) => sum + weight(record), 0) >= SHOWN_CHARACTERS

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
