/**
 * Two times side by side: the cluster's, in microseconds, and the stage's, in seconds.
 *
 * A message takes 0.3 ms, and an idle second shows nothing, so the page has a time of its own.
 * Both times only increase, and either may stand still while the other goes on.
 */
export class Clock {
  /** @type {number[]} */
  #cluster = [0]
  /** @type {number[]} */
  #stage = [0]

  /**
   * Adds a pair of times. Between two pairs, both times go on evenly.
   * @param {number} cluster
   * @param {number} stage
   */
  add(cluster, stage) {
    this.#cluster.push(cluster)
    this.#stage.push(stage)
  }

  /**
   * Returns when the stage leaves this time of the cluster.
   * @param {number} time
   */
  whenLeaving(time) {
    return between(this.#cluster, this.#stage, lastUpTo(this.#cluster, time), time)
  }

  /**
   * Returns when the stage reaches this time of the cluster.
   * @param {number} time
   */
  whenReaching(time) {
    const first = firstFrom(this.#cluster, time)
    return this.#cluster[first] === time
      ? this.#stage[first]
      : between(this.#cluster, this.#stage, first - 1, time)
  }

  /**
   * Returns the cluster's time at a moment on the stage.
   * @param {number} moment
   */
  clusterTime(moment) {
    return between(this.#stage, this.#cluster, lastUpTo(this.#stage, moment), moment)
  }
}

/**
 * @param {number[]} from
 * @param {number[]} to
 * @param {number} i
 * @param {number} x
 */
function between(from, to, i, x) {
  if (i + 1 >= from.length || from[i] >= x) return to[Math.min(i, to.length - 1)]
  return to[i] + ((to[i + 1] - to[i]) * (x - from[i])) / (from[i + 1] - from[i])
}

/**
 * Returns the position of the last number that is at most `x`, or 0.
 * @param {ArrayLike<number>} sorted
 * @param {number} x
 */
export function lastUpTo(sorted, x) {
  let low = 0
  let high = sorted.length - 1
  while (low < high) {
    const middle = Math.ceil((low + high) / 2)
    if (sorted[middle] <= x) low = middle
    else high = middle - 1
  }
  return low
}

/**
 * Returns the position of the first number that is at least `x`, or the length.
 * @param {ArrayLike<number>} sorted
 * @param {number} x
 */
function firstFrom(sorted, x) {
  let low = 0
  let high = sorted.length
  while (low < high) {
    const middle = Math.floor((low + high) / 2)
    if (sorted[middle] >= x) high = middle
    else low = middle + 1
  }
  return low
}
