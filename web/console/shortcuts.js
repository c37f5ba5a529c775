/** The keyboard shortcuts of the console. */
import { keyList } from '../shared/dialogs.js'
import { showDialog } from '../page/screen.js'
import { openRecord } from './records.js'
/** @import { ViewActions, ViewState } from './view.js' */

/** @type {[string, string][]} */
const KEYS = [
  ['/', 'filter or search'],
  ['← →', 'the previous or the next page'],
  ['j k', 'open the next or the previous record'],
  ['f', 'follow'],
  ['Esc', 'close the record, the topic, the group or the queue'],
  ['v', 'consensus'],
  ['d', 'dark or light'],
]

/**
 * Returns what the keys do in a place.
 * @param {ViewState} state
 * @param {ViewActions} actions
 * @returns {Record<string, (() => unknown) | undefined>}
 */
export function shortcuts(state, actions) {
  const { place, excerpt, lists } = state
  const isTopic = place.screen === 'topic'
  const open = openRecord(state)
  const step = (/** @type {number} */ by) => {
    const records = excerpt?.records ?? []
    const record = open ? records[records.indexOf(open) + by] : records.at(by > 0 ? 0 : -1)
    if (record) actions.select([record.partition, record.seq])
  }
  return {
    '/': actions.focusSearch,
    '?': () => showDialog('Keys', keyList(KEYS)),
    ArrowLeft: actions.previous,
    ArrowRight: actions.next,
    ...(isTopic && { j: () => step(1), k: () => step(-1), f: actions.toggleFollow }),
    ...(place.name && {
      Escape: () => (open ? actions.select(undefined) : actions.go(lists[`${place.screen}s`])),
    }),
  }
}
