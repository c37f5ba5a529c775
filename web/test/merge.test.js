/** Paging, searching and following over the partitions of a topic. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TopicReader } from '../streams/merge.js'
import { Failure } from '../streams/nodes.js'
import { SEARCHED_MAX, SHOWN_MAX } from '../streams/reader.js'
import { random, range } from './random.js'

const numbers = ({ records }) => records.map(({ seq }) => seq)
const names = records => records.map(({ partition, seq }) => `${partition}.${seq}`)
const edges = ({ ranges }, side) => ranges.map(range => range[side])
const recordsOf = (from, to, timeOf = seq => seq) =>
  range(from, to).map(seq => ({ seq, time_ms: timeOf(seq), value: `Value ${seq};` }))

/** A topic as a node serves it. An answer has `most` records at most, as with large values. */
class Served {
  requests = 0

  constructor(partitions, { most = 1000, compacted_seq } = {}) {
    Object.assign(this, { partitions, most, compacted_seq })
  }

  get bounds() {
    return this.partitions.map((all, partition) => ({
      partition,
      first: all[0]?.seq ?? 1,
      end: (all.at(-1)?.seq ?? 0) + 1,
    }))
  }

  read = async (partition, { from, limit }) => {
    this.requests++
    const { first, end } = this.bounds[partition]
    from ??= first
    if (from < first) throw new Failure('', 410, 'TRIMMED')
    assert.ok(from <= end)
    const at = this.partitions[partition].findIndex(({ seq }) => seq >= from)
    const records = at < 0 ? [] : this.partitions[partition].slice(at, at + Math.min(limit, this.most))
    const next_seq = (records.at(-1)?.seq ?? end - 1) + 1
    return { records, next_seq, first_seq: first, end_seq: end, compacted_seq: this.compacted_seq }
  }

  /** Returns all records that contain a text, partition by partition. */
  matching(find) {
    const all = this.partitions.flatMap((records, partition) =>
      records.map(record => ({ partition, ...record })),
    )
    return all.filter(({ value }) => value.toLowerCase().includes(find.toLowerCase()))
  }

  /** Returns the records of all pages, read forwards and read backwards. */
  async paged(find) {
    const { bounds } = this
    const reader = new TopicReader(this.read, find)
    const [forwards, backwards] = [[], []]
    for (let from = []; bounds.some(({ first, end }, i) => (from[i] ?? first) < end);) {
      const page = await reader.forwards(bounds, from)
      assert.ok(page.records.length <= SHOWN_MAX)
      forwards.push(...page.records)
      from = edges(page, 'to')
    }
    for (let before; !before || bounds.some(({ first }, i) => before[i] > first);) {
      const page = await reader.backwards(bounds, before)
      backwards.unshift(...page.records)
      before = edges(page, 'from')
    }
    return [forwards, backwards]
  }
}

test('paging either way gives each match once and in the order of its partition, whatever the times', async () => {
  const below = random(3)
  for (let i = 0; i < 60; i++) {
    const partitions = range(0, 1 + below(5)).map(() => {
      const first = 1 + below(200)
      return recordsOf(first, first + below(4) * below(400), () => below(20))
    })
    const topic = new Served(partitions, { most: [7, 70, 1000][below(3)] })
    const find = ['', '7;', 'VALUE 12', 'absent'][below(4)]
    for (const all of await topic.paged(find))
      assert.deepEqual(names(all.toSorted((a, b) => a.partition - b.partition)), names(topic.matching(find)))
  }
})

test('pages are in the order of time, also if large values fill them early', async () => {
  const below = random(4)
  for (const padding of ['', 'x'.repeat(900_000)]) {
    const partitions = [[], [], [], []]
    for (const time_ms of range(0, padding ? 40 : 700)) {
      const records = partitions[below(1 + below(3))]
      records.push({ seq: records.length + 1, time_ms, value: padding })
    }
    for (const all of await new Served(partitions).paged(''))
      assert.deepEqual(
        all.map(({ time_ms }) => time_ms),
        range(0, padding ? 40 : 700),
      )
  }
})

test('a page beyond either end is the nearest that has records, and an empty partition costs no request', async () => {
  const topic = new Served([recordsOf(11, 91), []])
  const reader = new TopicReader(topic.read)
  assert.deepEqual(numbers(await reader.forwards(topic.bounds, [999, 999])), range(41, 91))
  assert.deepEqual(numbers(await reader.backwards(topic.bounds, [5, 1])), range(11, 61))
  assert.equal(topic.requests, 2)
  assert.deepEqual((await reader.forwards(new Served([[]]).bounds, [7])).records, [])
})

test('pages cross holes of any length in both directions, with few requests', async () => {
  const seqs = [...range(1, 80).map(n => n * n * n * 1000), ...range(600_000_000, 600_000_130)]
  const topic = new Served([seqs.flatMap(seq => recordsOf(seq, seq + 1))], { compacted_seq: 600_000_100 })
  for (const find of ['', '000;'])
    for (const all of await topic.paged(find)) assert.deepEqual(all, topic.matching(find))
  assert.ok(topic.requests < 200, `${topic.requests} requests`)
})

test('a search sees through the escapes of JSON, and also finds them as they are written', async () => {
  const values = [
    String.raw`{"name":"M\u00FCller"}`,
    String.raw`["a\/b \"\ud83d\ude00\""]`,
    String.raw`"M\\u00fcller \u12"`,
  ]
  const topic = new Served([values.map((value, i) => ({ seq: i + 1, time_ms: 0, value }))])
  for (const [find, found] of [
    ['müller', [1]],
    ['a/b "😀"', [2]],
    ['u00fc', [1, 3]],
  ])
    assert.deepEqual(numbers(await new TopicReader(topic.read, find).forwards(topic.bounds, [])), found, find)
})

test('the partitions share the limit of a search, and advance alike', async () => {
  const long = recordsOf(1, 60_001)
  const one = new Served([long, recordsOf(1, 1001)])
  const page = await new TopicReader(one.read, 'value 5;').backwards(one.bounds)
  assert.deepEqual([edges(page, 'from'), names(page.records)], [[60_001 - (SEARCHED_MAX - 1000), 1], ['1.5']])
  const ten = new Served(range(0, 10).map(() => long))
  const reached = edges(await new TopicReader(ten.read, 'absent').forwards(ten.bounds, []), 'to')
  assert.ok(
    reached.every(to => to > 4000 && to < 8000),
    `${reached}`,
  )
})

test('a trim that overtakes a search ends its range', async () => {
  const topic = new Served([recordsOf(1, 5001)])
  const read = (partition, params) => {
    if (topic.requests === 1) topic.partitions[0] = recordsOf(3500, 5001)
    return topic.read(partition, params)
  }
  const { ranges } = await new TopicReader(read, 'absent').backwards(topic.bounds)
  assert.deepEqual(ranges, [{ partition: 0, from: 3500, to: 5001 }])
})

test('following shows exactly the matches of its ranges, as partitions grow and are added', async () => {
  const below = random(5)
  for (const find of ['', '7;']) {
    const topic = new Served([[], recordsOf(1, 9)])
    const reader = new TopicReader(topic.read, find)
    let page = await reader.backwards(topic.bounds)
    for (let round = 0; round < 60; round++) {
      if (below(20) === 0) topic.partitions.push([])
      for (const records of topic.partitions)
        records.push(
          ...recordsOf(records.length + 1, records.length + 1 + below(2) * below(1 + below(300)), () =>
            below(99),
          ),
        )
      do page = await reader.extended(topic.bounds, page)
      while (page.isBehind)
      const isIn = ({ partition, seq }) => seq >= page.ranges[partition].from
      assert.deepEqual(names(page.records).sort(), names(topic.matching(find).filter(isIn)).sort())
      assert.deepEqual(
        edges(page, 'to'),
        topic.bounds.map(({ end }) => end),
      )
      assert.ok(page.records.length <= SHOWN_MAX && !page.ranges.some(range => range.isOvertaken))
    }
    assert.equal(page.records.length, SHOWN_MAX)
  }
})

test('following puts a record with an old time last, and says when a trim has overtaken it', async () => {
  const topic = new Served([recordsOf(1, 61), []])
  const reader = new TopicReader(topic.read)
  const first = await reader.backwards(topic.bounds)
  topic.partitions[1] = recordsOf(1, 2, () => 0)
  const second = await reader.extended(topic.bounds, first)
  assert.deepEqual([names(second.records).at(-1), topic.requests], ['1.1', 2])
  topic.partitions[0] = recordsOf(100, 102)
  const third = await reader.extended(topic.bounds, second)
  assert.deepEqual(names(third.records), ['1.1', '0.100', '0.101'])
  assert.ok((await reader.extended(topic.bounds, third)).ranges[0].isOvertaken)
})
