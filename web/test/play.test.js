import assert from 'node:assert/strict'
import { test } from 'node:test'
import { clusterAt, stage } from '../playback/play.js'
import { branch, logged, state, step } from './items.js'
/** @import { Item, MessageItem } from '../shared/trace.js' */

/** @type {(fields: Partial<MessageItem>) => MessageItem} */
const message = fields => ({ kind: 'message', at: 0, from: 1, to: 2, term: 1, type: 'Vote', ...fields })

/** @param {ReturnType<typeof stage>} play */
const flightsOf = play => [...new Set(play.flights.flat())]

test('a message is seen longer than it takes, and lands when it changes something', () => {
  const play = stage(
    branch(
      2,
      step('elect n1', 0),
      state(1),
      state(2),
      message({ arrives: 300 }),
      state(2, { at: 300, term: 2 }),
    ),
  )
  const [flight] = flightsOf(play)
  assert.ok(flight.lands - flight.leaves > 0.5)
  assert.equal(clusterAt(play, flight.lands - 0.01).members[1].term, 1)
  assert.equal(clusterAt(play, flight.lands).members[1].term, 2)
})

test('an idle minute takes little more than a second', () => {
  const play = stage(branch(2, step('run 60s', 0), state(1, { at: 60e6 })))
  assert.ok(play.end < 3)
  assert.ok(
    stage(branch(2, step('run 60s', 0), ...[1, 2, 3].map(s => state(1, { at: s * 1e6, deadline: s }))), {
      everySecond: true,
    }).end > play.end,
  )
})

test('the stage rests after a new leader', () => {
  const event = /** @type {Item} */ ({
    kind: 'event',
    event: 'became_leader',
    at: 0,
    node: 1,
    term: 1,
    fields: {},
    text: '',
  })
  const length = (/** @type {Item[]} */ ...items) =>
    stage(branch(2, step('elect n1', 0), ...items, step('run 1ms', 0))).end
  assert.ok(length(event) - length() >= 0.8)
})

test('a held message waits until it is released', () => {
  const play = stage(
    branch(
      2,
      step('hold n1->n2', 0),
      message({ held: 1, released: 5000, arrives: 5300 }),
      step('release', 5000),
      state(2, { at: 5300, term: 3 }),
    ),
  )
  const [flight] = flightsOf(play)
  assert.ok(flight.waits > 0)
  assert.ok(flight.lands >= flight.leaves + flight.waits)
})

test('of heartbeats that change nothing, one at a time is shown', () => {
  const beats = Array.from({ length: 100 }, (_, i) =>
    message({ type: 'Heartbeat', at: i * 100, arrives: i * 100 + 50 }),
  )
  const play = stage(branch(2, step('run 10ms', 0), ...beats))
  assert.ok(flightsOf(play).length > 0 && flightsOf(play).length < 10)
})

test('moments never go back', () => {
  const play = stage(
    branch(
      2,
      step('a', 0),
      message({ at: 10, arrives: 700 }),
      state(1, { at: 20, term: 2 }),
      state(2, { at: 20, deadline: 7 }),
      logged(2, '1:a', { at: 900 }),
    ),
  )
  assert.deepEqual(
    play.moments,
    play.moments.toSorted((a, b) => a - b),
  )
})
