/** The simulator answers in the program as it does as WebAssembly. `cargo xtask wasm` runs this. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { after, test } from 'node:test'
import { answers } from '../../playback/simulator.js'
import { simulatorBytes } from '../module.js'

const SEED = 7

const program = spawn(process.env.TERCET ?? 'tercet', ['lab', '--port', '0'], {
  stdio: ['ignore', 'pipe', 'inherit'],
})
after(() => program.kill())
const [said] = await once(program.stdout, 'data')
const [address] = String(said).split(' ')
const module = await answers(await simulatorBytes())

/** @type {(path: string, request?: RequestInit) => Promise<string>} */
const ask = async (path, request) => (await fetch(new URL(path, address), request)).text()

const scenarios = await ask('v1/scenarios')

test('the scenarios are the same', () => assert.equal(module.scenarios(), scenarios))

for (const { name, text } of [...JSON.parse(scenarios), { name: 'errors', text: 'cluster n1\ncrsh n1' }]) {
  test(`the trace of ${name} is the same`, async () => {
    const body = JSON.stringify({ script: text, seed: SEED })
    const trace = await ask('v1/simulate', { method: 'POST', body })
    assert.equal(module.simulate(text, SEED), trace)
  })
}
