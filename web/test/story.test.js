import assert from 'node:assert/strict'
import { readFile, readdir } from 'node:fs/promises'
import { test } from 'node:test'
import { withCode } from '../shared/errors.js'
import { linked } from '../page/headline.js'
import { wordAction } from '../page/keys.js'
import { Player, waysOf } from '../playback/player.js'
import { simulator } from '../playback/simulator.js'
import { folded, unquoted } from '../page/story.js'
import { simulatorBytes } from './module.js'

const source = await simulator(await simulatorBytes())
const FOLDER = new URL('../../scenarios/', import.meta.url)

const scriptOf = file => readFile(new URL(file, FOLDER), 'utf8')
const playerOf = async script => new Player(waysOf(await source.load(script), script, false))
const linesOf = effects => folded(effects).map(({ effect, times }) => `${times}× ${effect.item.text}`)
const event = (event, text, fields = {}) => ({
  moment: 0,
  item: { kind: 'event', event, node: 1, term: 1, text, fields },
})

// `expect count` takes a refusal that is repeated for one, but the reader sees both.
test('where a question counts refusals, none is repeated', async () => {
  for (const file of await readdir(FOLDER)) {
    const script = await scriptOf(file)
    if (!/^ *ask "[^"]*refus[^"]*" \d/m.test(script) || script.includes('expect count nextindex')) continue
    for (const { play } of (await playerOf(script)).ways) {
      const refusals = play.items.filter(item => item.event === 'append_rejected')
      const different = new Set(refusals.map(({ node, term, text }) => `${node} ${term} ${text}`))
      assert.equal(refusals.length, different.size, file)
    }
  }
})

test('a folded line is true of all its events', async () => {
  const { play } = await playerOf(await scriptOf('log-deleted-trust.lab'))
  const lines = linesOf(play.steps.flatMap(step => step.effects)).join('\n')
  assert.match(lines, /1× backtracks for n2 from entry 4 to 1, in 3 steps/)
  assert.match(lines, /1× refuses entries from n1 4 times, most recently: it lacks entry 1 /)
  assert.match(lines, /up to entry 1\n1× ok\n1× commits the log up to entry 2\n1× ok/)
  const timeouts = [1, 2, 2].map(term => event('election_timeout', `in term ${term}`))
  assert.deepEqual(linesOf(timeouts), ['1× in term 1', '2× in term 2'])
  const back = (from, to) => event('nextindex', `from ${from} to ${to}`, { peer: 'n2', from, to })
  assert.deepEqual(linesOf([back(4, 3), back(3, 2), back(9, 2)]), [
    '1× from 4 to 2, in 2 steps',
    '1× from 9 to 2',
  ])
})

test('the story leaves out what the failure quotes', () => {
  const effects = ['at f', 'timeout', 'TypeError', '  at f'].map(text => event('stderr', text))
  const found = 'n1 ended\nstderr   TypeError\nstderr     at f'
  assert.deepEqual(unquoted({ item: { found }, effects }), effects.slice(0, 2))
  assert.equal(withCode('the submit of `b`')[1].type, 'code')
})

test('a branch is offered until it was played to its end', async () => {
  const player = await playerOf(await scriptOf('rejoin-rounds.lab'))
  assert.equal(player.unplayed(), 1)
  player.choose(1)
  assert.equal(player.unplayed(), 0)
  player.seek(player.play.end)
  player.choose(0)
  assert.equal(player.unplayed(), -1)
})

test('the name of a scenario is a link, and `open` takes it', () => {
  const scenarios = [{ name: 'election' }, { name: 'read-index' }]
  const links = text => linked(text, scenarios).flatMap(part => part.props?.href ?? [])
  assert.deepEqual(links('An election, a no-op: see read-index.'), ['#scenario=read-index'])
  assert.deepEqual(links('Open election.'), ['#scenario=election'])
  assert.equal(wordAction('open election', { scenarios }, { open: name => name })(), 'election')
})
