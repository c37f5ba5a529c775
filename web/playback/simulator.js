/** The simulator as WebAssembly, for a page without a program behind it. */
import { parseTrace } from '../shared/trace.js'
/** @import { Source } from './source.js' */

/**
 * What the module offers. A request and its answer share one buffer.
 * @typedef {{
 *   memory: WebAssembly.Memory, room(length: number): number, answer(): number, simulate(): number,
 *   scenarios(): number,
 * }} Module
 */

/**
 * @param {BufferSource} bytes of the module
 * @returns {Promise<Source>}
 */
export async function simulator(bytes) {
  const module = await answers(bytes)
  return {
    scenarios: async () => JSON.parse(module.scenarios()),
    load: async (script, seed) => parseTrace(module.simulate(script, seed)),
  }
}

/**
 * Returns functions that give the answers of the module as it wrote them.
 * @param {BufferSource} bytes of the module
 */
export async function answers(bytes) {
  const { instance } = await WebAssembly.instantiate(bytes, {})
  const wasm = /** @type {Module} */ (/** @type {unknown} */ (instance.exports))
  const answer = (/** @type {number} */ length) =>
    new TextDecoder().decode(new Uint8Array(wasm.memory.buffer, wasm.answer(), length))
  return {
    scenarios: () => answer(wasm.scenarios()),
    simulate(/** @type {string} */ script, /** @type {number | undefined} */ seed) {
      const request = new TextEncoder().encode(JSON.stringify({ script, seed }))
      const place = wasm.room(request.length)
      // The module may have taken more memory for it, which gives `buffer` another object.
      new Uint8Array(wasm.memory.buffer, place, request.length).set(request)
      return answer(wasm.simulate())
    },
  }
}
