import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Player, waysOf } from '../playback/player.js'
import { continued } from '../playback/script.js'
import { simulator } from '../playback/simulator.js'
import { simulatorBytes } from './module.js'

const source = await simulator(await simulatorBytes())
const HEAD = 'title "t"\ncluster n1 n2 n3 profile=paper timers=manual'

async function atEnd(script) {
  const trace = await source.load(script)
  assert.deepEqual(trace.errors, [])
  const player = new Player(waysOf(trace, script, false))
  player.seek(player.play.end)
  return player
}

for (const [what, lines, text] of [
  ['a check', 'elect n1 win\nexpect n1 term=9', 'expect n1 term=9'],
  ['a step that takes time', 'elect n1 win\nwait leader = n2 within 1s', 'wait leader = n2 within 1s'],
  [
    'the final check',
    'mutant ignore-log-in-votes on\nelect n1 win\ncut n1 | n3\nsubmit a -> ok\ncrash n1\nheal\nelect n3 win',
    undefined,
  ],
]) {
  test(`one can step back from ${what} that fails, and go on without it`, async () => {
    const player = await atEnd(`${HEAD}\n${lines}\n`)
    const failed = player.failure()
    assert.equal(failed.text, text ?? 'end')
    const script = continued(HEAD, player.play, player.moment, ['crash n2'])
    assert.ok(!script.split('\n').includes(failed.text))
    assert.ok((await atEnd(script)).play.steps.some(({ item }) => item.text === 'crash n2'))
    player.step(-1)
    assert.equal(player.failure(), undefined)
  })
}
