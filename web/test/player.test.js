import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Player, waysOf } from '../playback/player.js'
import { folded } from '../page/story.js'
import { branch, state, step } from './items.js'
/** @import { Effect } from '../playback/play.js' */
/** @import { AskItem, Item } from '../shared/trace.js' */

/** @type {AskItem} */
const ask = { kind: 'ask', at: 500, question: 'Is c lost?', options: ['yes', 'no'], answer: 'no' }

/** @param {Item[][]} ways */
const player = (...ways) =>
  new Player(
    waysOf(
      {
        title: '',
        cite: '',
        seed: 1,
        head: '',
        errors: [],
        branches: ways.map(items => branch(2, ...items)),
      },
      '',
      false,
    ),
  )

const items = [
  step('elect n1', 0),
  state(1, { at: 400, term: 2 }),
  step('ask', 500),
  ask,
  step('crash n1', 500),
  state(1, { at: 900, up: false }),
]

test('a play stops at a question, and goes on after the answer was seen', () => {
  const one = player(items)
  one.tick(100)
  assert.equal(one.question()?.item, ask)
  const { moment } = one
  one.tick(100)
  assert.equal(one.moment, moment)
  one.answer('yes')
  assert.equal(one.question(), undefined)
  assert.equal(one.answered()?.item, ask)
  one.tick(1.4)
  assert.equal(one.moment, moment)
  one.tick(0.2)
  one.tick(100)
  assert.equal(one.isOver, true)
  assert.equal(one.isPlaying, false)
})

test('one can go on without an answer, and is asked again after going back', () => {
  const one = player(items)
  one.tick(100)
  one.step(1)
  assert.equal(one.question(), undefined)
  assert.equal(one.isPlaying, false)
  one.seek(0)
  one.isPlaying = true
  one.tick(100)
  assert.equal(one.question()?.item, ask)
})

test('steps forth and back meet the same moments', () => {
  const one = player(items)
  const forth = []
  for (; !one.isOver; one.step(1)) forth.push(one.moment)
  const back = []
  for (one.step(-1); one.moment > 0; one.step(-1)) back.push(one.moment)
  assert.deepEqual([...back, 0].reverse(), forth)
})

test('time stops where an invariant is broken, and goes on from there', () => {
  /** @type {Item} */
  const broken = {
    kind: 'broken',
    at: 600,
    invariant: 'StateMachineSafety',
    text: '',
    cells: [
      [1, 2],
      [2, 2],
    ],
  }
  const one = player([
    step('run 1ms', 0),
    state(1, { at: 400, term: 2 }),
    broken,
    state(1, { at: 900, term: 3 }),
  ])
  one.tick(100)
  assert.equal(one.isPlaying, false)
  assert.equal(one.isOver, false)
  one.toggle()
  one.tick(100)
  assert.equal(one.isOver, true)
})

test('another way begins where the two part', () => {
  const one = player(items, [...items.slice(0, 4), step('restart n1', 500), state(1, { at: 800 })])
  one.seek(one.play.end)
  one.choose(1)
  assert.equal(one.moment, one.play.steps[2].moment)
})

test('refusals that repeat fold into the last one', () => {
  const event = (/** @type {number} */ node, /** @type {string} */ kind) =>
    /** @type {Effect} */ ({
      moment: 0,
      item: { kind: 'event', event: kind, at: 0, node, term: 1, fields: {}, text: '' },
    })
  const told = folded([
    event(2, 'append_rejected'),
    event(3, 'append_rejected'),
    event(2, 'vote_granted'),
    event(2, 'append_rejected'),
    event(2, 'vote_granted'),
  ])
  assert.deepEqual(
    told.map(({ effect, times }) => [effect.item.kind === 'event' && effect.item.node, times]),
    [
      [3, 1],
      [2, 1],
      [2, 2],
      [2, 1],
    ],
  )
})
