/** The script of live nodes, run in the simulator. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { newCluster } from '../shared/cluster.js'
import { stage } from '../playback/play.js'
import { replayOf } from '../live/replay.js'
import { simulator } from '../playback/simulator.js'
import { cluster, state } from './items.js'
import { simulatorBytes } from './module.js'

const source = await simulator(await simulatorBytes())

const done = text => ({ kind: 'done', text })
const leads = (leader, term, node = leader) => state(node, { leader, term, table: { voters: [1, 2, 3] } })
const away = node => ({ kind: 'away', node, why: 'Connection refused' })

/** Returns the script of items that are 100 ms apart, and what the simulator makes of it. */
async function replayed(items, { start = newCluster(3), profile = 'modern' } = {}) {
  const timed = items.map((item, i) => ({ ...item, at: i * 100_000 }))
  const script = replayOf(start, timed, profile)
  const { branches, errors } = await source.load(script)
  assert.deepEqual(errors, [], script)
  assert.ok(
    branches[0].items.every(item => item.kind !== 'step' || item.ok),
    script,
  )
  const leaders = branches[0].items.filter(item => item.event === 'became_leader').map(item => item.node)
  const { members } = stage(branches[0]).states.at(-1)
  const values = ({ log }) => Array.from({ length: log.length }, (_, i) => log.at(i + 1).value ?? '').join('')
  return { script, leaders, values: members.map(values), up: members.map(member => member.up) }
}

for (const profile of ['modern', 'paper'])
  for (const [first, second] of [
    [1, 2],
    [1, 3],
    [3, 1],
  ])
    test(`with ${profile}, n${first} crashes as the leader, and n${second} follows it`, async () => {
      const items = [leads(first, 1), done('submit a'), away(first), leads(second, 2), done('submit b -> ok')]
      const { leaders, values, up } = await replayed(items, { profile })
      assert.deepEqual(leaders, [first, second])
      assert.deepEqual([values[first - 1], values[second - 1]], ['a', 'ab'])
      assert.equal(up[first - 1], false)
    })

test('a line that was refused is left out, and a crash that no line has caused is in', async () => {
  const refused = { kind: 'step', text: 'restart n2', ok: true }
  const items = [leads(1, 1), refused, away(3), away(3), done('submit a'), leads(1, 1, 3)]
  const { script, values } = await replayed(items)
  assert.doesNotMatch(script, /restart n2/)
  assert.deepEqual(values, ['a', 'a', 'a'])
})

test('a transfer goes to the node that it went to, and a value to the node that got it', async () => {
  const items = [
    leads(1, 1),
    done('transfer'),
    leads(3, 2),
    done('isolate n3'),
    done('submit x via=n3 nowait'),
  ]
  const { leaders, values } = await replayed(items)
  assert.deepEqual(leaders, [1, 3])
  assert.deepEqual(values, ['', '', 'x'])
})

for (const submit of ['submit x', 'submit x nowait'])
  test(`“${submit}” goes to a leader that is cut off, as long as that was seen to lead`, async () => {
    const leader = (node, term) => ({ ...leads(node, term), role: 'leader' })
    const isolated = {
      kind: 'link',
      cut: [
        [1, 2],
        [2, 1],
        [1, 3],
        [3, 1],
      ],
    }
    const halfSecond = Array(5).fill(state(2, { leader: 1 }))
    const items = [
      leader(1, 1),
      state(3),
      done('isolate n1'),
      isolated,
      ...halfSecond,
      done(submit),
      state(1),
      leader(2, 2),
    ]
    const { leaders, values, script } = await replayed(items)
    assert.deepEqual(leaders, [1, 2])
    assert.deepEqual(values, ['x', '', ''], script)
  })

test('an arrow stays if it is a link, or in a value', async () => {
  const items = [leads(1, 1), done('cut n1 -> n2'), done('submit "a -> b" as=W -> ok')]
  assert.deepEqual((await replayed(items)).values, ['a -> b', '', 'a -> b'])
})

test('a leader that is found to hang has stopped before the election', async () => {
  const hangs = { kind: 'away', node: 1, why: 'timed out' }
  const { leaders, values } = await replayed([leads(1, 1), leads(2, 2), hangs, done('submit a')])
  assert.deepEqual(leaders, [1, 2])
  assert.deepEqual(values, ['', 'a', 'a'])
})

test('the lab tells of a restart whose node has crashed again, and lost its reports', async () => {
  const lab = event => ({ kind: 'event', event, node: 3, fields: {} })
  const { values, up } = await replayed([
    leads(1, 1),
    lab('crashed'),
    lab('started'),
    done('submit a'),
    lab('crashed'),
  ])
  assert.deepEqual([values[2], up[2]], ['a', false])
})

test('what is too old to be remembered is set up first', async () => {
  const start = cluster(3, state(2, { role: 'leader', term: 4 }), state(3), away(1))
  const { leaders, values } = await replayed([done('submit a')], { start })
  assert.deepEqual(leaders, [2])
  assert.deepEqual(values, ['', 'a', 'a'])
})
