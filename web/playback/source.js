/** Where runs of the simulator come from. */
import { simulator } from './simulator.js'
import { parseTrace } from '../shared/trace.js'
/** @import { Trace } from '../shared/trace.js' */

/**
 * A script that the program lists. It is `opened` if the user has named its file on the command line.
 * @typedef {{name: string, title: string, theme: string, text: string, opened?: boolean}} Scenario
 */

/**
 * `load` runs a script: the same script and seed give the same trace. Without a seed, the script's own counts.
 * @typedef {{scenarios(): Promise<Scenario[]>, load(script: string, seed?: number): Promise<Trace>}} Source
 */

/** The simulator in the program that serves this page. @type {Source} */
const program = {
  async scenarios() {
    return (await request('v1/scenarios')).json()
  },
  async load(script, seed) {
    const body = JSON.stringify({ script, seed })
    const headers = { 'content-type': 'application/json' }
    return parseTrace(await (await request('v1/simulate', { method: 'POST', headers, body })).text())
  },
}

/**
 * The simulator that the page names in its head, if no program is behind it. `cargo xtask site` writes
 * the name for a static site.
 */
export const module = document.getElementById('simulator')?.getAttribute('href')

/**
 * Returns the simulator of the page, or that of the program that serves it.
 * @returns {Promise<Source>}
 */
export const findSource = async () =>
  module ? simulator(await (await request(module)).arrayBuffer()) : program

/**
 * @param {string} path
 * @param {RequestInit} [options]
 */
async function request(path, options) {
  const response = await fetch(path, options).catch(() => {
    throw new Error(`${location.host} does not answer. Does its program still run?`)
  })
  if (response.ok) return response
  const why = (await response.text()).trim().slice(0, 500)
  throw new Error(`${location.host} answers ${response.status} to ${path}${why ? `: ${why}` : '.'}`)
}
