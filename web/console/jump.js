/** Where “Go to” leads in a topic. */
import { localTime, position } from './format.js'
import { jumpOf } from './place.js'
/** @import { Place } from './place.js' */
/** @import { ViewState } from './view.js' */

const EXAMPLES =
  'Enter an offset such as 12, a sequence number such as #13, a time such as 14:05 or 2026-12-24 18:00, or an age such as 5m.'

/**
 * Returns the page for what was typed, if there is one, and what to say about it.
 * @param {string} text
 * @param {ViewState} state
 * @param {(time: number) => Promise<number[] | undefined>} seek finds the first numbers of a time or later
 * @returns {Promise<{page?: Partial<Place>, remark: string}>}
 */
export async function destination(text, { place, topic }, seek) {
  const target = jumpOf(text, new Date())
  if (!target) return { remark: EXAMPLES }
  if ('time' in target) {
    const from = await seek(target.time)
    return {
      page: { from },
      remark: from ? '' : `No record is from ${localTime(target.time).join(' ')} or later.`,
    }
  }
  const { seq } = target
  const partition = place.partition ?? (topic?.partitions.length === 1 ? 0 : undefined)
  if (partition !== undefined) {
    const isAhead = seq >= (topic?.partitions[partition]?.next_seq ?? Infinity)
    const remark = isAhead ? `This partition has not reached ${position(seq)}.` : ''
    return { page: { from: [seq], record: [partition, seq] }, remark }
  }
  const isLate = topic?.partitions.every(stream => seq >= stream.next_seq)
  return {
    page: { from: topic?.partitions.map(() => seq) },
    remark: isLate
      ? `No partition has reached ${position(seq)}.`
      : `Each partition is shown from ${position(seq)} on.`,
  }
}
