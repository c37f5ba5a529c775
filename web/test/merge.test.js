/** Paging, searching and following over the partitions of a topic. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TopicReader } from '../console/merge.js'
import { Failure } from '../console/nodes.js'
import { SHOWN_MAX } from '../console/reader.js'
import { FOUND_MAX, Search } from '../console/search.js'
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
      greatest: Math.max(...all.map(record => record.time_ms)),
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

  /** All records, partition by partition. */
  get all() {
    return this.partitions.flatMap((records, partition) => records.map(record => ({ partition, ...record })))
  }

  /** A step of a search looks at `most` records. Its cursor names the next one. */
  search = async ({ text, partition: only, from = 1, before = Infinity, cursor, limit }) => {
    const isIn = ({ partition, seq }) => partition === (only ?? partition) && from <= seq && seq < before
    const all = this.all.filter(isIn).sort((a, b) => a.partition - b.partition || b.seq - a.seq)
    const left = all.slice(cursor ? names(all).indexOf(cursor) : 0)
    const matches = []
    for (let i = 0; i < this.most && left.length > 0 && matches.length < limit; i++) {
      const { partition, ...record } = left.shift()
      if (record.value.includes(text)) matches.push({ partition, record })
    }
    return { matches, finished: left.length === 0, cursor: names(left)[0] }
  }

  /** Returns the records of all pages, read forwards and read backwards. */
  async paged() {
    const { bounds } = this
    const reader = new TopicReader(this.read)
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

test('paging either way gives each record once and in the order of its partition, whatever the times', async () => {
  const below = random(3)
  for (let i = 0; i < 30; i++) {
    const partitions = range(0, 1 + below(5)).map(() => {
      const first = 1 + below(200)
      return recordsOf(first, first + below(4) * below(150), () => below(20))
    })
    const topic = new Served(partitions, { most: [7, 70, 1000][below(3)] })
    for (const all of await topic.paged())
      assert.deepEqual(names(all.toSorted((a, b) => a.partition - b.partition)), names(topic.all))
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
    for (const all of await new Served(partitions).paged())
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
  for (const all of await topic.paged()) assert.deepEqual(all, topic.all)
  assert.ok(topic.requests < 200, `${topic.requests} requests`)
})

async function* pagesOf(topic, find) {
  for (let before, isLast = false; !isLast; isLast = !before) {
    const search = new Search({ find, before }, topic.bounds)
    while (search.goesOn) await search.step(topic.search)
    yield search.excerpt.records
    before = search.excerpt.search.older
  }
}

test('the pages of a search go back in time over all partitions', async () => {
  const below = random(8)
  for (let i = 0; i < 30; i++) {
    const partitions = range(0, 1 + below(6)).map(partition => {
      const [start, pace] = [below(1000), 1 + below(9)]
      return recordsOf(1, 1 + below(400), seq => 10 * (start + pace * seq) + partition)
    })
    const topic = new Served(partitions, { most: [70, 1000][below(2)] })
    const pages = await Array.fromAsync(pagesOf(topic, 'Value'))
    assert.deepEqual(names(pages.reverse().flat()), names(topic.all.sort((a, b) => a.time_ms - b.time_ms)))
  }
})

test('a search gives each match once, in pages that keep the order of each partition', async () => {
  const below = random(7)
  for (let i = 0; i < 30; i++) {
    const partitions = range(0, 1 + below(4)).map(() => recordsOf(1, 1 + below(300), () => below(20)))
    const topic = new Served(partitions, { most: [70, 1000][below(2)] })
    const find = ['Value', '7;', 'absent'][below(3)]
    const found = []
    for await (const records of pagesOf(topic, find)) {
      const own = records.toSorted((a, b) => a.partition - b.partition)
      assert.deepEqual(
        own,
        own.toSorted((a, b) => a.partition - b.partition || a.seq - b.seq),
      )
      assert.ok(records.length <= FOUND_MAX)
      found.push(...records)
    }
    assert.deepEqual(names(found).sort(), names(topic.all.filter(({ value }) => value.includes(find))).sort())
  }
})

test('a search that follows adds each new match once, and drops the oldest', async () => {
  const topic = new Served([recordsOf(1, 11)], { most: 70 })
  const search = new Search({ find: 'Value' }, topic.bounds)
  for (const [end, first] of [
    [21, 1],
    [31, 1],
    [1001, 1001 - FOUND_MAX],
  ]) {
    topic.partitions[0] = recordsOf(1, end)
    if (search.goesOn) await search.step(topic.search)
    await search.follow(topic.search, topic.bounds)
    assert.deepEqual(numbers(search.excerpt), range(first, end))
  }
})

test('a latest value is shown only when the search is finished', async () => {
  const search = new Search({ key: 'k', latest: true }, [{ partition: 0, first: 1, end: 10 }])
  for (const [partition, finished, shown] of [
    [3, false, []],
    [1, true, ['1.9']],
  ]) {
    await search.step(async () => ({ matches: [{ partition, record: { seq: 9 } }], finished }))
    assert.deepEqual(names(search.excerpt.records), shown)
  }
})

test('following shows exactly the records of its ranges, as partitions grow and are added', async () => {
  const below = random(5)
  const topic = new Served([[], recordsOf(1, 9)])
  const reader = new TopicReader(topic.read)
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
    assert.deepEqual(names(page.records).sort(), names(topic.all.filter(isIn)).sort())
    assert.deepEqual(
      edges(page, 'to'),
      topic.bounds.map(({ end }) => end),
    )
    assert.ok(page.records.length <= SHOWN_MAX && !page.ranges.some(range => range.isOvertaken))
  }
  assert.equal(page.records.length, SHOWN_MAX)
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

test('the latest page of a thousand partitions reads only those that it can have records of', async () => {
  for (const timeOf of [(partition, seq) => seq * 1000 + ((partition * 7) % 1000), (_, seq) => seq]) {
    const topic = new Served(range(0, 1000).map(partition => recordsOf(1, 4, seq => timeOf(partition, seq))))
    const { bounds } = topic
    const reader = new TopicReader(async (partition, { from }) => {
      topic.requests++
      return { records: topic.partitions[partition].slice(from - 1), next_seq: 4, first_seq: 1, end_seq: 4 }
    })
    const page = await reader.backwards(bounds)
    assert.equal(topic.requests, SHOWN_MAX)
    assert.deepEqual(page, await reader.backwards(bounds.map(one => ({ ...one, greatest: undefined }))))
  }
})

test('a page that large values have ended early reads no older partitions', async () => {
  const large = partition =>
    recordsOf(1, 4, () => partition).map(it => ({ ...it, value: 'x'.repeat(30_000) }))
  const topic = new Served(range(0, 300).map(large))
  assert.deepEqual(names((await new TopicReader(topic.read).backwards(topic.bounds)).records), ['299.3'])
  assert.equal(topic.requests, SHOWN_MAX)
})
