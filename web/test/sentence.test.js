import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inGroups, sentence } from '../playback/sentence.js'
import { cluster, logged, state } from './items.js'
/** @import { Item } from '../shared/trace.js' */

/**
 * @param {number} nodes
 * @param {Item[]} items
 */
const said = (nodes, ...items) => sentence(cluster(nodes, ...items)).join(' ')

const leader = { role: /** @type {const} */ ('leader'), term: 2, voted: 1 }

test('an election', () => {
  const candidate = state(3, { role: 'candidate', term: 2, voted: 3 })
  const others = [state(1), state(2), state(4), state(5)]
  assert.equal(said(5, ...others, candidate), 'n3 asks for votes in term 2. 1 of 5 says yes; 3 are needed.')
  assert.equal(
    said(5, ...others, candidate, state(1, { term: 2, voted: 3 })),
    'n3 asks for votes in term 2. 2 of 5 say yes; 3 are needed.',
  )
  assert.equal(
    said(5, ...others, candidate, state(1, { role: 'candidate', term: 2, voted: 1 })),
    'n1 and n3 ask for votes in term 2. 3 of 5 are needed.',
  )
  assert.equal(
    said(3, state(1), state(2), state(3, { role: 'pre-candidate' })),
    'n3 asks whether it could win. 2 of 3 are needed.',
  )
  assert.equal(
    said(3, state(1, { up: false }), state(2, { paused: true }), state(3, { role: 'pre-candidate' })),
    'Nothing can be committed. Nobody leads, as n1 is down and n2 is paused: 2 of 3 are needed.',
  )
})

test('an old leader does not hide an election in a later term', () => {
  assert.equal(
    said(3, state(1, { role: 'leader' }), state(2), state(3, { role: 'candidate', term: 2, voted: 3 })),
    'n3 asks for votes in term 2. 1 of 3 says yes; 2 are needed.',
  )
})

test('an entry of streams is named by its first stream', () => {
  const writes = (/** @type {[string, number][]} */ ...streams) =>
    said(
      3,
      state(1, { ...leader, commit: 0, durable: 1, from: 1, log: [{ term: 2, streams }] }),
      state(2),
      state(3),
    )
  assert.match(writes(['orders', 500]), /“orders ×500” is on 1 of 3 disks/)
  assert.match(writes(['orders', 2], ['mails', 1]), /“orders ×2 …” is on/)
})

test('a client says who it is before its first value', () => {
  const writes = state(1, { ...leader, commit: 0, durable: 1, from: 1, log: [{ term: 2, session: true }] })
  assert.equal(said(3, writes, state(2), state(3)), 'n1 leads term 2. A client begins its session.')
})

test('nobody leads', () => {
  const down = { up: false }
  assert.equal(
    said(3, state(1), state(2, down), state(3, down)),
    'Nothing can be committed. Nobody leads, as n2 and n3 are down: 2 of 3 are needed.',
  )
  assert.equal(
    said(3, state(1, { term: 0 }), state(2, { term: 0 }), state(3, { term: 0 })),
    'Nobody leads. The nodes have just met.',
  )
})

test('two lead', () => {
  assert.equal(
    said(3, state(1, { role: 'leader' }), state(2, { term: 2 }), state(3, { role: 'leader', term: 2 })),
    'n3 leads term 2. n1 still believes it leads term 1.',
  )
})

test('a node without a vote', () => {
  assert.equal(
    said(3, state(1, leader), state(2, { role: 'quarantined' }), state(3)),
    'n1 leads term 2. n2 lost its disk: it has no vote until readmitted.',
  )
})

test('an entry that is not final', () => {
  const [all, some] = ['1:a 2:d', '1:a']
  assert.equal(
    said(3, logged(1, all, { ...leader, commit: 1 }), logged(2, some), logged(3, some)),
    'n1 leads term 2. “d” is on 1 of 3 disks; 2 are needed.',
  )
  assert.equal(
    said(3, logged(1, all, { ...leader, commit: 1 }), logged(2, all), logged(3, some)),
    'n1 leads term 2. “d” is on 2 of 3 disks.',
  )
})

test('an entry of an older term does not count, and is named before those that all nodes have', () => {
  const [all, some] = ['1:a 2:b', '1:a']
  const items = [
    logged(1, all, { ...leader, term: 4 }),
    logged(2, all),
    logged(3, all),
    logged(4, some),
    logged(5, some),
  ]
  assert.equal(
    said(5, ...items),
    'n1 leads term 4. “b” is on 3 disks, but of an older term: it does not count yet.',
  )
})

test('a node is down or behind', () => {
  const [all, some] = ['1:a 1:b', '1:a']
  const first = logged(1, all, { ...leader, commit: 2 })
  assert.equal(
    said(3, first, logged(2, all), state(3, { up: false })),
    'n1 leads term 2. n3 is down. 2 of 3 are enough.',
  )
  assert.equal(said(3, first, logged(2, all), logged(3, some)), 'n1 leads term 2. n3 is 1 entry behind.')
})

test('a leader does not reach all nodes', () => {
  const members = [1, 2, 3].map(id => logged(id, '1:a', { commit: 1 }))
  const cut = (/** @type {[number, number][]} */ ...links) =>
    /** @type {Item} */ ({
      kind: 'link',
      at: 0,
      cut: links.flatMap(([a, b]) => [
        [a, b],
        [b, a],
      ]),
    })
  const first = logged(1, '1:a', { ...leader, commit: 1 })
  assert.equal(
    said(3, ...members, first, cut([3, 1], [3, 2])),
    'n1 leads term 2. n3 is cut off. 2 of 3 are enough.',
  )
  assert.equal(
    said(3, ...members, first, cut([1, 2], [1, 3])),
    'Nothing can be committed. n1 leads term 2, but it reaches 1 of 3 nodes: 2 are needed.',
  )
})

test('all is well', () => {
  const items = [1, 2, 3].map(id => logged(id, '1:a 1:b', { commit: 2 }))
  assert.equal(
    said(3, ...items, logged(1, '1:a 1:b', { ...leader, commit: 2 })),
    'n1 leads term 2. All three hold the same 2 entries.',
  )
  assert.equal(said(3, state(1, leader), state(2), state(3)), 'n1 leads term 2. Nothing is written yet.')
})

test('the diagnosis of live nodes is never hidden by logs that agree', () => {
  const level = [1, 2, 3].map(id => logged(id, '1:a', { commit: 1 }))
  const full = { level: 3, text: 'n1 leads term 2, but refuses all records: too many disks are full' }
  const refusing = logged(1, '1:a', { ...leader, commit: 1, health: full })
  const leading = logged(1, '1:a', { ...leader, commit: 1 })
  assert.equal(
    said(3, ...level, refusing),
    'Nothing can be committed. n1 leads term 2, but it refuses all records: too many disks are full.',
  )
  assert.match(said(3, ...level, refusing, leading), /All three hold the same/)
  const slow = logged(2, '1:a', { commit: 1, health: { level: 2, text: 'n2: the disk is full.' } })
  assert.equal(said(3, ...level, leading, slow), 'n1 leads term 2. n2: the disk is full.')
})

test('a broken invariant goes first', () => {
  const broken = /** @type {Item} */ ({
    kind: 'broken',
    at: 0,
    invariant: 'StateMachineSafety',
    text: 'n1 and n3 differ at 2',
    cells: [],
  })
  assert.equal(
    said(3, state(1, leader), state(2), state(3), broken),
    'State machine safety is broken. n1 and n3 differ at 2.',
  )
})

test('numbers have a space before each three digits', () => {
  assert.deepEqual([7, 912, 4362, 1234567].map(inGroups), ['7', '912', '4 362', '1 234 567'])
})

test('a cluster that forms waits for its nodes', () => {
  const forming = { role: /** @type {const} */ ('forming'), term: 0 }
  assert.equal(said(3, state(1, forming), state(2, forming)), 'Nobody leads. n3 has not come yet.')
  assert.equal(said(3, state(1, forming)), 'Nobody leads. n2 and n3 have not come yet.')
})

test('no live node answers', () => {
  const silence = /** @type {Item} */ ({ kind: 'silence', at: 0, since: '14:02:11' })
  assert.equal(said(3, state(1, leader), state(2), silence), 'No node answers since 14:02:11.')
  assert.notEqual(said(3, state(1, leader), silence, state(1, leader)), 'No node answers since 14:02:11.')
})

test('a slow disk while much is written, and a node that is far behind', () => {
  const long = Array.from({ length: 300 }, (_, i) => `1:${i}`).join(' ')
  const all = [1, 2, 3].map(id => logged(id, long, { commit: 300, sync: id === 2 ? 56_000 : 800 }))
  const first = logged(1, long, { ...leader, commit: 300, sync: 900 })
  assert.deepEqual(sentence(cluster(3, ...all, first), true), [
    'n1 leads term 2.',
    'n2’s disk is slow: 56 ms for a sync.',
  ])
  assert.equal(said(3, ...all, first), 'n1 leads term 2. All three hold the same 300 entries.')
  const late = logged(3, '1:0', { commit: 1 })
  assert.equal(said(3, ...all, first, late), 'n1 leads term 2. n3 is 299 entries behind.')
})

test('where much is written, single entries do not count', () => {
  const busy = cluster(3, logged(1, '1:a 1:b', { ...leader, commit: 1 }), logged(2, '1:a'), logged(3, '1:a'))
  assert.equal(sentence(busy, true).join(' '), 'n1 leads term 2. All three are level.')
})

test('only voters count, and each node counts by its own log', () => {
  const table = { voters: [1, 2, 3], learners: [4] }
  const rest = [2, 3, 4].map(id => logged(id, '1:a', { commit: 1, leader: 1, table }))
  const leads = (/** @type {string} */ log, own = table) =>
    logged(1, log, { role: 'leader', commit: 1, table: own })
  assert.equal(said(5, ...rest, leads('1:a')), 'n1 leads term 1. n4 has the log, but no vote.')
  assert.equal(
    said(5, ...rest, leads('1:a 1:b'), logged(4, '1:a 1:b')),
    'n1 leads term 1. “b” is on 1 of 3 disks; 2 are needed.',
  )
  assert.equal(
    said(5, ...rest, leads('1:a', { voters: [1, 2, 4], learners: [] }), state(3, { up: false })),
    'n1 leads term 1. All three hold the same entry.',
  )
  const asks = state(2, { role: 'candidate', term: 2, voted: 2, table: { voters: [1, 2, 3, 4] } })
  assert.equal(
    said(5, ...rest, leads('1:a'), asks),
    'n2 asks for votes in term 2. 1 of 4 says yes; 3 are needed.',
  )
})
