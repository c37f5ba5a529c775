/** Lets the reads of many partitions share their requests. Each reader still asks for its own page. */
import { Failure } from './nodes.js'
/** @import { Page } from './api.js' */
/** @import { Params } from './nodes.js' */

/** @typedef {(partition: number, params: Params) => Promise<Page>} ReadOne */
/** @typedef {{partition: number, params: Params}} Wanted */
/** @typedef {{pages: (Page & {partition: number})[], postponed: number[]}} Pages */
/** @typedef {(wanted: Wanted[], limit: number) => Promise<Pages>} ReadMany */
/** @typedef {Wanted & PromiseWithResolvers<Page>} Call */

/** How many requests for single partitions run at once. All tabs of a browser share six connections to a host. */
const AT_ONCE = 3

/**
 * Returns a `readOne` whose calls go to `readMany`, if several with one limit are made together.
 * @param {ReadOne} readOne
 * @param {ReadMany} readMany
 * @returns {ReadOne}
 */
export function together(readOne, readMany) {
  const inTurn = queued(readOne)
  /** @type {Call[]} */
  let calls = []
  const send = async () => {
    const byLimit = Map.groupBy(calls, call => Number(call.params.limit))
    calls = []
    for (const [limit, group] of byLimit) {
      try {
        for (const call of await answer(group, limit, readMany))
          call.resolve(inTurn(call.partition, call.params))
      } catch (error) {
        for (const call of group) call.reject(error)
      }
    }
  }
  return (partition, params) => {
    /** @type {Call} */
    const call = { partition, params, ...Promise.withResolvers() }
    if (calls.push(call) === 1) queueMicrotask(send)
    return call.promise
  }
}

/**
 * Answers calls by requests for many partitions. Returns those that need a request of their own.
 * @param {Call[]} calls
 * @param {number} limit
 * @param {ReadMany} readMany
 */
async function answer(calls, limit, readMany) {
  /** @type {Call[]} */
  const single = []
  let open = calls
  while (open.length > AT_ONCE) {
    const answered = await readMany(open, limit).catch(error => {
      // One partition fails the whole request, and only its own reader knows how to go on.
      if (error instanceof Failure && error.isFinal) return undefined
      throw error
    })
    if (!answered) break
    const pages = new Map(answered.pages.map(page => [page.partition, page]))
    const postponed = new Set(answered.postponed)
    /** @type {Call[]} */
    const left = []
    for (const call of open) {
      const page = pages.get(call.partition)
      const hasLackedRoom = page && limit > 0 && page.records.length === 0 && page.next_seq < page.end_seq
      if (postponed.has(call.partition) || hasLackedRoom) left.push(call)
      else if (page) call.resolve(page)
      else single.push(call)
    }
    if (left.length === open.length) break
    open = left
  }
  return [...single, ...open]
}

/**
 * Lets calls take turns.
 * @param {ReadOne} read
 * @returns {ReadOne}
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
