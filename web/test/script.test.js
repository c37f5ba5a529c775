import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fromFragment, toFragment } from '../page/link.js'
import { stage } from '../playback/play.js'
import { continued, gestures, hasFuture, prolonged, submission, valuesOf } from '../playback/script.js'
import { branch, cluster, state, step } from './items.js'
/** @import { Item } from '../shared/trace.js' */

const head = 'title "T"\ncluster n1 n2'
const play = stage({
  ...branch(
    2,
    step('elect n1 win', 0),
    step('never leader = n2 until done', 800),
    step('submit a', 800),
    step('run 5ms', 1500),
  ),
  time: 6500,
})

test('a gesture goes on from the moment at which it is made', () => {
  const at = (/** @type {number} */ time) =>
    continued(head, play, play.clock.whenLeaving(time), ['crash n1']).split('\n').slice(2, -3)
  assert.deepEqual(at(300), ['first 300us of elect n1 win', 'crash n1'])
  assert.deepEqual(at(1000), ['elect n1 win', 'background submit a', 'run 200us', 'crash n1'])
  assert.deepEqual(at(2500), ['elect n1 win', 'submit a', 'run 1ms', 'crash n1'])
  assert.deepEqual(
    at(2800),
    ['elect n1 win', 'submit a', 'run 2ms', 'crash n1'],
    'nothing happens until then',
  )
  assert.deepEqual(at(6500), ['elect n1 win', 'submit a', 'run 5ms', 'crash n1'])
})

test('a script that goes on by hand gets more time, up to a minute', () => {
  let script = /** @type {string | null} */ (continued(head, play, 0, ['heal']))
  assert.match(String(script), /run 700ms\nend as-is\n$/)
  script = prolonged(String(script))
  assert.match(String(script), /run 1700ms\nend as-is\n$/)
  let times = 0
  for (; script !== null; times++) script = prolonged(script)
  assert.equal(times, 60)
  assert.equal(prolonged('cluster n1 n2 n3\nend as-is\n'), null)
})

test('a way that one leaves at its end has no future', () => {
  assert.equal(hasFuture(play, 0), true)
  assert.equal(hasFuture(play, play.end), false)
})

test('any value can be submitted', () => {
  assert.equal(submission('d', 2), 'submit d via=n2 nowait')
  assert.equal(submission('via=n1', 2), 'submit "via=n1" via=n2 nowait')
  assert.equal(submission('say "hi" \\o/', 2), 'submit "say \\"hi\\" \\\\o/" via=n2 nowait')
})

test('what one can do depends on the node', () => {
  const link = /** @type {Item} */ ({
    kind: 'link',
    at: 0,
    cut: [
      [1, 2],
      [2, 1],
    ],
  })
  const names = (/** @type {Item[]} */ ...items) =>
    gestures(cluster(2, ...items), 1).map(gesture => gesture.name)
  assert.deepEqual(names(state(1, { role: 'leader' })), ['crash', 'pause', 'isolate', 'wipe', 'remove'])
  assert.deepEqual(names(state(1, { paused: true }), link), ['crash', 'resume', 'heal', 'wipe', 'lead'])
  assert.deepEqual(names(state(1, { up: false })), ['restart', 'wipe'])
})

test('a link holds the whole script', async () => {
  const shared = {
    script: 'title "„Ünï“"\n' + 'submit x\n'.repeat(50_000),
    seed: 7,
    branch: 'a b',
    moment: 1 / 3,
    isPaused: true,
  }
  const fragment = await toFragment(shared)
  assert.ok(fragment.length < 4000)
  assert.deepEqual(await fromFragment(fragment), shared)
  assert.equal(await fromFragment('scenario=election'), null)
})

test('the values of a submit are read as at the prompt', () => {
  assert.deepEqual(valuesOf(`a "b \\"c\\"" 'd e' x=1 "via=n1" # f`), ['a', 'b "c"', 'd e', 'x=1', 'via=n1'])
  for (const text of ['', 'a via=n1', 'a -> ok', '"open']) assert.equal(valuesOf(text), null, text)
})
