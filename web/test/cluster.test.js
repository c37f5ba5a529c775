import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isRepaired, newCluster, reduce, sides } from '../shared/cluster.js'
import { entries, logged, state } from './items.js'
/** @import { Cluster } from '../shared/cluster.js' */
/** @import { Item } from '../shared/trace.js' */

/** @param {Cluster} cluster */
const values = ({ members: [{ log }] }) =>
  Array.from({ length: log.length }, (_, i) => log.at(i + 1)?.value).join('')

test('a log that is cut and written again leaves the older states as they were', () => {
  const first = reduce(newCluster(1), logged(1, '1:a 1:b'))
  const second = reduce(first, state(1, { from: 3, log: entries('1:c') }))
  const third = reduce(second, state(1, { from: 2, log: entries('2:d 2:e 2:f') }))
  const fork = reduce(first, state(1, { from: 3, log: entries('1:x') }))
  assert.deepEqual([first, second, third, fork].map(values), ['ab', 'abc', 'adef', 'abx'])
})

test('a state without a log keeps the log', () => {
  const before = reduce(newCluster(1), logged(1, '1:a'))
  assert.equal(values(reduce(before, state(1, { role: 'leader' }))), 'a')
})

test('a log that is trimmed begins later, and grows as before', () => {
  const trimmed = reduce(reduce(newCluster(1), logged(1, '1:a 1:b 1:c')), state(1, { first: 3 }))
  const [{ log }] = trimmed.members
  assert.deepEqual([log.first, log.length, log.at(2), log.at(3)?.value], [3, 3, undefined, 'c'])
  const longer = reduce(trimmed, state(1, { first: 3, from: 4, log: entries('1:d') }))
  assert.equal(values(longer), 'cd')
})

test('a timer was set when its deadline changed', () => {
  const set = reduce(newCluster(1), state(1, { at: 100, deadline: 900 }))
  const other = reduce(set, state(1, { at: 300, deadline: 900, commit: 1 }))
  assert.equal(other.members[0].armed, 100)
  assert.equal(reduce(other, state(1, { at: 400, deadline: 1200 })).members[0].armed, 400)
})

test('the sides of a partition are those between which nothing passes, not even through others', () => {
  const both = (/** @type {[number, number][]} */ ...links) =>
    links.flatMap(
      ([a, b]) =>
        /** @type {[number, number][]} */ ([
          [a, b],
          [b, a],
        ]),
    )
  assert.deepEqual(sides([1, 2, 3], []), [[1, 2, 3]])
  assert.deepEqual(sides([1, 2, 3], both([1, 2], [1, 3])), [[1], [2, 3]])
  assert.deepEqual(sides([1, 2, 3], both([1, 3])), [[1, 2, 3]])
  assert.deepEqual(
    sides(
      [1, 2, 3],
      [
        [1, 2],
        [1, 3],
      ],
    ),
    [[1, 2, 3]],
  )
  assert.deepEqual(sides([1, 2, 3, 4, 5], both([1, 2], [1, 3], [1, 4], [5, 2], [5, 3], [5, 4])), [
    [1, 5],
    [2, 3, 4],
  ])
})

test('a log is repaired from the first refusal until the leader knows the last common entry', () => {
  const peers = (/** @type {number} */ match, /** @type {number} */ next) =>
    state(1, { role: 'leader', term: 2, peers: { 2: { match, next } } })
  const refusal = /** @type {Item} */ ({
    kind: 'event',
    event: 'append_rejected',
    at: 0,
    node: 2,
    term: 2,
    fields: {},
    text: '',
  })
  const seen = (/** @type {Item[]} */ ...items) => {
    const {
      members: [leader, follower],
    } = items.reduce(reduce, newCluster(2))
    return isRepaired(leader, follower)
  }
  const follower = state(2, { term: 2 })
  assert.equal(seen(follower, peers(0, 4)), false)
  assert.equal(seen(follower, peers(0, 4), refusal), true)
  assert.equal(seen(follower, refusal, peers(3, 4)), false)
})

test('a repair is over when the follower accepts entries, though more are in flight', () => {
  const event = (/** @type {string} */ name) =>
    /** @type {const} */ ({ kind: 'event', event: name, at: 0, node: 2, term: 1, fields: {}, text: '' })
  const leads = state(1, { role: 'leader', peers: { 2: { match: 3, next: 5 } } })
  const { members } = [leads, state(2), event('append_rejected'), event('append_accepted')].reduce(
    reduce,
    newCluster(2),
  )
  assert.equal(isRepaired(members[0], members[1]), false)
})
