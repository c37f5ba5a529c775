/**
 * The first lessons show one idea at a time: a detail of the page appears when the narrator explains it.
 */
import { stepAt } from '../playback/play.js'
/** @import { Player } from '../playback/player.js' */

/**
 * `majority` is the row of counts, `commit` the columns "commit" and "on disk", `next` the columns "match"
 * and "next", and `script` the lines of the lab's language.
 * @typedef {'majority' | 'commit' | 'next' | 'script'} Detail
 */

/** The first lessons, in order. */
export const FIRST_LESSONS = [
  'first-steps',
  'election',
  'leader-change',
  'leader-crash-divergent-logs',
  'log-deleted-trust',
  'rejoin-rounds',
]

/** Each detail, the lesson that explains it, and a word of the `say` that does. @type {[Detail, string, string][]} */
const EXPLAINED = [
  ['majority', 'first-steps', 'majority'],
  ['commit', 'leader-crash-divergent-logs', 'commit index'],
  ['next', 'log-deleted-trust', 'match'],
  ['script', 'rejoin-rounds', 'script'],
]

/** `showsDetails` is the reader's switch. @typedef {{player: Player, chosen: string, program?: string, showsDetails?: boolean}} DetailState */

/**
 * Returns whether a lesson holds details back.
 * @param {DetailState} state
 */
export const isFirstLesson = ({ chosen, program }) => !program && FIRST_LESSONS.includes(chosen)

/**
 * Returns the details that are not shown now.
 * @param {DetailState} state
 * @returns {Detail[]}
 */
export function hiddenDetails(state) {
  // A program of the user does not report what it knows of its peers.
  if (state.program) return ['next']
  if (!isFirstLesson(state) || state.showsDetails) return []
  const { player, chosen } = state
  const past = player.play.steps.slice(0, stepAt(player.play, player.moment) + 1)
  return EXPLAINED.filter(([detail, lesson, word]) => {
    // Who acts sees the line that the action has become. What is done to a message has a sentence.
    if (detail === 'script' && player.way.hasLines) return false
    if (lesson === chosen) return !past.some(({ say }) => say?.includes(word))
    return FIRST_LESSONS.indexOf(lesson) > FIRST_LESSONS.indexOf(chosen)
  }).map(([detail]) => detail)
}

/**
 * Returns the detail that a lesson explains. A board without room for all numbers still shows its own.
 * @param {DetailState} state
 */
export const taughtDetail = ({ chosen }) => EXPLAINED.find(([, lesson]) => lesson === chosen)?.[0]
