/** Pages of records: forwards, backwards, filtered, and as they come. Nodes read only forwards, and do not filter. */
import { bytesOf, unescaped } from './format.js'
import { Failure } from './nodes.js'
/** @import { Bytes, Page, Params, StreamRecord } from './nodes.js' */

/**
 * `records` are all that match among those from `from` up to, but without, `to`.
 * It `isOvertaken` if a trim took the records before it while they were followed.
 * @typedef {{from: number, to: number, records: StreamRecord[], isOvertaken?: boolean}} Excerpt
 */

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
    for (let searched = 0; ;) {
      const page = await this.#readFrom(excerpt.to, this.#chunk)
      if (startOf(page) > excerpt.to) excerpt = empty(startOf(page))
      for (const record of page.records) {
        excerpt.to = record.seq + 1
        searched += weight(record)
        if (this.#matches(record) && excerpt.records.push(record) && isFull(excerpt)) return excerpt
      }
      if (excerpt.to >= page.end_seq || page.records.length === 0 || isSpent(excerpt, searched))
        return excerpt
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
    let [first, chunk, searched] = [first_seq, this.#chunk, 0]
    while (excerpt.from > first && !isSpent(excerpt, searched)) {
      const from = Math.max(first, excerpt.from - chunk)
      const page = await this.#readFrom(from, excerpt.from - from)
      first = page.first_seq
      if (page.records.length === 0) break
      // Large values end an answer early, so that it does not reach those that are known.
      if (page.next_seq < excerpt.from) chunk = page.records.length
      else
        for (const record of page.records.filter(({ seq }) => seq < excerpt.from).reverse()) {
          excerpt.from = record.seq
          searched += weight(record)
          if (this.#matches(record) && excerpt.records.unshift(record) && isFull(excerpt)) return excerpt
        }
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
    const old = startOf(page) > excerpt.to ? { ...empty(startOf(page)), isOvertaken: true } : excerpt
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

/** @param {Page} page */
const startOf = page => page.next_seq - page.records.length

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
 * @param {Excerpt} excerpt
 * @param {number} characters
 */
const isSpent = ({ from, to }, characters) => to - from >= SEARCHED_MAX || characters >= SEARCHED_CHARACTERS
