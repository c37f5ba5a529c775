/** The small graphs of what the cluster writes. */
import { h } from '../vendor/preact.js'
import { duration, rounded } from './format.js'
import { HISTORY } from './metrics.js'
/** @import { Point } from './metrics.js' */

/** The size of a graph in its own units. It is stretched to its box. */
const [WIDTH, HEIGHT] = [300, 60]

/** Points that are further apart than this have a missing one between them, in milliseconds. */
const APART = 4000

/** The upper bound of the last bucket of the latencies, in milliseconds. */
const SLOWEST = 2621.44

/**
 * Returns the least of 1, 2, 5, 10 … that is at least this.
 * @param {number} value
 */
export function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(1, value)))
  return power * ([1, 2, 5].find(step => step * power >= value) ?? 10)
}

/**
 * Returns the stretches of a line, as pairs of time and value. It is broken where nothing is known.
 * @param {Point[]} points
 * @param {(point: Point) => number | null} valueOf
 */
export function stretches(points, valueOf) {
  /** @type {[number, number][][]} */
  const all = [[]]
  points.forEach((point, i) => {
    const value = valueOf(point)
    if (value === null || point.at - points[i - 1]?.at > APART) all.push([])
    if (value !== null) all[all.length - 1].push([point.at, value])
  })
  return all.filter(stretch => stretch.length > 0)
}

/**
 * @param {Point[]} points
 * @param {number} now
 * @param {boolean} isCurrent whether the last point is of the last look
 */
export function graphs(points, now, isCurrent) {
  const last = isCurrent ? points.at(-1) : undefined
  const span = Math.min(HISTORY, Math.ceil((now - (points[0]?.at ?? now) + 1) / 60_000) * 60_000)
  const isYoung = span <= 60_000
  const latency = (/** @type {number} */ ms) =>
    ms > SLOWEST + 1 ? `> ${duration(SLOWEST)}` : `≤ ${duration(ms)}`
  const capped = (/** @type {number | null} */ ms) => ms && Math.min(ms, SLOWEST)
  /** @type {(name: string, value: string, note: string, unit: (top: number) => string, ...lines: ((point: Point) => number | null)[]) => unknown} */
  const graph = (name, value, note, unit, ...lines) => {
    const drawn = lines.map(line => stretches(points, line))
    const highest = Math.max(0, ...drawn.flat(2).map(([, y]) => y))
    const top = ceiling(highest)
    const x = (/** @type {number} */ at) => (WIDTH * (1 - (now - at) / span)).toFixed(1)
    const path = (/** @type {[number, number][]} */ stretch) =>
      `M${stretch.map(([at, y]) => `${x(at)} ${(HEIGHT * (1 - y / top)).toFixed(1)}`).join('L')}h0`
    const area = (/** @type {[number, number][]} */ stretch) =>
      `${path(stretch)}V${HEIGHT}H${x(stretch[0][0])}z`
    return h(
      'figure',
      null,
      h('figcaption', null, h('span', null, name), h('b', null, value), h('small', { title: note }, note)),
      h('small', { class: 'top', 'aria-hidden': true }, unit(top)),
      h(
        'svg',
        {
          viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
          preserveAspectRatio: 'none',
          role: 'img',
          'aria-label': `${name}: at most ${unit(highest)} in the last ${duration(span)}`,
        },
        h('path', { class: 'area', d: drawn[0].map(area).join('') }),
        drawn.map((line, i) => h('path', { class: `line${i}`, d: line.map(path).join('') })),
      ),
      h(
        'small',
        { class: 'axis', 'aria-hidden': true },
        h('span', null, `${duration(span)} ago`),
        isYoung && h('span', null, 'since the console was opened'),
        'now',
      ),
    )
  }
  const perSecond = (/** @type {number} */ rate) => `${rounded(rate)}/s`
  const reasons = [...new Set(points.flatMap(point => point.reasons))]
  return [
    graph(
      'Writes',
      last && last.records !== null ? perSecond(last.records) : '–',
      'records, in all streams',
      perSecond,
      point => point.records,
    ),
    graph(
      'Latency',
      last?.p99 ? latency(last.p99) : '–',
      last?.median ? `p99; median (dotted) ${latency(last.median)}` : 'p99 of writes',
      duration,
      point => capped(point.p99),
      point => capped(point.median),
    ),
    graph(
      'Refusals',
      last ? perSecond(last.refusals) : '–',
      reasons.length > 0 ? `seen: ${reasons.join(', ')}` : 'of writes',
      perSecond,
      point => point.refusals,
    ),
  ]
}
