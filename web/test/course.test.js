/** The course: its search, its next lesson, and the marks of played lessons. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ahead, markPlayed, played, search } from '../course/course.js'
import { simulator } from '../playback/simulator.js'
import { simulatorBytes } from './module.js'

const scenarios = await (await simulator(await simulatorBytes())).scenarios()

const found = query => search(scenarios, query).map(({ lesson }) => lesson.name)

/** Gives the page a storage with this text under every key. */
function store(text) {
  const storage = { text, writes: 0, getItem: () => storage.text }
  storage.setItem = (_, text) => Object.assign(storage, { text, writes: storage.writes + 1 })
  Object.defineProperty(globalThis, 'localStorage', { configurable: true, value: storage })
  return storage
}

const end = chosen => markPlayed({ player: {}, chosen, scenarios })

test('a lesson is found by its title, name, chapter, citation and words', () => {
  assert.equal(found('NORMAL  election')[0], 'election')
  assert.deepEqual(found('zombie-leader'), ['zombie-leader'])
  assert.ok(found('disks and clocks').includes('torn-tail'))
  assert.ok(found('cloudflare').includes('flapping-link'))
  assert.deepEqual(found('prevote'), found('pre-vote'))
  for (const query of ['paxos election', '.*', '(((', '\\']) assert.deepEqual(found(query), [], query)
})

test('the items of the lab sheet are found by their letters, and partitions as split brain', () => {
  for (const letter of 'ABCDEF')
    assert.ok(search(scenarios, `item ${letter}`)[0].lesson.title.startsWith(`${letter}. `), letter)
  for (const query of ['split brain', 'split-brain'])
    assert.deepEqual(found(query), ['zombie-leader', 'both-sides-of-a-partition'])
})

test('titles come first, and other matches have an excerpt', () => {
  assert.deepEqual(found('figure 8').slice(0, 3), ['figure-8', 'figure-8-e', 'figure-8-without-the-rule'])
  const text =
    'title "T" cite "§9"\nsubmit hidden\nask "Who?" a b = a because "First. A \\"quorum\\" decides."'
  const excerpts = query =>
    search([{ name: 'n', title: 'T', theme: 'C', text }], query).map(hit => hit.excerpt)
  assert.deepEqual(excerpts('§9'), ['§9'])
  assert.deepEqual(excerpts('§9 quorum'), ['A "quorum" decides.'])
  assert.deepEqual(excerpts('hidden'), [], 'the steps of a script are no words of the lesson')
})

test('the next lesson is the first after this one that was not played', () => {
  const lessons = [...'abcd'].map(name => ({ name }))
  const names = (chosen, marks) => ahead(lessons, chosen, [...marks]).map(({ name }) => name)
  assert.deepEqual(names('b', 'c'), ['d', 'a'])
  assert.deepEqual(names('live', 'a'), ['b', 'c', 'd'])
  assert.deepEqual(names('d', 'abc'), [])
})

test('a run is marked once, and only if it is a lesson', () => {
  const storage = store('["rivals"]')
  const state = { player: {}, chosen: 'election', scenarios }
  for (let frame = 0; frame < 100; frame++) markPlayed(state)
  end('shared')
  assert.equal(storage.writes, 1)
  end('election')
  assert.equal(storage.text, '["rivals","election"]')
})

test('garbage in the storage is no mark, and is replaced', () => {
  for (const text of [null, '', '{', 'null', '7', '"election"', '{"filter":1}', '[null,1,{}]']) {
    const storage = store(text)
    assert.deepEqual(played(), [], text)
    end('election')
    assert.equal(storage.text, '["election"]')
  }
})

test('without a storage, the marks last as long as the page', () => {
  Object.defineProperty(globalThis, 'localStorage', {
    get() {
      throw new DOMException('refused', 'SecurityError')
    },
  })
  assert.deepEqual(played(), [])
  end('election')
  end('rivals')
  assert.deepEqual(played(), ['election', 'rivals'])
})
