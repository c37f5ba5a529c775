/** What a student does leads somewhere, and the board shows what the lab has done to a node. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { holders, leaders, majority, roleOf, runs, voters } from '../shared/cluster.js'
import { waitsForTimers } from '../playback/health.js'
import { face } from '../board/layout.js'
import { Live } from '../live/live.js'
import { clusterAt } from '../playback/play.js'
import { waysOf } from '../playback/player.js'
import { continued, gestures, prolonged, withTimers } from '../playback/script.js'
import { sentence } from '../playback/sentence.js'
import { simulator } from '../playback/simulator.js'
import { cluster, logged, state } from './items.js'
import { simulatorBytes } from './module.js'

const source = await simulator(await simulatorBytes())

const wayOf = async script => waysOf(await source.load(script), script, true)[0]
const canVote = member => runs(member) && member.role !== 'quarantined'
const last = ({ play }) => play.states.at(-1)
const event = (name, node, more) => ({
  kind: 'event',
  event: name,
  at: 0,
  node,
  term: 1,
  fields: {},
  text: name,
  ...more,
})

test('in every lesson, an election follows a click that crashes the first leader', async () => {
  let elections = 0
  for (const { name, text } of await source.scenarios()) {
    const way = await wayOf(text)
    const isLevel = now => leaders(now).length === 1 && now.cut.length === 0 && voters(now).every(canVote)
    const moment = way.play.steps.map(step => step.moment).find(at => isLevel(clusterAt(way.play, at)))
    if (moment === undefined) continue
    const before = clusterAt(way.play, moment)
    const [leader] = leaders(before)
    const [crash] = gestures(before, leader.id)
    const script = continued(way.head, way.play, moment, withTimers({ way, moment }, crash.lines))
    const after = last(await wayOf(prolonged(script)))
    assert.equal(waitsForTimers(after), false, name)
    const isHeld = /^hold /m.test(script)
    if (isHeld || voters(before).length - 1 < majority(before)) continue
    assert.ok(leaders(after)[0]?.term > leader.term, name)
    elections++
  }
  assert.ok(elections > 50, `${elections} lessons`)
})

test('a typed line leaves the timers stopped, and the page can tell', async () => {
  const head = 'cluster n1 n2 n3 timers=manual\nelect n1 win\n'
  const waits = async lines => waitsForTimers(last(await wayOf(`${head}${lines}\nrun 1s\nend as-is`)))
  assert.deepEqual(await Promise.all(['crash n1', 'isolate n1', 'crash n2', 'crash n1 n2'].map(waits)), [
    true,
    true,
    false,
    false,
  ])
})

test('a wiped node has an empty row, however the line names it', async () => {
  const script =
    'cluster n1 n2 n3 timers=manual\nelect n1 win\nsubmit a\nsettle\nlet L = leader\ncrash $L\nwipe $L log\nend as-is'
  assert.equal(last(await wayOf(script)).members[0].log.length, 0)
  const away = { kind: 'away', at: 0, node: 2, why: 'Connection refused' }
  const live = cluster(3, logged(1, '1:a'), logged(2, '1:a'), away, event('wiped', 2))
  assert.equal(holders(live, 1, { term: 1 }), 1)
})

test('a live node is down only if something shows that', () => {
  const away = why => ({ kind: 'away', at: 0, node: 2, why })
  const said = (...items) => {
    const now = cluster(3, state(1, { role: 'leader' }), state(2), state(3), ...items)
    return [roleOf(now, now.members[1]), sentence(now)[1].split('.')[0]]
  }
  assert.deepEqual(said(away('timed out')), ['unknown', 'n2 does not answer'])
  assert.deepEqual(said(event('paused', 2), away('timed out')), ['paused', 'n2 is paused'])
  assert.deepEqual(said(away('broken pipe'), away('Connection refused')), ['down', 'n2 is down'])
  assert.deepEqual(said(event('crashed', 2), away('broken pipe')), ['down', 'n2 is down'])
})

test('an empty value does not look like a no-op', () => {
  assert.deepEqual([{ noop: true }, { value: '' }, { value: ' ' }].map(face), ['', '“”', '“ ”'])
})

test('the live story never has an effect before its cause', () => {
  const live = new Live(3, 0)
  const told = (name, node, at) => event(name, node, { at: at * 1e6, told: true })
  const vote = { kind: 'message', at: 2e6, from: 1, to: 2, term: 1, type: 'Vote' }
  const lines = () => live.play.steps[0].effects.map(({ item }) => item.event ?? item.kind)
  live.add({ kind: 'away', at: 1e6, node: 2, why: '' })
  live.advance(1.5)
  // The board shows n2 a flight late, and n3 reports late.
  for (const item of [
    vote,
    told('refuses', 2, 2.001),
    told('backtracks', 1, 2.003),
    state(2, { at: 2.05e6 }),
  ])
    live.add(item)
  live.advance(2.2)
  assert.deepEqual(lines(), ['away'])
  live.add(told('votes', 3, 2.002))
  live.advance(3)
  assert.deepEqual(lines(), ['away', 'back', 'refuses', 'votes', 'backtracks'])
})
