import assert from 'node:assert/strict'
import { test } from 'node:test'
import { board } from '../board/board.js'
import { flights, timers } from '../board/flights.js'
import { lanePlace, lanes } from '../board/lanes.js'
import { LOWEST_ROW, boardHeight, layout } from '../board/layout.js'
import { legend } from '../board/legend.js'
import { Live } from '../live/live.js'
import { pausedFlights, spotsOf } from '../board/paused.js'
import { clusterAt } from '../playback/play.js'
import { LivePlayer, Player, waysOf } from '../playback/player.js'
import { simulator } from '../playback/simulator.js'
import { flying } from '../playback/stops.js'
import { table } from '../board/table.js'
import { asItem } from '../shared/trace.js'
import { simulatorBytes } from './module.js'
import { recorded } from './recorded.js'
import { crowded } from './room.js'
/** @import { ComponentChildren, VNode } from 'preact' */
/** @import { Size } from '../board/layout.js' */

/** How many moments of each play are drawn. */
const MOMENTS = 10

/** Windows of usual sizes, and low ones. An upright phone has no limit of height. @type {[Size, number, number | null][]} */
const SIZES = [
  ['desk', 1092, 500],
  ['desk', 1092, 380],
  ['hall', 1024, 420],
  ['hall', 1920, 700],
  ['desk', 700, 200],
  ['phone', 582, 210],
  ['phone', 390, null],
  ['phone', 320, null],
]

/** Classes that only set type, colours of terms, and the short legend and the rule on the board itself. */
const NO_MARKS = /^(middle|end|soft|faint|strong|bold|role|remark|t\d|sample|rule|flights|)$/

const explained = new Set(classesOf(legend()))

/**
 * Returns the kinds of marks in a drawing that the legend lacks.
 * @param {ComponentChildren} drawn
 */
const unexplained = drawn => classesOf(drawn).filter(name => !explained.has(name) && !NO_MARKS.test(name))

const source = await simulator(await simulatorBytes())

for (const scenario of await source.scenarios()) {
  test(`${scenario.name} is drawn`, async () => {
    const trace = await source.load(scenario.text)
    assert.deepEqual(trace.errors, [])
    const player = new Player(waysOf(trace, scenario.text, false))
    for (const way of player.ways.keys()) {
      player.current = way
      for (const size of SIZES) drawAll(player, ...size)
    }
  })
}

/**
 * Calm at first, then with a node that is cut off, then more than one can read, and then without a leader.
 * @param {string} nodes
 */
const liveScript = nodes => `title "Live"
cluster ${nodes} timers=auto
wait leader != none
submit delivered
run 3s
isolate n1
run 5s
heal
${'submit b nowait\nrun 50ms\n'.repeat(100)}crash leader
run 2s
end as-is
`

for (const names of ['n1 n2 n3', 'n1 n2 n3 n4 n5 n6 n7']) {
  test(`live nodes are drawn (${names}): calm, busy, with a gap, and without one that does not answer`, async () => {
    const { nodes, lines } = await recorded(liveScript(names))
    const live = new Live(nodes, lines[0].at)
    live.greet()
    for (const line of lines) live.add(asItem(line))
    live.add({ kind: 'gap', at: lines[0].at + 1e6, node: 2, missed: 3 })
    live.advance((lines[lines.length - 1].at - lines[0].at) / 1e6 + 1)
    for (const size of SIZES) {
      const bars = drawAll(new LivePlayer(live), ...size)
      assert.ok(bars > 0 && bars < MOMENTS)
    }
  })
}

/**
 * Draws a play at several moments. Returns how often logs were bars.
 * @param {Player} player
 * @param {Size} size
 * @param {number} width
 * @param {number | null} room the height that the window leaves
 */
function drawAll(player, size, width, room) {
  const { play } = player
  const lanesAt = lanePlace(play, size, width)
  const time = lanes(play, lanesAt)
  check(time)
  assert.deepEqual(unexplained(time), [])
  assert.deepEqual(crowded(time, width, lanesAt.height), [])
  let bars = 0
  for (let i = 0; i <= MOMENTS; i++) {
    player.seek((play.end * i) / MOMENTS)
    const cluster = clusterAt(play, player.moment)
    const height = boardHeight(cluster, size, room, play.requests.length > 0)
    const place = layout(play, cluster, player.moment, { size, width, height, still: false })
    assert.ok(place.first >= 1 && place.rows.slice(1).every(y => y > 0 && y < height))
    assert.ok(place.rowHeight >= LOWEST_ROW, `rows of ${place.rowHeight} pixels`)
    const still = board(play, player.moment, place)
    assert.deepEqual(crowded(still, width, height), [], `${size} at ${player.moment}`)
    const shown = flying(play, player.moment).filter(({ message: { from, to } }) =>
      [from, to].every(id => place.rows[id] > 0),
    )
    const drawn = [
      still,
      timers(play, player.moment, place),
      flights(play, player.moment, place, shown),
      pausedFlights(play, player.moment, place, spotsOf(shown, place)),
      table(cluster),
    ]
    drawn.forEach(check)
    assert.deepEqual(unexplained(drawn), [])
    if (place.isBar) bars++
  }
  return bars
}

/**
 * Checks that no attribute and no text of a drawing is made of something that is not there.
 * @param {ComponentChildren} drawn
 */
function check(drawn) {
  if (Array.isArray(drawn)) drawn.forEach(check)
  else if (drawn && typeof drawn === 'object') {
    const { children, ...props } = /** @type {VNode<Record<string, unknown>>} */ (drawn).props
    for (const [name, value] of Object.entries(props))
      assert.doesNotMatch(String(value), /NaN|undefined \S|null|Infinity/, name)
    for (const name of ['width', 'height', 'r']) assert.ok(!(Number(props[name]) < 0), `a negative ${name}`)
    check(children)
  } else assert.doesNotMatch(String(drawn ?? ''), /NaN|undefined|null|Infinity/)
}

/**
 * @param {ComponentChildren} drawn
 * @returns {string[]}
 */
function classesOf(drawn) {
  if (Array.isArray(drawn)) return drawn.flatMap(classesOf)
  if (!drawn || typeof drawn !== 'object') return []
  const { props } = /** @type {VNode<{class?: string}>} */ (drawn)
  return [...(props.class ?? '').split(' '), ...classesOf(props.children)]
}
