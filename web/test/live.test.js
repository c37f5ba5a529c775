import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LIVE_MEMORY, Live } from '../live/live.js'
import { clusterAt } from '../playback/play.js'
import { LivePlayer } from '../playback/player.js'
import { pageTime } from '../live/watch.js'
import { entries, logged, state } from './items.js'
/** @import { Member } from '../shared/cluster.js' */
/** @import { Item, MessageItem } from '../shared/trace.js' */

/**
 * Returns a play that began at this moment, and what puts items into it. Their times are in seconds.
 * @param {number} passed how many seconds of the past the nodes tell
 */
function stage(passed = 0) {
  const began = pageTime() - passed * 1e6
  const live = new Live(3, began)
  live.greet()
  const add = (/** @type {number} */ seconds, /** @type {Item} */ item) =>
    live.add({ ...item, at: began + seconds * 1e6 })
  return { live, add }
}

/** @type {(fields: Partial<MessageItem>) => MessageItem} */
const append = fields => ({
  kind: 'message',
  at: 0,
  from: 1,
  to: 2,
  term: 1,
  type: 'Append',
  prev: 0,
  entries: 1,
  ...fields,
})

/**
 * Returns when the log of n2 gets this length.
 * @param {Live} live
 * @param {number} length
 */
const whenLong = ({ play }, length) =>
  play.moments[play.states.findIndex(({ members }) => members[1].log.length === length)]

test('an effect on another node is shown a flight behind its cause, and the next pause makes up for it', () => {
  const { live, add } = stage()
  add(1, logged(1, '1:a', { role: 'leader' }))
  add(1.001, append({}))
  add(1.002, logged(2, '1:a'))
  live.advance(1)
  live.advance(1.2)
  assert.equal(clusterAt(live.play, 1.2).members[0].log.length, 1)
  assert.equal(clusterAt(live.play, 1.2).members[1].log.length, 0)
  assert.equal(live.play.flights[1].length, 1)
  live.advance(2)
  const shown = whenLong(live, 1)
  assert.ok(shown > 1.3 && shown < 1.5, `${shown}`)
  add(3, logged(2, '1:a 1:b'))
  live.advance(3)
  live.advance(3.1)
  assert.ok(whenLong(live, 2) < 3.05)
})

test('a node that dies right after a report stays down', () => {
  const { live, add } = stage()
  add(0.5, state(1))
  live.advance(0.9)
  add(1, state(1, { commit: 1 }))
  add(1.01, { kind: 'away', at: 0, node: 1, why: 'connection refused' })
  live.advance(1.02)
  live.advance(2)
  assert.equal(clusterAt(live.play, 2).members[0].up, false)
})

test('a leader has an entry before it sends it, and followers know last that it is committed', () => {
  const { live, add } = stage()
  const heartbeat = append({ type: 'Heartbeat', commit: 1, entries: undefined })
  const reply = append({ from: 2, to: 1, type: 'AppendReply', ok: true, last: 1, entries: undefined })
  add(0.5, state(1, { role: 'leader' }))
  live.advance(1)
  add(1.001, append({}))
  add(1.002, reply)
  add(1.003, logged(1, '1:a', { role: 'leader', commit: 1 }))
  add(1.004, heartbeat)
  add(1.005, logged(2, '1:a', { commit: 1 }))
  for (let now = 1; now < 4; now += 0.1) live.advance(now)
  const when = (/** @type {(members: Member[]) => boolean} */ is) =>
    live.play.moments[live.play.states.findIndex(({ members }) => is(members))]
  const written = when(([leader]) => leader.log.length === 1)
  const committed = when(([leader]) => leader.commit === 1)
  const known = when(([, follower]) => follower.commit === 1)
  assert.ok(written < 1.2 && committed > 1.3 && known > committed + 0.3, `${[written, committed, known]}`)
})

test('flights are left out when the stage is two seconds late', () => {
  const { live, add } = stage()
  const at = (/** @type {number} */ i) => 1 + i / 100
  for (let i = 0; i < 100; i++) {
    add(at(i), state(1, { role: 'leader', from: i + 1, log: entries('1:a') }))
    add(at(i) + 0.001, append({ prev: i }))
    add(at(i) + 0.002, state(2, { from: i + 1, log: entries('1:a') }))
    add(
      at(i) + 0.003,
      append({ from: 2, to: 1, type: 'AppendReply', ok: true, last: i + 1, entries: undefined }),
    )
  }
  for (let now = 1; now < 6; now += 0.1) live.advance(now)
  assert.ok(whenLong(live, 100) < at(100) + 2.1)
  assert.equal(live.play.states.at(-1)?.members[1].log.length, 100)
})

test('what a node tells later of the past finds its place', () => {
  const { live, add } = stage(20)
  add(1, state(1, { term: 1 }))
  add(9, state(1, { term: 3 }))
  live.advance(20.1)
  add(5, state(2, { term: 2 }))
  live.advance(20.2)
  const terms = (/** @type {number} */ moment) => clusterAt(live.play, moment).members.map(({ term }) => term)
  assert.deepEqual(
    [terms(2), terms(6), terms(10)],
    [
      [1, 0, 0],
      [1, 2, 0],
      [3, 2, 0],
    ],
  )
})

test('a vote that is reported late stands before the leader that it elected', () => {
  const { live, add } = stage()
  const event = (/** @type {string} */ name, /** @type {number} */ node) =>
    /** @type {Item} */ ({
      kind: 'event',
      event: name,
      at: 0,
      node,
      term: 1,
      fields: { to: 'n1' },
      text: name,
      told: true,
    })
  add(1, event('became_candidate', 1))
  add(1.2, event('became_leader', 1))
  live.advance(2)
  add(1.1, event('vote_granted', 2))
  add(1.3, event('vote_granted', 3))
  live.advance(3)
  live.advance(4)
  const told = live.play.steps[0].effects.map(
    ({ item }) => 'node' in item && `n${item.node} ${'text' in item && item.text}`,
  )
  assert.deepEqual(told, ['n1 became_candidate', 'n2 vote_granted', 'n1 became_leader', 'n3 vote_granted'])
})

test('what is too old is forgotten, but not the state that it led to', () => {
  const { live, add } = stage()
  add(1, logged(1, '1:a', { role: 'leader' }))
  for (let second = 2; second < 2000; second++) {
    add(second, { kind: 'step', at: 0, text: `submit ${second}`, ok: true })
    live.advance(second + 0.1)
    live.advance(second + 0.2)
  }
  const { moments, states, steps, end } = live.play
  assert.ok(moments[0] >= end - 1.2 * LIVE_MEMORY && moments[0] < end - LIVE_MEMORY + 2)
  assert.ok(steps.length <= 1.2 * LIVE_MEMORY)
  assert.equal(states[0].members[0].log.length, 1)
})

test('one can look back while the cluster goes on, and return to now', () => {
  const { live } = stage()
  const player = new LivePlayer(live)
  live.advance(10)
  player.tick(0.016)
  assert.equal(player.moment, 10)
  player.seek(4)
  live.advance(11)
  player.tick(0.5)
  assert.equal(player.moment, 4.5)
  player.toggle()
  player.tick(0.5)
  assert.equal(player.moment, 4.5)
  player.goToNow()
  live.advance(12)
  player.tick(0.016)
  assert.equal(player.moment, 12)
})
