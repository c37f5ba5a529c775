/** A topic that is open: reads its figures and its records, all of one history. */
import { LOCAL, endOf, getTopic, identityOf, pathOf, read } from './api.js'
import { TopicReader } from './merge.js'
import { Failure, pause } from './nodes.js'
import { isSearch } from './place.js'
import { Search } from './search.js'
import { together } from './together.js'
/** @import { Page, Stream, Topic } from './api.js' */
/** @import { Bounds, Excerpt } from './merge.js' */
/** @import { Nodes, Params } from './nodes.js' */
/** @import { Place } from './place.js' */
/** @import { Pages, Wanted } from './together.js' */

/** The pauses between two reads while following, and after a failure, in milliseconds. */
const FOLLOW_EVERY = 500
const RETRY_EVERY = 1000

/** How many records tell what a topic's keys and values look like. */
const SAMPLED = 10

export class OpenTopic {
  #nodes
  #name
  #onTopic
  /** @type {Stream[]} */
  #partitions = []
  /** @type {number[]} */
  #greatest = []
  /** @type {string | undefined} */
  #generation
  /** @type {string | undefined} */
  #generationId
  /** @type {Search | undefined} */
  #search

  /**
   * @param {Nodes} nodes
   * @param {string} name
   * @param {(topic: Topic, identity: string) => void} onTopic gets each description
   */
  constructor(nodes, name, onTopic) {
    this.#nodes = nodes
    this.#name = name
    this.#onTopic = onTopic
  }

  /**
   * Two restores of one backup have the same generation, and only its id tells them apart.
   * @param {{generation?: string, generationId?: string}} answer
   */
  #checkLog({ generation, generationId }) {
    this.#generation ??= generation
    if (generation && generation !== this.#generation) throw new Failure('', 409, 'WRONG_CLUSTER')
    this.#generationId ??= generationId
    if (generationId && generationId !== this.#generationId) throw new Failure('', 409, 'WRONG_CLUSTER')
  }

  /**
   * Fails if the name has come to mean other records since the first call.
   * @param {AbortSignal} signal
   */
  async describe(signal) {
    const { body, generation, generationId } = await getTopic(this.#nodes, this.#name, signal)
    signal.throwIfAborted()
    const { id } = body.partitions[0]
    this.#checkLog({ generation, generationId })
    if (id !== (this.#partitions[0]?.id ?? id)) throw new Failure('', 409, 'RECREATED')
    // A node that lags may not know the latest partitions.
    Object.assign(this.#partitions, body.partitions)
    Object.assign(this.#greatest, body.greatest_times_ms)
    this.#onTopic({ ...body, partitions: [...this.#partitions] }, identityOf({ body, generationId }))
  }

  /**
   * Yields the page of records that a place names, and the later ones if it follows. A search yields each step.
   * It yields failures, too, and goes on after those that may pass.
   * @param {Place} place
   * @param {AbortSignal} signal
   * @param {boolean} resumes whether the last search goes on
   * @returns {AsyncGenerator<Excerpt | Failure>}
   */
  async *read(place, signal, resumes) {
    const { partition, from, before, follow } = place
    const reader = new TopicReader(this.#pageReader(signal))
    if (!resumes) this.#search = undefined
    /** @type {(Excerpt & {isBehind?: boolean}) | null} */
    let excerpt = null
    while (!signal.aborted) {
      try {
        const bounds = await this.#bounds(partition, signal)
        if (isSearch(place)) yield* this.#searched(place, bounds, signal)
        else {
          if (excerpt) excerpt = await reader.extended(bounds, excerpt)
          else excerpt = await (from ? reader.forwards(bounds, from) : reader.backwards(bounds, before))
          signal.throwIfAborted()
          yield excerpt
        }
        if (!follow) return
        if (!excerpt?.isBehind) await pause(FOLLOW_EVERY, signal)
      } catch (error) {
        if (signal.aborted) return
        if (!(error instanceof Failure)) throw error
        yield error
        // A topic may still be created, or reach a node that lags.
        if (error.isFinal && error.reason !== 'NOT_FOUND') return
        await pause(RETRY_EVERY, signal)
      }
    }
  }

  /**
   * Searches to the end, or until the page is full.
   * @param {Place} place
   * @param {Bounds[]} bounds
   * @param {AbortSignal} signal
   */
  async *#searched(place, bounds, signal) {
    const search = (this.#search ??= new Search(place, bounds))
    const ask = async (/** @type {Params} */ params) => {
      const step = await read(this.#nodes, `${pathOf('topics', this.#name)}/search`, params, signal)
      for (const { record } of step.matches) delete record.json
      signal.throwIfAborted()
      return step
    }
    const [partition, seq = 0] = place.record ?? []
    const isKept = bounds.some(one => one.partition === partition && one.first <= seq && seq < one.end)
    if (partition !== undefined && isKept && !place.latest && !search.named) {
      const [record] = (await this.#page(partition, { from: seq, limit: 1 }, signal)).records
      search.named = record && { partition, ...record }
    }
    if (place.follow && !search.goesOn) await search.follow(ask, bounds)
    signal.throwIfAborted()
    yield search.excerpt
    while (search.goesOn) {
      await search.step(ask)
      yield search.excerpt
    }
  }

  /**
   * Returns some of the latest records.
   * @param {AbortSignal} signal
   */
  async sample(signal) {
    const filled = (await this.#bounds(undefined, signal)).find(({ first, end }) => first < end)
    if (!filled) return []
    const from = Math.max(filled.first, filled.end - SAMPLED)
    return (await this.#page(filled.partition, { from, limit: SAMPLED }, signal)).records
  }

  /**
   * Returns the first number of a time or later in each partition, or undefined if none has such a record.
   * @param {number | undefined} partition
   * @param {number} since
   * @param {AbortSignal} signal
   */
  async seek(partition, since, signal) {
    const read = this.#pageReader(signal)
    const pages = await Promise.all(
      (await this.#bounds(partition, signal)).map(({ partition, end, greatest = since }) =>
        greatest < since ? { next_seq: end, end_seq: end } : read(partition, { since, limit: 0 }),
      ),
    )
    return pages.some(page => page.next_seq < page.end_seq) ? pages.map(page => page.next_seq) : undefined
  }

  /**
   * Asks where one partition begins and ends now, or all.
   * @param {number | undefined} only
   * @param {AbortSignal} signal
   * @returns {Promise<Bounds[]>}
   */
  async #bounds(only, signal) {
    await this.describe(signal)
    const all = this.#partitions.map((stream, partition) => ({
      partition,
      first: stream.first_seq,
      end: endOf(stream),
      greatest: this.#greatest[partition],
    }))
    if (only === undefined) return all
    if (only >= all.length) throw new Failure(`This topic has no partition ${only}.`, 404, 'INVALID')
    return [all[only]]
  }

  /** @param {AbortSignal} signal */
  #pageReader(signal) {
    return together(
      (partition, params) => this.#page(partition, params, signal),
      (wanted, limit) => this.#pages(wanted, limit, signal),
    )
  }

  /**
   * @param {Wanted[]} wanted
   * @param {number} limit
   * @param {AbortSignal} signal
   * @returns {Promise<Pages>}
   */
  async #pages(wanted, limit, signal) {
    const partitions = wanted.map(({ partition, params }) => ({
      partition,
      from: params.from,
      since_ms: params.since,
      stream_id: this.#partitions[partition].id,
    }))
    const path = `${pathOf('topics', this.#name)}/read`
    const answer = await this.#nodes.ask(path, { ...LOCAL, limit }, signal, 'POST', { partitions })
    this.#checkLog(answer)
    for (const page of answer.body.pages) dropCopies(page)
    return answer.body
  }

  /**
   * @param {number} partition
   * @param {Params} params
   * @param {AbortSignal} signal
   * @returns {Promise<Page>}
   */
  async #page(partition, params, signal) {
    const { name, id } = this.#partitions[partition]
    const pinned = { ...LOCAL, stream_id: id, generation: this.#generation }
    const { body, generationId } = await this.#nodes.ask(
      `${pathOf('streams', name)}/records`,
      { ...pinned, ...params },
      signal,
    )
    this.#checkLog({ generationId })
    dropCopies(body)
    return body
  }
}

/**
 * The node sends a JSON value twice.
 * @param {{records: {json?: unknown}[]}} page
 */
function dropCopies({ records }) {
  for (const record of records) delete record.json
}
