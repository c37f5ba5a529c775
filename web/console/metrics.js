/** Rates and latencies, from the differences between two looks at counters. Nodes keep no history of them. */
/** @import { Stream } from './api.js' */

/** How much of the past the graphs keep, in milliseconds. */
export const HISTORY = 300_000

/** Looks that are further apart than this give no rate, in milliseconds: the view was closed in between. */
const GAP = 20_000

/** The series of one node by their names with labels, and when it was asked. @typedef {{at: number, series: Map<string, number>}} Scrape */

/**
 * What all nodes together did in a second. The latencies are upper bounds in milliseconds, null without
 * writes, and infinite beyond the last bucket. `reasons` are those of the refusals.
 * Only a leader counts writes, so `records` and the latencies are null if its figures are missing.
 * @typedef {{at: number, records: number | null, refusals: number, reasons: string[], median: number | null, p99: number | null}} Point
 */

/**
 * Reads the series that the view needs from the text of `/metrics`.
 * @param {string} text
 */
export function parseMetrics(text) {
  const wanted =
    /^tercet_((?:records_total|submits_total|submit_seconds_bucket|streams_bytes)(?:\{.*\})?) (\S+)$/gm
  const series = Array.from(
    text.matchAll(wanted),
    ([, name, value]) => /** @type {const} */ ([name, Number(value)]),
  )
  return new Map(series.filter(([, value]) => Number.isFinite(value)))
}

/**
 * Sums up what nodes did between two scrapes of each. Returns null if no pair tells that.
 * @param {[old?: Scrape, now?: Scrape, leads?: boolean][]} pairs
 * @param {number} at
 * @returns {Point | null}
 */
export function pointOf(pairs, at) {
  /** @type {Map<string, number>} */
  const rates = new Map()
  let isKnown = true
  for (const [old, now, leads] of pairs) {
    if (!old || !now || now.at <= old.at || now.at - old.at > GAP) {
      if (leads) isKnown = false
      continue
    }
    const counters = [...now.series].filter(([name]) => /_total|_bucket/.test(name))
    const hasRestarted = counters.some(([name, value]) => value < (old.series.get(name) ?? 0))
    for (const [name, value] of counters) {
      const added = value - (hasRestarted ? 0 : (old.series.get(name) ?? 0))
      rates.set(name, (rates.get(name) ?? 0) + (added * 1000) / (now.at - old.at))
    }
  }
  if (rates.size === 0) return null
  const labelled = (/** @type {RegExp} */ pattern) =>
    [...rates].flatMap(
      ([name, rate]) =>
        pattern
          .exec(name)
          ?.slice(1)
          .map(label => ({ label, rate })) ?? [],
    )
  const refused = labelled(/^submits_total.*result="(\w+)"/).filter(
    ({ label, rate }) => label !== 'ok' && rate > 0,
  )
  const buckets = labelled(/^submit_seconds_bucket.*le="([^"]+)"/)
  const all = buckets.at(-1)?.rate ?? 0
  const quantile = (/** @type {number} */ share) => {
    const bucket = buckets.find(({ rate }) => rate > 0 && rate >= all * share)
    return bucket && isKnown ? Number(bucket.label.replace('Inf', 'Infinity')) * 1000 : null
  }
  return {
    at,
    records: isKnown ? (rates.get('records_total') ?? 0) : null,
    refusals: refused.reduce((sum, { rate }) => sum + rate, 0),
    reasons: refused.map(({ label }) => label),
    median: quantile(0.5),
    p99: quantile(0.99),
  }
}

/** The time over which the rate of a stream is averaged, in milliseconds. */
const AVERAGED = 10_000

/** The rates of the streams that are shown. It forgets the others. */
export class Rates {
  /** By the id of a stream: when it had which next number. @type {Map<number, [number, number][]>} */
  #seen = new Map()

  /**
   * @param {Stream[]} streams
   * @param {number} at
   */
  note(streams, at) {
    const recent = (/** @type {number} */ id) =>
      (this.#seen.get(id) ?? []).filter(
        ([then], i, all) => at - then <= (i === all.length - 1 ? GAP : AVERAGED),
      )
    this.#seen = new Map(streams.map(({ id, next_seq }) => [id, [...recent(id), [at, next_seq]]]))
  }

  /**
   * Returns the records in a second, or null until the stream has been seen for a second.
   * @param {Stream} stream
   */
  of({ id }) {
    const seen = this.#seen.get(id) ?? [[0, 0]]
    const [[then, old], [now, next]] = [seen[0], seen[seen.length - 1]]
    return now - then < 1000 ? null : (Math.max(0, next - old) * 1000) / (now - then)
  }
}
