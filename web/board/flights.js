/**
 * The moving part of the board: messages on their way, and the election timers.
 *
 * A message flies inside the column that it changes. One that changes no column, like a heartbeat,
 * is a dot on the line between two nodes.
 */
import { hasTimer, hasVotes } from './board.js'
import { BESIDE_DISC, between, columnX, link } from './layout.js'
import { callMark, circle, cross, entryMark, group, path, receiptMark, termClass, voteMark } from './marks.js'
import { clusterAt, stepAt } from '../playback/play.js'
/** @import { Cluster, Member } from '../shared/cluster.js' */
/** @import { Layout } from './layout.js' */
/** @import { Mark } from './marks.js' */
/** @import { Flight } from '../playback/messages.js' */
/** @import { Play } from '../playback/play.js' */
/** @import { MessageItem } from '../shared/trace.js' */

/** How far messages get that are held, or stopped by a partition, as parts of the way. */
const HELD_AT = 0.2
const CUT_AT = 0.42

/** How many rows before its receiver a message is lost, so that it is not taken for another node's. */
const LOST_BEFORE = 0.5
const DOWN_BEFORE = 0.15

/**
 * Where a message is. `part` is the part of its way, `x` the distance from its column, and
 * `shade` its opacity.
 * @typedef {{y: number, x: number, part: number, shade: number, isLost: boolean}} Position
 */

/** The radius within which a pointer hits a message that is only a dot. */
const REACH = 16

/**
 * Draws messages in flight.
 * @param {Play} play
 * @param {number} moment
 * @param {Layout} place
 * @param {Flight[]} shown
 * @param {(flight: Flight) => void} [choose]
 * @returns {Mark}
 */
export function flights(play, moment, place, shown, choose) {
  const cluster = clusterAt(play, moment)
  return group(
    { class: 'flights' },
    shown.map(flight => {
      const { at, from, to, type } = flight.message
      const where = position(flight, moment, place)
      // A click needs the same element below the pointer for longer than a message stays there.
      const props = { key: `${at} ${from} ${to} ${type}`, onPointerDown: () => choose?.(flight) }
      return group({ ...props, opacity: where.shade }, message(cluster, place, flight, where))
    }),
  )
}

/** The part that is drawn of a timer that stands still. A whole ring would not look like a timer. */
const STILL_AT = 0.75
/** That part for the node that the script lets stand next. */
const NEXT_AT = 0.3

/** The seconds in which such a timer runs out before `elect`. A question before that line is further away. */
const RUNS_OUT = 0.45

/**
 * Draws the election timers.
 * @param {Play} play
 * @param {number} moment
 * @param {Layout} place
 */
export function timers(play, moment, place) {
  const cluster = clusterAt(play, moment)
  const now = play.clock.clusterTime(moment)
  const next = play.steps.slice(stepAt(play, moment) + 1).find(({ item }) => /^\s*elect /.test(item.text))
  return cluster.members
    .filter(member => place.ids.includes(member.id) && hasTimer(play, cluster, member))
    .map(member => {
      const { id, deadline, armed } = member
      if (deadline !== null) return timer(place, member, (deadline - now) / (deadline - armed), 'timer')
      if (!next?.item.text.trim().startsWith(`elect n${id}`))
        return timer(place, member, STILL_AT, 'timer still')
      const left = Math.min(1, (next.moment - moment) / RUNS_OUT)
      return timer(place, member, NEXT_AT * left, left < 1 ? 'timer' : 'timer still')
    })
}

/**
 * Draws the part of the time that is left until a node asks for votes.
 * @param {Layout} place
 * @param {Member} member
 * @param {number} part
 * @param {string} look
 */
function timer(place, member, part, look) {
  const [x, y, left] = [place.disc, place.rows[member.id], between(0, part || 0, 0.9999)]
  // The ring of a candidate shows its term.
  const isInside = member.role !== 'follower'
  const radius = place.radius - (isInside ? 4.5 : 0)
  const angle = -Math.PI / 2 + 2 * Math.PI * (1 - left)
  const start = `${x + radius * Math.cos(angle)} ${y + radius * Math.sin(angle)}`
  return path(`M${start}A${radius} ${radius} 0 ${left > 0.5 ? 1 : 0} 1 ${x} ${y - radius}`, {
    class: isInside ? `${look} inside` : look,
  })
}

/**
 * @param {Flight} flight
 * @param {number} moment
 * @param {Layout} place
 * @returns {Position}
 */
function position(flight, moment, place) {
  const { message, leaves, lands, waits } = flight
  const isLost = message.lost !== undefined
  const [from, to] = [place.rows[message.from], place.rows[message.to]]
  const rows = Math.abs(from - to) / place.rowHeight
  const wall = isLost ? place.walls.find(y => (y - from) * (y - to) < 0) : undefined
  const before = message.why === 'down' ? DOWN_BEFORE : LOST_BEFORE
  const lostAt = wall === undefined ? 1 - before / Math.max(1, rows) : CUT_AT
  const begins = leaves + waits
  const time = (moment - begins) / (lands - begins)
  let part = eased(between(0, time, 1))
  if (waits > 0)
    part =
      moment < begins ? HELD_AT * eased(Math.min(1, (moment - leaves) / 0.3)) : HELD_AT + (1 - HELD_AT) * part
  if (isLost) part = lostAt * Math.min(1, part * 1.4)
  const shade = isLost ? between(0, (1 - time) / 0.13, 1) : 1
  if (wall === undefined)
    return {
      y: from + (to - from) * part,
      x: Math.sin(Math.PI * part) * (rows - 1) * 13,
      part,
      shade,
      isLost: isLost && time > 0.6,
    }
  const stop = wall - Math.sign(to - from) * (place.cell.height / 2 + 5)
  const way = Math.min(1, part / lostAt)
  return {
    y: from + (stop - from) * way,
    x: (Math.round(rows) - 1) * 16 * Math.min(1, part / 0.3),
    part,
    shade,
    isLost: isLost && time > 0.6,
  }
}

/** @param {number} part */
const eased = part => (part < 0.5 ? 2 * part * part : 1 - 2 * (1 - part) ** 2)

/**
 * @param {Cluster} cluster
 * @param {Layout} place
 * @param {Flight} flight
 * @param {Position} at
 */
function message(cluster, place, { message: item, request }, at) {
  if (request) {
    const { x, y } = onLink(place, item, at)
    return callMark(x, y, between(10, place.radius * 0.55, 17), item, request)
  }
  if (item.type === 'Append' && item.entries && !place.isBar)
    return group({ opacity: Math.min(1, at.part * 7) }, entries(cluster, place, item, at))
  if (item.type.includes('Vote')) return vote(place, item, at)
  if (item.type === 'AppendReply' && !place.isBar && (!item.ok || item.last)) return receipt(place, item, at)
  return dot(place, item, at)
}

/**
 * Entries on their way, each in its own column.
 * @param {Cluster} cluster
 * @param {Layout} place
 * @param {MessageItem} item
 * @param {Position} at
 */
function entries(cluster, place, item, at) {
  const { width, height } = place.cell
  const { log } = cluster.members[item.from - 1]
  const first = (item.prev ?? 0) + 1
  const marks = []
  for (let index = Math.max(first, place.first); index < first + (item.entries ?? 0); index++) {
    const entry = log.at(index)
    if (!entry) break
    const x = columnX(place, index) + at.x
    const box = { x: x + 3, y: at.y, width: width - 6, height: height - 6 }
    marks.push(
      group(
        { key: index, class: at.isLost ? 'lost' : undefined },
        entryMark(entry, 'durable', box, { plain: true }),
      ),
    )
    if (at.isLost) marks.push(cross(x + width / 2, at.y, 8))
  }
  return marks
}

/**
 * A candidate's request, or the answer to it.
 * @param {Layout} place
 * @param {MessageItem} item
 * @param {Position} at
 */
function vote(place, item, at) {
  const radius = hasVotes(place) ? between(12, place.radius * 0.52, 22) : BESIDE_DISC
  const x = hasVotes(place) ? place.vote + at.x : place.disc - place.radius - radius - 2
  return [voteMark(x, at.y, radius, item), at.isLost && cross(x, at.y, 7)]
}

/**
 * "On my disk up to here", or "I cannot add that". It flies at the right of its column, so that the
 * values stay readable.
 * @param {Layout} place
 * @param {MessageItem} item
 * @param {Position} at
 */
function receipt(place, item, at) {
  const index = Math.max(place.first, Number(item.ok ? item.last : item.prev))
  const radius = between(9, place.cell.height * 0.21, 13)
  const x = columnX(place, index) + Math.max(place.cell.width / 2, place.cell.width - radius) + at.x
  return [receiptMark(x, at.y, radius, item.ok === true), at.isLost && cross(x, at.y, 7)]
}

/**
 * A message that only says "I am here".
 * @param {Layout} place
 * @param {MessageItem} item
 * @param {Position} at
 */
function dot(place, item, at) {
  const { x, y } = onLink(place, item, at)
  const answer = item.type.endsWith('Reply')
  return [
    circle(x, y, REACH, { fill: 'transparent' }),
    circle(x, y, answer ? 2.5 : 5, { class: answer ? 'answer' : `beat ${termClass(item.term)}` }),
    at.isLost && cross(x, y, 5),
  ]
}

/**
 * Returns where a message is on the line between two discs.
 * @param {Layout} place
 * @param {MessageItem} item
 * @param {Position} at
 */
function onLink(place, { from, to }, { part }) {
  const edge = Math.min(0.4, place.radius / Math.max(Math.abs(place.rows[from] - place.rows[to]), 1))
  return link(place, from, to).at(edge + part * (1 - 2 * edge))
}
