/** Inputs for tests. */

/** Returns a seeded source of numbers below a bound. */
export function random(seed) {
  return bound => {
    seed = (Math.imul(seed, 1664525) + 1013904223) >>> 0
    return Math.floor((seed / 2 ** 32) * bound)
  }
}

export const range = (from, to) => Array.from({ length: to - from }, (_, i) => from + i)
