/** Where "next" and "back" stop in a play, and which messages belong to such a stop. */
import { lastUpTo } from './clock.js'
import { clusterAt, stepAt } from './play.js'
import { command, isBookkeeping } from '../shared/words.js'
/** @import { Flight } from './messages.js' */
/** @import { Play } from './play.js' */
/** @import { Player } from './player.js' */

/** Events that are closer together than this are one event for the eye, in seconds. */
const BLINK = 0.02

/**
 * Returns the moments at which something happened, in order.
 * @param {Play} play
 */
function eventMoments(play) {
  const moments = new Set()
  for (const { moment, item, effects } of play.steps) {
    if (!isBookkeeping(command(item))) moments.add(moment)
    for (const effect of effects) moments.add(effect.moment)
  }
  for (const { moment } of play.questions) moments.add(moment)
  return [...moments].sort((a, b) => a - b).filter((moment, i, all) => !(all[i + 1] - moment < BLINK))
}

/**
 * Returns the stops in order: at each event, and as few more as show each message that matters on its way.
 * @param {Play} play
 * @returns {number[]}
 */
export function stopsOf(play) {
  const events = eventMoments(play)
  if (play.began !== null) return events
  /** @type {number[]} */
  const added = []
  for (const flight of [...new Set(play.flights.flat())].sort((a, b) => a.ends - b.ends)) {
    const [begins, stop] = [flight.leaves + flight.waits, flight.ends - BLINK]
    const isSeen = [events[lastUpTo(events, stop)], added.at(-1) ?? -1].some(moment => moment >= begins)
    if (flight.matters && begins < stop && !isSeen) added.push(stop)
  }
  return [...events, ...added].sort((a, b) => a - b)
}

/**
 * Returns the messages that are seen at a moment of a play that runs.
 * @param {Play} play
 * @param {number} moment
 */
export function flying(play, moment) {
  const { members } = clusterAt(play, moment)
  // A loss is drawn for a while, which must not outlast the node that began the exchange.
  const isOrphan = (/** @type {Flight} */ { message }) =>
    message.lost !== undefined &&
    (!members[message.from - 1].up || (message.type.endsWith('Reply') && !members[message.to - 1].up))
  const second = play.flights[Math.floor(moment)] ?? []
  return second.filter(flight => flight.leaves <= moment && moment <= flight.lands && !isOrphan(flight))
}

/**
 * Returns whether a message waits at its sender.
 * @param {Flight} flight
 * @param {number} moment
 */
export const isHeld = ({ leaves, waits }, moment) => waits > 0 && moment < leaves + waits

/**
 * Returns the messages of a paused step: those that are held or really on their way. Losses and idle heartbeats
 * are drawn for longer than they last, so they count only until the next event.
 * At a question or a failure, only held messages count.
 * @param {Pick<Player, 'play' | 'moment' | 'isHalted'>} player
 * @param {Flight} [chosen] was caught in flight, and stays
 */
export function ownFlights({ play, moment, isHalted }, chosen) {
  if (play.mistake?.moment === moment) return play.mistake.flight ? [play.mistake.flight] : []
  const events = eventMoments(play)
  const [event, step] = [events[lastUpTo(events, moment)], stepAt(play, moment)]
  return flying(play, moment).filter(flight => {
    if (flight === chosen || isHeld(flight, moment)) return true
    if (isHalted) return false
    // The stop that tells of the loss may be a blink later.
    if (flight.message.why === 'dropped') return event === events.find(one => one >= flight.ends)
    if (flight.matters && flight.message.lost === undefined) return moment < flight.ends
    return event <= flight.leaves + flight.waits && (flight.waits > 0 || (flight.step ?? step) === step)
  })
}

/**
 * Returns the message of a paused step that follows the chosen one, or the first.
 * @param {Player} player
 * @param {Flight} [chosen]
 * @returns {Flight | undefined}
 */
export function nextFlight(player, chosen) {
  const all = ownFlights(player, chosen)
  return all[(all.findIndex(flight => flight === chosen) + 1) % all.length]
}
