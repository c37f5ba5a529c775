/** What "Copy script" and "Copy link" give. */
import { hasKey } from '../shared/access.js'
import { toFragment } from './link.js'
import { stepText } from '../shared/words.js'
/** @import { Player } from '../playback/player.js' */
/** @import { Source } from '../playback/source.js' */
/** @import { Visit } from '../live/visit.js' */

/** A text for the clipboard, the `note` that it is there, and perhaps a `caveat` about it. */
/** @typedef {{text: string, note: string, caveat?: string}} Copy */

const COPIED = 'The script is copied.'

/**
 * @param {Player} player
 * @returns {Copy}
 */
export const scriptOf = player => ({ text: player.way.script, note: COPIED })

/**
 * Returns the script of live nodes. Simulated ones have other timing and none of the earlier entries, so it is tried.
 * @param {Visit} visit
 * @param {Source | null} simulator
 * @returns {Promise<Copy>}
 */
export async function liveScriptOf(visit, simulator) {
  const text = await visit.script()
  const trace = await simulator?.load(text).catch(() => undefined)
  const failed = trace?.branches[0]?.items.find(item => item.kind === 'step' && !item.ok)
  const line = failed?.kind === 'step' ? stepText(failed) : trace?.errors[0]?.text
  const caveat = line && `The script is copied, but simulated nodes go another way at “${line}”.`
  return { text, note: COPIED, caveat }
}

/**
 * @param {Player} player
 * @returns {Promise<Copy>}
 */
export async function linkOf({ way, moment, isPlaying }) {
  const branch = way.isOwn ? '' : way.name
  const fragment = await toFragment({
    script: way.script,
    seed: way.seed,
    branch,
    moment,
    isPaused: !isPlaying,
  })
  // Whoever has the key can use the cluster, and a run of the simulator needs none.
  if (hasKey())
    return {
      text: `${location.origin}/#${fragment}`,
      note: 'Copied without this page’s key, for “tercet lab”.',
    }
  return { text: `${location.href.replace(/#.*/, '')}#${fragment}`, note: 'The link is copied.' }
}
