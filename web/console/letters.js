/** What the headers of a dead letter say. */
import { counted } from './format.js'
/** @import { StreamRecord } from './api.js' */

/**
 * Returns one of the headers that a queue adds. A job that was a dead letter before has older ones, too.
 * @param {StreamRecord} record
 * @param {string} name
 */
function errorHeader({ headers = [] }, name) {
  const value = headers.findLast(header => header.name === `__dlq.errors.${name}`)?.value
  return typeof value === 'string' ? value : ''
}

/**
 * @param {StreamRecord} record
 * @param {string} queue
 */
export const isLetterOf = (record, queue) => errorHeader(record, 'group') === queue

/**
 * Says why a job has died.
 * @param {StreamRecord} letter
 */
export function causeOf(letter) {
  const attempts = Number(errorHeader(letter, 'delivery.count'))
  const message = errorHeader(letter, 'message')
  if (/rejected/.test(message)) return `rejected in attempt ${attempts}`
  return /exceeded/.test(message) ? `failed in ${counted(attempts, 'attempt')}` : message
}
