/**
 * The messages of a paused step. Each stands on an arrow from its sender to its receiver, at the left of the
 * roles, where no entry and no sentence can be.
 */
import { CLIENT } from '../playback/client.js'
import { entriesOf } from './fields.js'
import { between, link } from './layout.js'
import { callMark, circle, cross, entryMark, group, path, receiptMark, termClass, voteMark } from './marks.js'
import { isHeld } from '../playback/stops.js'
/** @import { Layout } from './layout.js' */
/** @import { Mark } from './marks.js' */
/** @import { Flight } from '../playback/messages.js' */
/** @import { Play } from '../playback/play.js' */

/** @typedef {{x: number, y: number}} Point */

/**
 * Where the messages from one node to another stand. The first is drawn, and the others lie below it.
 * `bend` is how much further left than the link their arrow runs.
 * @typedef {Point & {flights: Flight[], radius: number, bend: number}} Spot
 */

/** The parts of an arrow at which it is drawn, and at which a message can stand. */
const PARTS = Array.from({ length: 81 }, (_, i) => i / 80)

/** Ever wider arrows: first with room for the arrowhead and for the opposite arrow, and then without. */
const TRIES = [true, false].flatMap(isRoomy =>
  Array.from({ length: 24 }, (_, i) => ({ bend: i * 7, isRoomy })),
)

/** The least room around a message, and the length of an arrowhead, in pixels. */
const CLEAR = 3
const HEAD = 8

/** @type {(a: Point, b: Point) => number} */
const distance = (a, b) => Math.hypot(a.x - b.x, a.y - b.y)

/**
 * Finds a free spot for the messages of each link.
 * @param {Flight[]} flights
 * @param {Layout} place
 * @param {Flight} [chosen] lies on top
 * @returns {Spot[]}
 */
export function spotsOf(flights, place, chosen) {
  const radius = between(10, place.radius * 0.55, 17)
  const discs = place.ids.map(id => ({ id, x: place.disc, y: place.rows[id], reach: place.radius }))
  if (place.client > 0) discs.push({ id: CLIENT, x: place.disc, y: place.rows[CLIENT], reach: place.client })
  /** @type {Spot[]} */
  const spots = []
  /** @type {(at: Point, to?: number) => boolean} */
  const isFree = (at, to) =>
    at.x > radius + 1 &&
    discs.every(disc => distance(disc, at) >= disc.reach + radius + (disc.id === to ? HEAD : CLEAR)) &&
    spots.every(({ x, y }) => Math.max(Math.abs(x - at.x), Math.abs(y - at.y)) >= 2 * radius + CLEAR)
  const rank = (/** @type {Flight} */ flight) =>
    flight === chosen ? 0 : flight.message.why === 'dropped' ? 1 : flight.matters ? 2 : 3
  const span = (/** @type {Flight} */ { message }) =>
    Math.abs(place.rows[message.from] - place.rows[message.to])
  /** @type {(from: number, to: number) => Flight[]} */
  const on = (from, to) => flights.filter(({ message }) => message.from === from && message.to === to)
  // Short arrows have the least choice.
  for (const flight of flights.toSorted((a, b) => span(a) - span(b))) {
    const { from, to, type } = flight.message
    const all = on(from, to)
    if (flight !== all[0]) continue
    // Requests fan out and replies converge, so each has room at its other end.
    const [near, far] = (type.endsWith('Reply') ? [from, to] : [to, from]).map(id => place.rows[id])
    const best = near + Math.sign(far - near) * Math.min(place.rowHeight, span(flight)) * 0.5
    const opposite = spots.find(spot => on(to, from).includes(spot.flights[0]))
    for (const { bend, isRoomy } of TRIES) {
      if (isRoomy && opposite && Math.abs(bend - opposite.bend) < 2 * radius) continue
      const [at] = PARTS.map(link(place, from, to, bend).at)
        .filter(at => isFree(at, isRoomy ? to : undefined))
        .sort((a, b) => Math.abs(a.y - best) - Math.abs(b.y - best))
      if (!at) continue
      spots.push({ ...at, flights: all.sort((a, b) => rank(a) - rank(b)), radius, bend })
      break
    }
  }
  return spots
}

/**
 * @param {Play} play
 * @param {number} moment
 * @param {Layout} place
 * @param {Spot[]} spots
 * @param {Flight} [chosen]
 * @returns {Mark}
 */
export const pausedFlights = (play, moment, place, spots, chosen) =>
  group(
    {},
    spots.map(spot => arrow(place, spot, moment, spot.flights[0] === chosen)),
    spots.map(({ flights: [flight, below], x, y, radius }) => {
      const isLost = flight.message.lost !== undefined && !isHeld(flight, moment)
      const offset = below ? 1.5 : 0
      return group(
        {},
        below && circle(x + offset, y + offset, radius - offset, { class: 'pile' }),
        group(
          { class: isLost ? 'lost' : undefined },
          face(play, flight, x - offset, y - offset, radius - offset),
        ),
        isLost && cross(x, y, radius * 0.55),
      )
    }),
  )

/**
 * @param {Layout} place
 * @param {Spot} spot
 * @param {number} moment
 * @param {boolean} isChosen
 */
function arrow(place, { flights: [flight], bend }, moment, isChosen) {
  const { from, to, lost } = flight.message
  /** @type {(at: Point, id: number) => boolean} */
  const isOutside = (at, id) =>
    distance(at, { x: place.disc, y: place.rows[id] }) > (id === CLIENT ? place.client : place.radius) + 1
  const points = PARTS.map(link(place, from, to, bend).at).filter(
    at => isOutside(at, from) && isOutside(at, to),
  )
  const tip = points[points.length - 1]
  const base = points.findLast(at => distance(at, tip) >= HEAD) ?? points[0]
  const angle = Math.atan2(base.y - tip.y, base.x - tip.x)
  const barb = (/** @type {number} */ turn) =>
    `${tip.x + HEAD * Math.cos(angle + turn)} ${tip.y + HEAD * Math.sin(angle + turn)}`
  const isStopped = lost !== undefined || isHeld(flight, moment)
  return group(
    { class: `arrow${isStopped ? ' stopped' : ''}${isChosen ? ' chosen' : ''}` },
    path(`M${points.map(({ x, y }) => `${x.toFixed(1)} ${y.toFixed(1)}`).join('L')}`),
    path(`M${barb(0.45)}L${tip.x} ${tip.y}L${barb(-0.45)}z`, { class: 'tip' }),
  )
}

/**
 * Draws a message as it looks in flight, but with one entry for all.
 * @param {Play} play
 * @param {Flight} flight
 * @param {number} x
 * @param {number} y
 * @param {number} radius
 */
function face(play, flight, x, y, radius) {
  const { message, request } = flight
  if (request) return callMark(x, y, radius, message, request)
  if (message.type.includes('Vote')) return voteMark(x, y, radius, message)
  if (message.type === 'AppendReply') return receiptMark(x, y, radius * 0.85, message.ok === true)
  const entries = entriesOf(play, flight)
  const box = { x: x - radius, y, width: 2 * radius, height: 2 * radius }
  if (entries.length > 0) {
    const entry = entries.length > 1 ? { term: entries[0].term, value: `×${message.entries}` } : entries[0]
    return entryMark(entry, 'durable', box, { plain: true })
  }
  const isReply = message.type.endsWith('Reply')
  return circle(x, y, radius * (isReply ? 0.35 : 0.55), {
    class: isReply ? 'answer' : `beat ${termClass(message.term)}`,
  })
}
