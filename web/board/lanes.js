/**
 * The time lanes: a line for each node shows when it led, followed, asked for votes or was down.
 */
import { isKnown, runs, shownIds } from '../shared/cluster.js'
import { group, path, termClass, text } from './marks.js'
import { textWidth } from './widths.js'
import { command, shortLine } from '../shared/words.js'
import { h } from '../vendor/preact.js'
/** @import { Member } from '../shared/cluster.js' */
/** @import { Size } from './layout.js' */
/** @import { Play } from '../playback/play.js' */

/** The moments that the lanes show. @typedef {{from: number, to: number}} View */

/**
 * Where the lanes are: `left` is where time begins.
 * @typedef {{
 *   width: number, height: number, left: number, top: number, lane: number, gap: number, size: Size, view: View,
 *   ids: number[],
 * }} LanePlace
 */

/** Lines of the script that have no tick: they change nothing by themselves. */
const WITHOUT_TICK = /^(expect!?|always|never|run|settle|mark|let|say|ask|wait|thaw|freeze|)$/

/** The room that the name of a term needs, in pixels. */
const LABEL = 46

/** The least distance between two ticks, in pixels. */
const TICK = 4

/**
 * @param {Play} play
 * @param {Size} size
 * @param {number} width
 * @param {View} [view] all of the play if it is not given
 * @returns {LanePlace}
 */
export function lanePlace(play, size, width, view = { from: 0, to: play.end }) {
  const last = play.states.at(-1)
  const ids = last ? shownIds(last) : []
  const lane = size === 'phone' ? (ids.length > 3 ? 5 : 8) : ids.length > 5 ? 9 : 13
  const gap = size === 'phone' ? (ids.length > 3 ? 2 : 5) : ids.length > 5 ? 4 : 6
  const top = { desk: 22, hall: 26, phone: 4 }[size]
  const left = { desk: 28, hall: 34, phone: 0 }[size]
  return { ids, size, width, view, left, top, lane, gap, height: top + ids.length * (lane + gap) }
}

/**
 * @param {Play} play
 * @param {LanePlace} place
 * @param {number} [until] the moment of the next question: what follows it would give the answer away
 * @param {boolean} [hasScript] whether the lines of the script are marked
 */
export function lanes(play, place, until = Infinity, hasScript = true) {
  const { top, lane, gap, left } = place
  const view = { from: place.view.from, to: Math.min(place.view.to, until) }
  return group(
    {},
    place.ids.map((id, i) => {
      const list = play.spans[id - 1]
      const y = top + i * (lane + gap)
      const notches = play.gaps[id - 1].map(moment => xAt(place, moment))
      const size = Math.min(place.size === 'hall' ? 15 : 13, lane + gap - 1.5)
      return group(
        { key: i },
        left > 0 && text(0, y + lane / 2 + size * 0.35, size, `n${id}`, { class: 'soft' }),
        list.map(({ from, member }, j) => {
          const [start, end] = [Math.max(from, view.from), Math.min(list[j + 1]?.from ?? play.end, view.to)]
          return (
            isKnown(member) &&
            start <= end &&
            from <= until &&
            spanMark(member, xAt(place, start), xAt(place, end), y, lane, notches)
          )
        }),
        play.gaps[id - 1].map(
          moment =>
            isSeen(view, moment) &&
            h('rect', {
              key: `gap ${moment}`,
              class: 'notch',
              x: xAt(place, moment) - 2,
              y,
              width: 4,
              height: lane,
            }),
        ),
      )
    }),
    hasScript && place.size !== 'phone' && ticks(play, place, view),
    until < place.view.to && unknown(place, xAt(place, until)),
  )
}

/**
 * Covers the time that is not shown yet.
 * @param {LanePlace} place
 * @param {number} x
 */
function unknown({ top, width, height, gap }, x) {
  const box = { x, y: top, width: width - x, height: height - top - gap, rx: 3 }
  return group(
    { class: 'unknown' },
    h('rect', box),
    box.width > 20 &&
      text(x + box.width / 2, top + box.height / 2 + 6, 17, '?', { class: 'middle strong soft' }),
  )
}

/**
 * @param {View} view
 * @param {number} moment
 */
const isSeen = (view, moment) => view.from <= moment && moment <= view.to

/**
 * @param {LanePlace} place
 * @param {number} moment
 */
export const xAt = ({ left, width, view }, moment) =>
  left + ((moment - view.from) / (view.to - view.from)) * (width - left)

/**
 * @param {Member} member
 * @param {number} start
 * @param {number} end
 * @param {number} y
 * @param {number} height
 * @param {number[]} notches where events are missing: a label would lie below them
 */
function spanMark(member, start, end, y, height, notches) {
  const width = Math.max(1, end - start)
  const middle = y + height / 2
  const colour = termClass(member.term)
  if (!runs(member)) return path(`M${start} ${middle}h${width}`, { class: 'lane down' })
  if (member.role === 'leader') {
    return group(
      { class: `lane leader ${colour}` },
      h('rect', { x: start, y, width, height }),
      width > LABEL &&
        height > 10 &&
        !notches.some(x => x > start && x < start + LABEL) &&
        text(start + 5, y + height - 2.5, 11.5, `term ${member.term}`),
    )
  }
  if (member.role === 'candidate' || member.role === 'pre-candidate')
    return h('rect', {
      x: start + 1,
      y: y + 1,
      width: Math.max(1, width - 2),
      height: height - 2,
      class: `lane asks ${colour}`,
    })
  return path(`M${start} ${middle}h${width}`, {
    class: member.role === 'quarantined' ? 'lane quarantined' : `lane ${colour}`,
  })
}

/**
 * Draws a tick for each line of the script that did something, and its text where there is room.
 * @param {Play} play
 * @param {LanePlace} place
 * @param {View} view the part that is shown
 */
function ticks(play, place, view) {
  const size = place.size === 'hall' ? 15 : 12.5
  let free = 0
  let last = -TICK
  return play.steps
    .filter(step => isSeen(view, step.moment) && !WITHOUT_TICK.test(command(step.item)))
    .map((step, i) => {
      const x = xAt(place, step.moment)
      if (x < last + TICK) return null
      last = x
      const label = shortLine(step.item.text)
      const width = textWidth(label, size)
      const fits = x >= free && x + width <= place.width
      if (fits) free = x + width + 12
      return group(
        { key: i, class: 'tick' },
        path(`M${x} ${place.top - 6}v5`),
        fits && text(x, place.top - 9, size, label),
      )
    })
}
