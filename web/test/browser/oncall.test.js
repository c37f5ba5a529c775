/** The questions of someone on call, on real nodes: where a record is, what is in it, who is behind, who writes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { range } from '../random.js'
import { open } from './browser.js'
import {
  PHONE,
  REFUSALS,
  append,
  column,
  fill,
  follow,
  has,
  isAccessible,
  jump,
  press,
  search,
  send,
} from './console.js'
import { transact } from './kafka.js'
import { startNodes } from './nodes.js'

const AXE = { ...REFUSALS, bypassCSP: true }

const binary = digits => ({ base64: Buffer.from(digits, 'hex').toString('base64') })

test('on call', async context => {
  const cluster = await startNodes(context)
  const [node] = cluster.nodes
  // These records come first, so that a group that waits at them has the oldest lag.
  await send(node, 'PUT', 'streams/jobs?partitions=2')
  await append(node, [
    { stream: 'jobs:1', records: ['fine', 'poison\npill', 'new'].map(value => ({ value })) },
  ])

  await context.test('a search goes on to the end, and only then says “not found”', async () => {
    await send(node, 'PUT', 'streams/long?partitions=2')
    const value = n => (n % 200 === 0 ? String.raw`"M\u00fcller"` : 'x'.repeat(3000))
    await append(node, [{ stream: 'long:1', records: range(0, 241).map(n => ({ value: value(n) })) }])
    const { page, close } = await open(`${cluster.page}#topic=long&key=absent`, PHONE, AXE)
    await has(page, '.nothing', 'Not found: no record of this topic has the key “absent”.')
    // The first step ends at the first match, if not before, and the second gets no answer.
    await page.route(/search\?/, route => {
      const url = route.request().url()
      if (!url.includes('cursor=')) route.fallback({ url: url.replace(/limit=\d+/, 'limit=1') })
    })
    await search(page, 'Text', 'müller')
    await has(page, 'footer', /Searching …\d+ of 241 searched/)
    await isAccessible(page, 'search')
    await press(page, 'Stop')
    await has(page, 'footer', /[01] found\. Stopped\./)
    assert.doesNotMatch(await page.innerText('#streams'), /Not found|was searched/)
    await page.unrouteAll({ behavior: 'ignoreErrors' })
    await press(page, 'Search on')
    await has(page, 'footer', '2 found. The whole topic was searched.')
    assert.equal(await page.textContent('.rows mark'), 'Müller')

    const json = {
      reason: 'INVALID',
      outcome: 'not_appended',
      detail: 'there is no GET /v1/topics/long/search',
    }
    await page.route(/search/, route => route.fulfill({ status: 404, json }))
    await search(page, 'Key', 'first')
    await has(page, '.notice', 'The node runs an older release')
    await close()
  })

  await context.test('many matches come in pages, and new ones are followed', async () => {
    await send(node, 'PUT', 'streams/wide?partitions=1000')
    await fill(node, 'wide:999', 1, 251)
    const { page, close } = await open(`${node}#topic=wide&find=VALUE&record=999.3`)
    await has(page, 'footer', '200 found. These are the newest.')
    await has(page, '.detail', /wide:999.*value 3;/)
    await press(page, '← Older')
    await has(page, 'footer', '50 found. These are the oldest.')
    await press(page, 'Follow')
    await append(node, [{ stream: 'wide:500', records: [{ value: 'other' }, { value: 'a new value' }] }])
    await has(page, 'footer', /200 found.*following/)
    await page.click('.rows >> text=a new')
    await follow(page, 'Show in its partition')
    await has(page, 'footer', '1 record at offsets 1 to 1.')
    await close()
  })

  await context.test('a jump in a wide topic takes few requests', async () => {
    await send(node, 'PUT', 'streams/spread?partitions=400')
    const recordsOf = partition =>
      [2001, 2003].map(year => ({ value: `${year}.${partition}`, time_ms: Date.UTC(year, 5) + partition }))
    await append(
      node,
      range(0, 400).map(it => ({ stream: `spread:${it}`, records: recordsOf(it) })),
    )
    const { page, close } = await open(`${cluster.page}#topic=spread`)
    await has(page, '.rows', '2003.399')
    let requests = 0
    page.on('request', request => (requests += /\/(records|read)\?/.test(request.url()) ? 1 : 0))
    await jump(page, '2002-01-01')
    await has(page, '.rows', /2003\.0.*2003\.49/)
    assert.ok(requests < 10, `${requests} requests`)
    await close()
    await send(node, 'DELETE', 'streams/spread')
  })

  await context.test('a key has a latest value, or a tombstone; an open transaction is told', async () => {
    const records = [
      ['a', '1'],
      ['b', '2'],
      ['a', '3'],
      ['b', null],
    ].map(([key, value]) => ({ key, value }))
    await append(node, [{ stream: 'prices', records }])
    const { page, close } = await open(`${node}#stream=prices&record=1`)
    await follow(page, 'Records with this key')
    await has(page, 'footer', '2 found.')
    assert.deepEqual(await column(page, '.value'), ['1', '3'])
    await page.getByLabel('Kind of search').selectOption('Latest value')
    await has(page, '.detail pre', /^3$/)
    await search(page, 'Latest value', 'b')
    await has(page, 'footer', 'A tombstone has deleted this key.')
    let searches = 0
    page.on('request', request => (searches += request.url().includes('/search?')))
    await search(page, 'Latest value', 'missing')
    await has(page, 'footer', 'The whole topic was searched.')
    await transact(node, 'prices', 2, 'stay open')
    assert.equal(searches, 1)
    await search(page, 'Key', 'c')
    await has(page, '.nothing', 'no readable record')
    await has(page, '.notice', /Not searched: \d records behind an open transaction\./)
    await close()
  })

  await context.test('a format holds for the topic, and a key is typed in it', async () => {
    const records = [
      { key: binary('00001267'), value: binary('000000000700' + '0801') },
      { key: binary('000000ff'), value: binary('000000000700' + '0896011203e2808b') },
    ]
    await append(node, [{ stream: 'proto', records }])
    const { page, close } = await open(`${node}#topic=proto`, PHONE, AXE)
    await has(page, '.rows td', 'schema id 7')
    assert.deepEqual(await column(page, '.key'), ['00 00 12 67', '00 00 00 ff'])
    await page.getByLabel('Format of keys').selectOption('Number')
    await page.getByLabel('Format of values').selectOption('Protobuf')
    await page.reload()
    await has(page, '.rows td', String.raw`schema id 7, message 0 1: 150 2: "\u200b"`)
    assert.deepEqual(await column(page, '.key'), ['4711', '255'])
    await isAccessible(page, 'formats')
    await search(page, 'Latest value', '4711')
    await has(page, '.detail pre', /^1: 1$/)
    assert.match(page.url(), /key=4711&as=number&latest/)
    await close()
  })

  await context.test('a group that is stuck comes first, and its record is skipped', async () => {
    await send(node, 'PUT', 'streams/jobs:1/consumers/worker?next_seq=2')
    const positions = range(10, 70).map(n => ({
      stream: 'long:1',
      consumer: `busy-${n}`,
      next_seq: 100 - n,
    }))
    await send(node, 'POST', 'append', JSON.stringify({ positions }), 'application/json')
    for (const [address, viewport] of [
      [node, undefined],
      [cluster.page, PHONE],
    ]) {
      const { page, close } = await open(`${address}#groups`, viewport, AXE)
      await follow(page, 'Lag')
      await has(page, '.groups tbody tr:first-child', 'busy-69')
      await press(page, 'Next →')
      await has(page, '.groups tbody tr:first-child', 'busy-19')
      assert.match(page.url(), /#groups&sort=lag&skip=50$/)
      await follow(page, 'Oldest unread')
      await has(page, '.groups tbody tr:first-child', /^worker.*jobs2[\d.]+ (s|min)$/)
      await page.getByLabel('A part of the names').fill('ORK')
      await page.waitForSelector('text=busy-', { state: 'detached' })
      assert.match(page.url(), /contains=ORK&sort=age$/)
      await isAccessible(page, 'sorted')
      await follow(page, 'worker')
      await press(page, 'Skip this record')
      await has(page, '.question', /skip the record at offset 1 \(#2\)\?.*poison\\npill/)
      await isAccessible(page, 'skip')
      await press(page, 'Skip')
      await has(page, '.notice', 'In partition 1 of jobs, the group continues at offset 2 (#3).')
      await has(page, '.figures', 'Total lag1Oldest unread')
      await page.locator('tr', { hasText: 'Partition 1' }).getByRole('button', { name: 'Set' }).click()
      await page.getByLabel('Offset from 0 to 3').fill('1')
      await press(page, 'Preview')
      await page.locator('.task').getByRole('button', { name: 'Set' }).click()
      await has(page, '.figures', 'Total lag2')
      await close()
    }
  })

  await context.test('the totals lead to the largest topic, and that to its writers', async () => {
    for (const address of cluster.nodes) {
      const headers = { 'user-agent': '<b>flood</b>' }
      const body = 'x'.repeat(100 << 10)
      assert.ok((await fetch(`${address}v1/streams/long/records`, { method: 'POST', body, headers })).ok)
    }
    await send(node, 'DELETE', 'streams/wide')
    const { page, close } = await open(`${cluster.page}#nodes`, undefined, AXE)
    await has(page, '.figures', /^Topics5Partitions7Records25\dSize[\d.\s]+.iBWaits for cleaning[1-9]/)
    await has(page, 'p', 'tercet clean frees it now.')
    await page.click('.figures a[href$=bytes]')
    await has(page, '.topics tbody tr:first-child', /^long/)
    await follow(page, 'long')
    await page.locator('.tabs').getByRole('link', { name: 'Clients' }).click()
    await has(page, '.clients tr', /^<b>flood<\/b>127\.0\.0\.1httplong.*\/s300 KiB/)
    await follow(page, 'Clients')
    await has(page, 'h1', 'Clients')
    await follow(page, 'Written')
    await has(page, '.clients tbody tr:first-child', /^node.*long.*\/s7\d\d KiB/)
    await isAccessible(page, 'clients')
    await close()
  })
})
