/** When the messages of a run are seen on their way. */
/** @import { Request } from './client.js' */
/** @import { Cluster } from '../shared/cluster.js' */
/** @import { Pace } from './pace.js' */
/** @import { MessageItem } from '../shared/trace.js' */

/**
 * A message between the moments when it leaves and when it lands, or is lost.
 * `waits` is how long it is held at its sender. `matters` is false for a heartbeat that changes nothing.
 * It is really on its way until `ends`. `step` is the number of the step of a script in which a node sent it.
 * The client's messages have their `request`. `isBlamed` marks the one that a program answers wrongly.
 * @typedef {{
 *   message: MessageItem, leaves: number, lands: number, ends: number, waits: number, matters: boolean,
 *   step?: number, request?: Request, isBlamed?: boolean,
 * }} Flight
 */

/**
 * All flights of a play, by the second in which they are seen.
 * Of heartbeats that change nothing, one at a time is shown on each link.
 */
export class Air {
  /** @type {Flight[][]} */
  seconds = []
  /** @type {Map<string, number>} */
  #lastOnLink = new Map()

  /**
   * @param {Flight} flight
   * @param {number} pause the least time between two messages that matter, in seconds
   */
  add(flight, pause = 0) {
    const { message, leaves, lands, matters } = flight
    const link = `${message.from} ${message.to} ${message.type.endsWith('Reply')}`
    const least = !matters ? 0.6 : message.lost !== undefined ? 1.1 : pause
    // What a script does to a single message must be seen.
    const isSingled = message.why === 'dropped' || flight.request !== undefined || flight.isBlamed
    if (!isSingled && leaves < (this.#lastOnLink.get(link) ?? -1) + least) return
    this.#lastOnLink.set(link, leaves)
    for (let second = Math.floor(leaves); second <= lands; second++)
      (this.seconds[second] ??= []).push(flight)
  }
}

/** How long the shortest flight takes, in seconds, and how long one sees that a message is lost. */
const SHORTEST_FLIGHT = 0.3
const SHORTEST_IDLE_FLIGHT = 0.5
const LOSS = 0.9

/**
 * Returns when a message of the simulator is seen.
 * @param {MessageItem} message
 * @param {Cluster} cluster
 * @param {Pace} pace
 * @returns {Flight}
 */
export function flightOf(message, cluster, { clock, moment: end }) {
  const { at, held, released, arrives, lost } = message
  const leaves = clock.whenLeaving(at)
  const matters = changesReceiver(message, cluster)
  const heldUntil = held === undefined ? at : (released ?? lost)
  const begins = heldUntil === undefined ? end : clock.whenLeaving(heldUntil)
  const shortest = matters ? SHORTEST_FLIGHT : SHORTEST_IDLE_FLIGHT
  const lands =
    arrives === undefined ? begins + LOSS : Math.max(clock.whenReaching(arrives), begins + shortest)
  const ends = arrives === undefined ? begins : clock.whenReaching(arrives)
  return { message, leaves, lands, ends, waits: begins - leaves, matters }
}

/**
 * Returns whether a message can change something where it arrives.
 * @param {MessageItem} message
 * @param {Cluster} cluster
 */
export function changesReceiver(message, cluster) {
  const receiver = cluster.members[message.to - 1]
  const tellsCommit = (message.commit ?? 0) > receiver.commit
  switch (message.type) {
    case 'Heartbeat':
      return tellsCommit
    case 'HeartbeatReply':
    case 'LearnerReply':
    case 'ReadIndex':
    case 'ReadIndexReply':
      return false
    case 'Append':
      return message.entries !== 0 || receiver.leader !== message.from || tellsCommit
    case 'AppendReply':
      // A program of the user does not report what it knows of its peers.
      return !message.ok || (message.last ?? 0) > (receiver.peers[message.from]?.match ?? receiver.commit)
    default:
      return true
  }
}
