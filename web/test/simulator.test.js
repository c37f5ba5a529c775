import assert from 'node:assert/strict'
import { test } from 'node:test'
import { simulator } from '../playback/simulator.js'
import { simulatorBytes } from './module.js'

test('a script may be longer than the memory of the module', async () => {
  const source = await simulator(await simulatorBytes())
  const script = `${'# a comment\n'.repeat(500_000)}cluster n1 n2 n3\n`
  const trace = await source.load(script, 7)
  assert.equal(trace.branches[0].nodes, 3)
})
