/** Reads of many partitions that share their requests. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Failure } from '../console/nodes.js'
import { together } from '../console/together.js'
import { range } from './random.js'

const pageOf = partition => ({ partition, records: [partition], next_seq: 2, end_seq: 9 })

/** Reads so many partitions. Returns their records or errors, and those that were read alone. */
async function readAll(count, readMany, limitOf = () => 50) {
  const alone = []
  const readOne = async partition => {
    alone.push(partition)
    return pageOf(partition)
  }
  const read = together(readOne, readMany)
  const calls = range(0, count).map(partition => read(partition, { from: 1, limit: limitOf(partition) }))
  const results = await Promise.allSettled(calls)
  return { found: results.map(({ value, reason }) => reason ?? value.records[0]), alone }
}

test('partitions that were postponed, or have lacked room, join the next request', async () => {
  const sizes = []
  const { found, alone } = await readAll(1000, async wanted => {
    sizes.push(wanted.length)
    const numbers = wanted.map(({ partition }) => partition)
    const empty = numbers.slice(250, 256).map(it => ({ ...pageOf(it), records: [], next_seq: 1 }))
    return { pages: [...numbers.slice(0, 250).map(pageOf), ...empty], postponed: numbers.slice(256) }
  })
  assert.deepEqual([found, alone, sizes], [range(0, 1000), [], [1000, 750, 500, 250]])
})

test('each limit has its own request, and a partition without a page is read alone', async () => {
  const readMany = async (wanted, limit) => {
    assert.ok(wanted.every(({ params }) => params.limit === limit))
    return { pages: wanted.slice(1).map(({ partition }) => pageOf(partition)), postponed: [] }
  }
  const { found, alone } = await readAll(20, readMany, partition => 1 + (partition % 2))
  assert.deepEqual([found, alone], [range(0, 20), [0, 1]])
})

test('after a refusal, or without progress, each partition is read alone', async () => {
  const refuse = () => Promise.reject(new Failure('', 410, 'TRIMMED'))
  const postpone = async () => ({ pages: [], postponed: range(0, 10) })
  for (const readMany of [refuse, postpone])
    assert.deepEqual(await readAll(10, readMany), { found: range(0, 10), alone: range(0, 10) })
})

test('an outage fails all reads at once', async () => {
  const outage = new Failure('No node answers.')
  const { found, alone } = await readAll(10, () => Promise.reject(outage))
  assert.deepEqual([found, alone], [Array(10).fill(outage), []])
})
