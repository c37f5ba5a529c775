/**
 * A run as an address: seed and script stand behind the `#`, compressed. No server sees them.
 */

/** `branch` is empty unless the script has a fork. @typedef {{script: string, seed: number, branch: string, moment: number, isPaused: boolean}} Shared */

/**
 * @param {Shared} shared
 * @returns {Promise<string>} what belongs behind the `#`
 */
export async function toFragment({ script, seed, branch, moment, isPaused }) {
  const bytes = await through(new TextEncoder().encode(script), new CompressionStream('deflate-raw'))
  const text = btoa(Array.from(bytes, byte => String.fromCharCode(byte)).join(''))
    .replaceAll('+', '-')
    .replaceAll('/', '_')
    .replace(/=+$/, '')
  // A rounded moment could lie before the event that is shown.
  const fields = {
    seed: String(seed),
    ...(branch && { branch }),
    at: String(moment),
    ...(isPaused && { paused: '1' }),
    script: text,
  }
  return new URLSearchParams(fields).toString()
}

/**
 * Reads what `toFragment` wrote. Returns null if there is no script in it.
 * @param {string} fragment
 * @returns {Promise<Shared | null>}
 */
export async function fromFragment(fragment) {
  const fields = new URLSearchParams(fragment)
  const text = fields.get('script')
  if (text === null) return null
  const characters = atob(text.replaceAll('-', '+').replaceAll('_', '/'))
  const bytes = Uint8Array.from(characters, character => character.charCodeAt(0))
  const script = new TextDecoder().decode(await through(bytes, new DecompressionStream('deflate-raw')))
  const branch = fields.get('branch') ?? ''
  const moment = Number(fields.get('at') ?? 0)
  return { script, seed: Number(fields.get('seed') ?? 1), branch, moment, isPaused: fields.has('paused') }
}

/**
 * @param {Uint8Array<ArrayBuffer>} bytes
 * @param {CompressionStream | DecompressionStream} stream
 */
async function through(bytes, stream) {
  return new Uint8Array(await new Response(new Blob([bytes]).stream().pipeThrough(stream)).arrayBuffer())
}
