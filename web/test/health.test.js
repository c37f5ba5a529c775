import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findings, verdict } from '../playback/health.js'
import { sentence } from '../playback/sentence.js'
import { cluster, logged, state } from './items.js'

const leader = { role: 'leader', term: 2 }
const down = { up: false }
const said = (...items) => sentence(cluster(3, ...items)).join(' ')

test('an election that cannot be won does not hide the outage', () => {
  assert.equal(
    said(state(1, { role: 'candidate', term: 9, voted: 1 }), state(2, down), state(3, down)),
    'Nothing can be committed. Nobody leads, as n2 and n3 are down: 2 of 3 are needed.',
  )
  const cut = [1, 2, 3].flatMap(a => [1, 2, 3].filter(b => b !== a).map(b => [a, b]))
  assert.match(
    said(state(1, { role: 'candidate' }), state(2), state(3), { kind: 'link', at: 0, cut }),
    /^Nothing can be committed. Nobody leads, as no side has more than 1 of 3/,
  )
})

test('neither does an entry on its way, or a node that lost its state', () => {
  assert.equal(
    said(logged(1, '2:a', leader), state(2, down), state(3, { role: 'quarantined' })),
    'Nothing can be committed. n1 leads term 2, but n2 is down and n3 has lost its state: 2 of 3 are needed.',
  )
})

test('a diagnosis from before the election is no outage', () => {
  const health = { level: 3, text: 'no leader: an election is in progress' }
  assert.match(said(state(1, { ...leader, health }), state(2), state(3)), /^n1 leads term 2\./)
})

test('the verdict has the words of explain', () => {
  const of = (...items) => verdict(cluster(3, state(1, leader), state(2), state(3), ...items))
  assert.equal(of(), 'healthy')
  assert.equal(of(state(3, down)), 'degraded')
  assert.equal(of(state(3, { health: { level: 2, text: 'Timers are frozen.' } })), 'degraded')
  assert.equal(of(state(2, down), state(3, down)), 'no quorum')
  assert.equal(of(state(1)), 'no quorum')
  assert.equal(of({ kind: 'silence', at: 0, since: '12:00:00' }), 'no answer')
})

test('each finding is listed once, and none of a node that is down', () => {
  const health = text => ({ health: { level: 2, text } })
  const nodes = [state(1, health('a')), state(2, { ...leader, ...health('b') }), state(3, health('a'))]
  assert.deepEqual(findings(cluster(4, ...nodes, state(4, { ...down, ...health('c') }))), ['b', 'a'])
})

test('what the headline says is no finding, so that the advice comes first', () => {
  const refuses = { level: 3, text: 'n1 leads term 2, but refuses all records: too many disks are full' }
  const advice = { level: 2, text: 'n2: the disk is full. Make space there.' }
  const nodes = [state(1, { ...leader, health: refuses }), state(2, { health: advice }), state(3)]
  assert.deepEqual(findings(cluster(3, ...nodes)), [advice.text])
})
