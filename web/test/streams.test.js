/** The parts of the view of the streams that need no browser. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { newCluster, reduce } from '../cluster.js'
import { hexDump, indented, localTime, retention, size, visible } from '../streams/format.js'
import { ceiling, stretches } from '../streams/graph.js'
import { Rates, parseMetrics, pointOf } from '../streams/metrics.js'
import { Failure, Nodes, Survey } from '../streams/nodes.js'
import { fromAddress, jumpOf, toAddress } from '../streams/place.js'
import { Reader, SEARCHED_MAX, SHOWN_MAX } from '../streams/reader.js'
import { state } from './items.js'

/** Returns a seeded source of numbers below a bound. */
function random(seed) {
  return bound => {
    seed = (Math.imul(seed, 1664525) + 1013904223) >>> 0
    return Math.floor((seed / 2 ** 32) * bound)
  }
}

const range = (from, to) => Array.from({ length: to - from }, (_, i) => from + i)
const numbers = ({ records }) => records.map(({ seq }) => seq)

test('JSON keeps its digits, its escapes, and the order and repetitions of its keys', () => {
  const text = '{"b":12345678901234567890, "2":1.10,"1":[ ],"b":{"x":"a, \\"{\\u00e9: "}}'
  const lines = [
    '"b": 12345678901234567890,',
    '"2": 1.10,',
    '"1": [],',
    '"b": {',
    '  "x": "a, \\"{\\u00e9: "',
    '}',
  ]
  assert.equal(indented(text), `{\n  ${lines.join('\n  ')}\n}`)
  for (const other of ['', '12', '"a"', '{a:1}', '[1,]', '{} x']) assert.equal(indented(other), null)
  assert.ok(indented('['.repeat(2000) + ']'.repeat(2000)).length < 200_000)
})

test('any document is indented as JSON.stringify does it', () => {
  const below = random(1)
  const text = () =>
    range(0, below(6))
      .map(() => '"\\{}[],: \né'[below(11)])
      .join('')
  const value = depth =>
    [
      () => range(0, below(4)).map(() => value(depth + 1)),
      () => Object.fromEntries(range(0, below(4)).map(() => [text(), value(depth + 1)])),
      text,
      () => below(1000) / 8,
      () => null,
    ][depth > 4 ? 2 + below(3) : below(5)]()
  for (let i = 0; i < 500; i++) {
    const document = [value(0)]
    assert.equal(indented(JSON.stringify(document, null, below(4))), JSON.stringify(document, null, 2))
  }
})

test('sizes, limits, times and bytes are written for people', () => {
  assert.deepEqual([0, 310, 1536, 10 * 2 ** 30].map(size), ['0 B', '310 B', '1.5 KiB', '10 GiB'])
  assert.equal(retention({ retention: { age_ms: 7 * 86_400_000, bytes: null, records: 1 } }), '7 d, 1 record')
  assert.equal(retention({ retention: { age_ms: null, bytes: null, records: null } }), 'unlimited')
  assert.deepEqual(localTime(new Date(2026, 0, 2, 3, 4, 5, 6).getTime()), ['2026-01-02', '03:04:05.006'])
  assert.deepEqual(localTime(9e15), ['', '9000000000000000 ms'])
  assert.equal(visible('a\0\u202eb\n\té'), 'a\\u0000\\u202eb\n\té')
  assert.equal(hexDump(Uint8Array.of(255, 65)), `0000  ff 41${' '.repeat(18)}  .A`)
})

test('a place survives its address, and nonsense in an address is left out', () => {
  const given = place => JSON.parse(JSON.stringify(place))
  const below = random(2)
  for (let i = 0; i < 300; i++) {
    const text = range(0, 1 + below(8))
      .map(() => '&=#%+ ?é/a'[below(10)])
      .join('')
    for (const place of [
      { prefix: text, after: text },
      { stream: text, find: text, follow: true },
      { stream: 'a', before: 1 + below(99), record: 1 + below(99) },
    ])
      assert.deepEqual(given(fromAddress(toAddress(place))), place)
  }
  assert.deepEqual(given(fromAddress('#stream=a&record=7')), { stream: 'a', from: 7, record: 7 })
  assert.deepEqual(given(fromAddress('#stream=a&from=-1&before=1e9&record=0&x=%')), { stream: 'a' })
})

test('a jump goes to a number, a time or an age', () => {
  const now = new Date(2026, 11, 24, 18, 30)
  const local = (...parts) => ({ time: new Date(...parts).getTime() })
  for (const [text, target] of [
    [' 12 345 ', { seq: 12345 }],
    ['#7', { seq: 7 }],
    ['5m', local(2026, 11, 24, 18, 25)],
    ['1h30m', local(2026, 11, 24, 17, 0)],
    ['1 d 2 min 5s ago', local(2026, 11, 23, 18, 27, 55)],
    ['18:30', local(2026, 11, 24, 18, 30)],
    ['23:50', local(2026, 11, 23, 23, 50)],
    ['9:05', local(2026, 11, 24, 9, 5)],
    ['2026-12-01', local(2026, 11, 1)],
    ['2026-12-01 10:00:01.500', local(2026, 11, 1, 10, 0, 1, 500)],
    ['2026-12-01T10:00:00+02:00', { time: Date.UTC(2026, 11, 1, 8) }],
    ['999999d', { time: 0 }],
  ])
    assert.deepEqual(jumpOf(text, now), target, text)
  for (const text of [
    '',
    '0',
    'Z',
    'soon',
    '25:00',
    '2026-02-30',
    '2026-13-01',
    '1.5',
    '1h30',
    '5ms',
    '9'.repeat(20),
  ])
    assert.equal(jumpOf(text, now), null, text)
})

/** A stream as a node serves it. An answer has `most` records at most, as with large values. */
function served(first, end, most = 1000) {
  const stream = { first, end }
  stream.read = async ({ from, last, limit }) => {
    from ??= last === 0 ? stream.end : stream.first
    if (from < stream.first) throw new Failure('', 410, 'TRIMMED')
    assert.ok(from <= stream.end)
    const next_seq = Math.min(stream.end, from + Math.min(limit, most))
    const records = range(from, next_seq).map(seq => ({ seq, value: `Value ${seq};` }))
    return { records, next_seq, first_seq: stream.first, end_seq: stream.end }
  }
  return stream
}

test('paging either way gives each record that matches exactly once', async () => {
  const below = random(3)
  for (let i = 0; i < 40; i++) {
    const first = 1 + below(200)
    const stream = served(first, first + below(2200), [7, 70, 1000][below(3)])
    const find = ['', '7;', 'VALUE 12', 'absent'][below(4)]
    const reader = new Reader(stream.read, find)
    const expected = range(first, stream.end).filter(seq => `value ${seq};`.includes(find.toLowerCase()))
    let [page, all] = [await reader.forwards(1), []]
    for (; all.push(...numbers(page)), page.to < stream.end;) page = await reader.forwards(page.to)
    assert.deepEqual(all, expected)
    ;[page, all] = [await reader.backwards(), []]
    for (; all.unshift(...numbers(page)), page.from > first;) page = await reader.backwards(page.from)
    assert.deepEqual(all, expected)
  }
})

test('pages cross holes of any length in both directions, with few requests', async () => {
  const seqs = [...range(1, 80).map(n => n * n * n * 1000), ...range(600_000_000, 600_000_130)]
  const [end, compacted_seq] = [seqs.at(-1) + 1, 600_000_100]
  let requests = 0
  const read = async ({ from = end, limit }) => {
    requests++
    const records = seqs
      .filter(seq => seq >= from)
      .slice(0, limit)
      .map(seq => ({ seq, value: `value ${seq};` }))
    return {
      records,
      next_seq: (records.at(-1)?.seq ?? end - 1) + 1,
      first_seq: 1,
      end_seq: end,
      compacted_seq,
    }
  }
  for (const find of ['', '000;']) {
    const [reader, expected] = [new Reader(read, find), seqs.filter(seq => `${seq};`.includes(find))]
    let [page, all] = [await reader.forwards(1), []]
    for (; all.push(...numbers(page)), page.to < end;) page = await reader.forwards(page.to)
    assert.deepEqual(all, expected)
    ;[page, all] = [await reader.backwards(), []]
    for (; all.unshift(...numbers(page)), page.from > 1;) page = await reader.backwards(page.from)
    assert.deepEqual(all, expected)
    assert.ok(!(await reader.extended({ from: 1, to: 2, records: [] })).isOvertaken, 'a hole is no trim')
  }
  assert.ok(requests < 200, `${requests} requests`)
})

test('a search sees through the escapes of JSON, and also finds them as they are written', async () => {
  const values = [
    String.raw`{"name":"M\u00FCller"}`,
    String.raw`["a\/b \"\ud83d\ude00\""]`,
    String.raw`"M\\u00fcller \u12"`,
  ]
  const all = values.map((value, i) => ({ seq: i + 1, value }))
  const read = async ({ limit }) => ({ records: limit ? all : [], next_seq: 4, first_seq: 1, end_seq: 4 })
  for (const [find, found] of [
    ['müller', [1]],
    ['a/b "😀"', [2]],
    ['u00fc', [1, 3]],
  ])
    assert.deepEqual(numbers(await new Reader(read, find).forwards(1)), found, find)
})

test('a search stops at its limit, and says how far it came', async () => {
  const reader = new Reader(served(1, 120_001).read, 'value 5;')
  assert.deepEqual(await reader.backwards(), { from: 120_001 - SEARCHED_MAX, to: 120_001, records: [] })
  const { from, to, records } = await reader.forwards(1)
  assert.deepEqual([from, to, records.length], [1, 1 + SEARCHED_MAX, 1])
})

test('a trim that overtakes a search ends its range', async () => {
  const stream = served(1, 5001)
  let reads = 0
  const read = params => (++reads === 3 && (stream.first = 3500), stream.read(params))
  assert.deepEqual(await new Reader(read, 'absent').backwards(), { from: 3500, to: 5001, records: [] })
})

test('following keeps only the latest records, and claims no range that it has not read', async () => {
  const stream = served(1, 11)
  const [plain, filter] = [new Reader(stream.read), new Reader(stream.read, '00;')]
  const [all, found] = [await plain.backwards(), await filter.backwards()]
  stream.end = 56
  assert.deepEqual(numbers(await plain.extended(all)), range(56 - SHOWN_MAX, 56))
  stream.end = 9001
  assert.deepEqual(numbers(await plain.extended(all)), range(9001 - SHOWN_MAX, 9001))
  const next = await filter.extended(found)
  assert.deepEqual([next.from, next.to, next.records.length, next.isBehind], [1, 1011, 10, true])
  stream.first = 8900
  const last = await filter.extended(next)
  assert.deepEqual([last.from, last.to, numbers(last)], [8900, 9001, [8900, 9000]])
  assert.ok(!next.isOvertaken && last.isOvertaken && (await filter.extended(last)).isOvertaken)
})

test('rates and latencies are differences, summed over nodes, also across a restart', () => {
  const scrape = (at, records, full, fast, all) => ({
    at,
    series: parseMetrics(`# HELP tercet_records Records.
tercet_records_total ${records}
tercet_submits_total{result="ok"} ${all}
tercet_submits_total{result="DISK_FULL"} ${full}
tercet_submit_seconds_bucket{le="0.001"} ${fast}
tercet_submit_seconds_bucket{le="+Inf"} ${all}
tercet_stream_bytes{stream="records_total"} 9
`),
  })
  const steady = [scrape(0, 100, 0, 50, 50), scrape(2000, 300, 4, 140, 150)]
  const restarted = [scrape(0, 900, 0, 0, 0), scrape(2000, 20, 0, 0, 0)]
  assert.deepEqual(pointOf([steady, restarted], 5), {
    at: 5,
    records: 110,
    refusals: 2,
    reasons: ['DISK_FULL'],
    median: 1,
    p99: Infinity,
  })
  assert.equal(pointOf([restarted], 5).p99, null)
  const { records, p99, refusals } = pointOf([steady, [undefined, undefined, true]], 5)
  assert.deepEqual([records, p99, refusals], [null, null, 2], 'without the leader')
  assert.equal(pointOf([steady, [undefined, undefined, false]], 5).records, 100)
  assert.equal(pointOf([[undefined, steady[1]]], 5), null)
  assert.equal(pointOf([[steady[0], { ...steady[1], at: 60_000 }]], 5), null)
})

test('a stream that is created again has no rate at first', () => {
  const rates = new Rates()
  rates.note([{ id: 1, next_seq: 10 }], 0)
  rates.note([{ id: 1, next_seq: 30 }], 2000)
  assert.equal(rates.of({ id: 1 }), 10)
  rates.note([{ id: 2, next_seq: 1 }], 4000)
  assert.equal(rates.of({ id: 2 }), null)
})

test('a graph has a round top, and gaps where nothing is known', () => {
  assert.deepEqual([0, 1.2, 5, 51, 999].map(ceiling), [1, 2, 5, 100, 1000])
  const points = [0, 2000, 4000, 6000, 12_000].map(at => ({ at }))
  const drawn = stretches(points, ({ at }) => (at === 4000 ? null : 1))
  assert.deepEqual(
    drawn.map(stretch => stretch.map(([at]) => at)),
    [[0, 2000], [6000], [12_000]],
  )
})

test('a node that hangs holds up neither the survey nor a read', { timeout: 4000 }, async context => {
  globalThis.location = { protocol: 'http:', host: 'page' }
  const hung = []
  context.mock.method(globalThis, 'fetch', async (address, { signal }) => {
    const [, id, path] = /nodes\/(\d)\/(.*)/.exec(address)
    if (id === '1' && hung.length < 2)
      await new Promise((resolve, reject) => {
        hung.push(resolve)
        signal.onabort = reject
      })
    const role = id === '2' ? 'leader' : 'follower'
    return new Response(path === 'metrics' ? 'tercet_records_total 1' : JSON.stringify({ role }))
  })
  const cluster = [1, 2, 3].reduce((cluster, id) => reduce(cluster, state(id, {})), newCluster(3))
  const nodes = new Nodes({ cluster, addresses: {} })
  const { signal } = new AbortController()
  const survey = new Survey(nodes, signal)
  const roles = async () => (await survey.round(200)).map(({ status }) => status?.role)
  const read = nodes.ask('explain', {}, signal)
  for (let i = 0; i < 2; i++) assert.deepEqual(await roles(), [undefined, 'leader', 'follower'])
  await read
  assert.equal(nodes.source, 2)
  hung[1]()
  await roles()
  assert.deepEqual(await roles(), ['follower', 'leader', 'follower'])
})
