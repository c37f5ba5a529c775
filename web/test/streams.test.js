/** The parts of the console that need no browser. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { newCluster, reduce, shownIds } from '../shared/cluster.js'
import { grouped, hexDump, localTime, retention, size } from '../console/format.js'
import { ceiling, stretches } from '../console/graph.js'
import { indented, pieces } from '../console/json.js'
import { Rates, parseMetrics, pointOf } from '../console/metrics.js'
import { Failure, Nodes } from '../console/nodes.js'
import { partly, stateOf } from '../console/parts.js'
import { fromAddress, jumpOf, toAddress } from '../console/place.js'
import { difference } from '../console/settings.js'
import { Survey } from '../console/survey.js'
import { state } from './items.js'
import { random, range } from './random.js'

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

test('any part of a document is split into its tokens, and loses no character', () => {
  const text = String.raw`{"a" : ["b\":",-1.5e3,null]}`
  const kinds = pieces(text).filter(([kind]) => kind)
  assert.deepEqual(kinds, [
    ['name', '"a"'],
    ['string', String.raw`"b\":"`],
    ['numeral', '-1.5e3'],
    ['literal', 'null'],
  ])
  for (const from of range(0, text.length))
    for (const to of range(from, text.length + 2))
      assert.equal(
        pieces(text, from, to)
          .map(([, piece]) => piece)
          .join(''),
        text.slice(from, to),
      )
})

test('only changed settings are sent, and only those that cannot be undone ask first', () => {
  const old = {
    partitions: '2',
    compact: '',
    age_ms: '7',
    'age_ms unit': '86400000',
    'bytes unit': '1024',
    'records unit': '1',
  }
  for (const [changes, params, warnings] of [
    [{ age_ms: '168', 'age_ms unit': '3600000' }, {}, 0],
    [{ age_ms: '8' }, { retention_age: '691200000ms' }, 0],
    [{ age_ms: '' }, { retention_age: 'none' }, 0],
    [{ age_ms: '0.5' }, { retention_age: '43200000ms' }, 1],
    [{ bytes: '2', records: '9' }, { retention_size: '2048B', retention_records: '9' }, 2],
    [{ compact: 'on' }, { compact: true }, 1],
    [{ partitions: '3' }, { partitions: 3 }, 1],
  ]) {
    const found = difference(old, { ...old, ...changes })
    assert.deepEqual([found.params, found.warnings.length], [params, warnings])
  }
  assert.deepEqual(difference({ ...old, compact: 'on' }, old), { params: { compact: false }, warnings: [] })
})

test('a number in a field is read exactly, or refused', () => {
  const old = { partitions: '2', 'age_ms unit': '1000', 'bytes unit': '1024', 'records unit': '1' }
  const read = (field, text) => Object.values(difference(old, { ...old, [field]: text }).params)[0]
  for (const field of ['partitions', 'age_ms', 'bytes', 'records'])
    for (const text of ['1.000', '10,000', '2.500', '1.000.000', '1 0', '0', '-3', '0x10', 'many', '1e99'])
      assert.throws(() => read(field, text), Failure, `${field}: ${text}`)
  for (const text of ['', '1', '2.5', '1001']) assert.throws(() => read('partitions', text), /Partitions/)
  assert.throws(() => read('records', '1.5'), /whole number/)
  assert.throws(() => read('age_ms', '0.0001'), /Retention time/)
  for (const text of ['0.5', '0,5', '.5', '0.500', ' 0.5 ']) assert.equal(read('bytes', text), '512B')
  assert.equal(read('records', '1e6'), '1000000')
  for (const number of range(0, 18).map(power => 7 ** power))
    assert.equal(read('records', grouped(number)), String(number))
})

test('sizes, limits, times and bytes are written for people', () => {
  assert.deepEqual(
    [0, 310, 1536, 10 * 2 ** 30].map(bytes => size(bytes)),
    ['0 B', '310 B', '1.5 KiB', '10 GiB'],
  )
  const limited = { retention: { age_ms: 14.4 * 86_400_000, bytes: null, records: 1 } }
  assert.equal(retention([limited]), '14.4 d, 1 record')
  assert.equal(retention([limited, limited]), '14.4 d, 1 record in each partition')
  assert.equal(retention([{ retention: { age_ms: null, bytes: null, records: null } }]), 'unlimited')
  assert.deepEqual(localTime(new Date(2026, 0, 2, 3, 4, 5, 6).getTime()), ['2026-01-02', '03:04:05.006'])
  assert.deepEqual(localTime(9e15), ['', '9000000000000000 ms'])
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
      { screen: 'topics', prefix: text, after: text },
      { screen: 'groups', prefix: text },
      { screen: 'queues', prefix: text, after: text },
      { screen: 'queues', contains: text, sort: 'dead', skip: 50 },
      { screen: 'topic', name: 'a', letters: text, before: [3, 1] },
      { screen: 'queue', name: text },
      { screen: 'groups', contains: text, sort: 'age', skip: 50 },
      { screen: 'clients', contains: text, sort: 'read' },
      { screen: 'topic', name: 'a', tab: 'clients', skip: 50 },
      { screen: 'topic', name: 'a', key: text, as: 'int64', latest: true, record: [999, 1] },
      { screen: 'group', name: text },
      { screen: 'nodes' },
      { screen: 'topic', name: text, find: text, follow: true },
      { screen: 'topic', name: 'a', tab: 'groups', after: text },
      { screen: 'topic', name: 'a', from: [1 + below(99), 1], record: [below(2), 1 + below(99)] },
      {
        screen: 'topic',
        name: 'a',
        partition: i % 3,
        before: [1 + below(99)],
        record: [i % 3, 1 + below(99)],
      },
    ])
      assert.deepEqual(given(fromAddress(toAddress(place))), place)
  }
  const a = { screen: 'topic', name: 'a' }
  for (const [address, place] of [
    ['#streams&prefix=shop.', { screen: 'topics', prefix: 'shop.' }],
    ['#stream=a&record=7', { ...a, partition: 0, from: [7], record: [0, 7] }],
    ['#stream=a:3&find=refund&follow', { ...a, partition: 3, find: 'refund', follow: true }],
    ['#topic=a&record=2.7', { ...a, partition: 2, from: [7], record: [2, 7] }],
    ['#stream=a&from=-1&before=1e9&record=0&x=%', { ...a, partition: 0 }],
    ['#stream=a:999&find=x&from=9&record=7', { ...a, partition: 999, find: 'x', record: [999, 7] }],
    ['#topic=a&key=k&as=int7', { ...a, key: 'k' }],
    ['#topics&sort=lag&skip=50&after=a', { screen: 'topics', after: 'a' }],
    ['#topic=a&from=1..2&record=7&tab=x', a],
  ])
    assert.deepEqual(given(fromAddress(address)), place, address)
})

test('a jump goes to an offset, a sequence number, a time or an age', () => {
  const now = new Date(2026, 11, 24, 18, 30)
  const local = (...parts) => ({ time: new Date(...parts).getTime() })
  for (const [text, target] of [
    [' 12 345 ', { seq: 12346 }],
    ['0', { seq: 1 }],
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
    '#0',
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

/** Returns what the console needs of a visit through `tercet dev`. */
const visitOf = cluster => ({ cluster, ids: shownIds(cluster), knowsNodes: true, addresses: {} })

test('a node that hangs holds up neither the survey nor a read', { timeout: 4000 }, async context => {
  globalThis.location = { protocol: 'http:', pathname: '/', host: 'page' }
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
  const nodes = new Nodes(visitOf(cluster))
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

test('a node that runs is not called silent because this page was busy', async () => {
  const cluster = [1, 2].reduce((cluster, id) => reduce(cluster, state(id, {})), newCluster(2))
  const visit = visitOf(cluster)
  const survey = new Survey(new Nodes(visit), new AbortController().signal)
  // The time of a round passes while a large value is drawn.
  survey.round = async () => [{ id: 1 }, { id: 2 }]
  cluster.members[1].up = false
  const status = { role: 'follower' }
  const { rows } = await survey.next(visit, { rows: [1, 2].map(id => ({ id, status })), points: [] })
  assert.deepEqual(
    rows.map(row => [row.role, row.status]),
    [
      ['follower', status],
      ['no answer', undefined],
    ],
  )
})

test('a change goes from node to node with one key, and an outcome that was unknown stays so', async context => {
  globalThis.location = { protocol: 'http:', pathname: '/', host: 'page' }
  const cluster = [1, 2, 3].reduce((cluster, id) => reduce(cluster, state(id, {})), newCluster(3))
  const refusal = (status, reason, outcome = 'not_appended') =>
    Response.json({ detail: reason, reason, outcome }, { status })
  const fetched = context.mock.method(globalThis, 'fetch')
  /** Each answer is that of one attempt; null is none. */
  async function outcome(answers, timeout = 0) {
    fetched.mock.mockImplementation(async (_, { headers }) => {
      assert.equal(headers['idempotency-key'], 'k')
      return answers.shift() ?? Promise.reject(new TypeError())
    })
    const sent = new Nodes(visitOf(cluster)).send(
      { method: 'PUT', path: 'x' },
      'k',
      new AbortController().signal,
      timeout,
    )
    const result = await sent.catch(({ reason, isUnknown }) => `${reason} ${isUnknown}`)
    assert.deepEqual(answers, [])
    return result
  }
  const leaderless = () => range(0, 3).map(() => refusal(503, 'NO_LEADER'))
  assert.equal(await outcome([null, Response.json('done')]), 'done')
  assert.equal(await outcome([...leaderless(), Response.json('done')], 60_000), 'done')
  assert.equal(await outcome(leaderless()), 'NO_LEADER false')
  assert.equal(await outcome([refusal(409, 'RECREATED')]), 'RECREATED false')
  assert.equal(await outcome([null, refusal(404, 'NOT_FOUND')]), 'NOT_FOUND true')
  assert.equal(
    await outcome([refusal(504, 'DEADLINE', 'unknown'), ...leaderless().slice(1)]),
    'DEADLINE true',
  )
  const denied = [refusal(401, 'UNAUTHENTICATED'), refusal(403, 'FORBIDDEN'), refusal(401, 'UNAUTHENTICATED')]
  assert.equal(await outcome(denied, 60_000), 'FORBIDDEN false')
})

test('a lag says so if it leaves out a partition with records', () => {
  const offset = (topic, next_seq, end_seq) => ({
    topic,
    lag: next_seq && end_seq - next_seq,
    first_seq: 1,
    end_seq,
  })
  const group = {
    offsets: [offset('a', 5, 5), offset('a', null, 1), offset('b', 2, 2), offset('b', null, 9)],
  }
  assert.equal(partly(group).props.children, ' (in 2 of 4 partitions)')
  assert.equal(partly(group, 'a'), false)
})

test('a stable group looks fine only if its lag is known to be young', () => {
  const shown = (lag, lag_age_ms, offsets = []) =>
    stateOf({ kafka: true, state: 'Stable', lag, lag_age_ms, offsets }).props
  assert.deepEqual(shown(0), { class: 'state Stable', children: 'Stable' })
  assert.deepEqual(shown(9000, 2000), { class: 'state Stable', children: 'Stable' })
  assert.deepEqual(shown(1, 1_800_000), { class: 'state behind', children: 'Stable, behind' })
  assert.equal(shown(0, null, [{ first_seq: 1, end_seq: 4 }]).class, 'state ')
  assert.deepEqual(shown(1, null), { class: 'state ', children: 'Stable' })
})
