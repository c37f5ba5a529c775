/** What the console claims is true, and what its dialogs show is what happens. On real nodes. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { test } from 'node:test'
import { promisify } from 'node:util'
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
  press,
  search,
  send,
} from './console.js'
import { kcatOf } from './kafka.js'
import { TERCET, startNodes } from './nodes.js'

const AXE = { ...REFUSALS, bypassCSP: true }

const int32 = number => ({
  base64: Buffer.from(number.toString(16).padStart(8, '0'), 'hex').toString('base64'),
})

/** Returns how many lines the text of an element takes. */
const lineCount = element => {
  const text = document.createRange()
  text.selectNodeContents(element)
  return text.getClientRects().length
}

test('claims of the console', async context => {
  const cluster = await startNodes(context)
  const [node] = cluster.nodes
  const statuses = await Promise.all(cluster.nodes.map(address => send(address, 'GET', 'status')))
  const follower = cluster.nodes[statuses.findIndex(({ role }) => role !== 'leader')]
  const env = { ...process.env, TERCET_NODES: new URL(follower).host }
  const tercet = async (...words) => (await promisify(execFile)(TERCET, words, { env })).stdout
  const visit = (place, viewport) => open(`${cluster.page}#${place}`, viewport, AXE)

  await context.test('each search asks again, and an old one says so', async () => {
    const write = value => append(node, [{ stream: 'prices', records: [{ key: 'tea', value }] }])
    await write('1')
    const { page, close } = await visit('topic=prices&key=tea&latest')
    await has(page, 'footer', 'This is the key’s latest value.')
    await write('2')
    await has(page, 'footer', /This was the key’s latest value\. The whole topic was searched at \d/)
    await has(page, '.notice', '1 record has come since the search')
    await press(page, 'Search')
    await has(page, '.detail pre', /^2$/)
    await write(null)
    await press(page, 'Search again')
    await has(page, 'footer', 'A tombstone has deleted this key.')
    await close()
  })

  await context.test('a key is entered as it is shown, in a search and in “Produce”', async () => {
    await send(node, 'PUT', 'streams/users?compact=true&partitions=3')
    const records = [4711, 7].map(id => ({ key: int32(id), value: '{"status":"paid"}' }))
    await append(node, [{ stream: 'users:2', records }])
    const { page, close } = await visit('topic=users&key=9&as=int64')
    await has(page, '.nothing', 'Not found')
    await search(page, 'Key', '4711')
    await has(page, 'footer', '1 found')
    assert.deepEqual(await column(page, '.key'), ['4711'])

    await search(page, 'Text', '"status": "paid"')
    await has(page, '.nothing', 'The stored bytes were searched')
    await follow(page, 'Search for “"status":"paid"”')
    await has(page, 'footer', '2 found')
    await search(page, 'Text', '4711')
    await follow(page, 'Search for the key 4711')
    await has(page, 'footer', '1 found')

    await press(page, 'Produce')
    assert.equal(await page.getByLabel('Encoding').inputValue(), 'int32')
    await page.getByRole('dialog').getByLabel('Key', { exact: true }).fill('4711')
    await page.getByLabel('No value').check()
    await page.getByLabel('Encoding').selectOption('int64')
    await page.getByRole('dialog').getByRole('button', { name: 'Produce' }).click()
    await has(page, '.question', 'No record has the key “4711” (int64), so this deletes nothing.')
    await press(page, 'Back')
    await page.getByLabel('Encoding').selectOption('int32')
    await page.getByRole('dialog').getByRole('button', { name: 'Produce' }).click()
    await has(page, '.question', 'the key “4711” (int32)')
    await press(page, 'Produce the tombstone')
    await has(page, '.notice', 'Produced to partition 2')
    await search(page, 'Latest value', '4711')
    await has(page, 'footer', 'A tombstone has deleted this key.')
    await close()
  })

  await context.test('a key that is shown with an escape can be found', async () => {
    await append(node, [{ stream: 'tabs', records: [{ key: 'a\tb', value: 'found' }] }])
    const { page, close } = await visit('stream=tabs:0')
    await has(page, '.rows td.key', String.raw`a\tb`)
    await search(page, 'Latest value', String.raw`a\tb`)
    await follow(page, 'Search for the key with those escapes')
    await has(page, '.detail pre', 'found')
    await close()
  })

  await context.test('a chosen format ends with its topic', async () => {
    await fill(node, 'again', 1, 2)
    const { page, close } = await visit('topic=again')
    await page.getByLabel('Format of values').selectOption('Hex')
    await send(node, 'DELETE', 'streams/again')
    await fill(node, 'again', 5, 6)
    await page.reload()
    await has(page, '.rows td.value', 'value 5;')
    await close()
  })

  await context.test('the newest matches come first, and there is a way back', async () => {
    await send(node, 'PUT', 'streams/wide?partitions=2')
    for (const partition of [0, 1]) {
      const records = range(0, 250).map(n => ({
        value: `v${2 * n + partition};`,
        time_ms: 1e12 + 2 * n + partition,
      }))
      await append(node, [{ stream: `wide:${partition}`, records }])
    }
    const { page, close } = await visit('topic=wide&find=v', PHONE)
    const shows = async (footer, from, to) => {
      await has(page, 'footer', footer)
      assert.deepEqual(
        await column(page, '.value'),
        range(from, to).map(n => `v${n};`),
      )
    }
    await shows('These are the newest.', 300, 500)
    assert.ok(await page.getByRole('button', { name: 'Go to' }).isVisible())
    await isAccessible(page, 'matches')
    await press(page, '← Older')
    await shows('The page is full.', 100, 300)
    await press(page, '← Older')
    await shows('These are the oldest.', 0, 100)
    await press(page, 'Newer →')
    await shows('The page is full.', 100, 300)
    await page.reload()
    await press(page, 'Newest →')
    await shows('These are the newest.', 300, 500)
    await close()
  })

  await context.test('settings that have changed meanwhile are not overwritten', async () => {
    await send(node, 'PUT', 'streams/kept?retention_records=10&partitions=2')
    const { page, close } = await open(`${follower}#topic=kept`, undefined, REFUSALS)
    await has(page, '.figures', '10 records in each partition')
    await press(page, 'Configure')
    await send(node, 'PATCH', 'streams/kept?retention_records=none')
    await fill(node, 'kept:0', 1, 601)
    await page.getByLabel('Records in each partition').fill('20')
    await press(page, 'Save')
    await has(page, '.notice', /Nothing was changed: .*someone else has changed its settings/)
    const stale = await fetch(`${follower}v1/streams/kept?retention_records=20&expect_retention_records=10`, {
      method: 'PATCH',
    })
    assert.equal(stale.status, 412, 'a follower passes the condition on')
    await press(page, 'Close')

    await has(page, '.figures', /Records600.*unlimited/)
    await press(page, 'Configure')
    await page.getByLabel('Records in each partition').fill('20')
    await page.getByLabel('Retention time', { exact: true }).fill('14.4')
    await press(page, 'Save')
    await has(page, '.question', 'Retention time: 14.4 d.')
    await press(page, 'Apply')
    await has(page, '.figures', /Records20Size.*in whole batches/)
    assert.match(await tercet('topics', 'kept'), /20 records in each partition/)
    await close()
  })

  await context.test('a group that fails on its first record has an age, and can skip it', async () => {
    await fill(node, 'orders', 1, 4)
    const kcat = await kcatOf(cluster.nodes)
    const stop = kcat.join(context, 'stuck', 'orders', 'poisoned', ['enable.auto.offset.store=false'])
    const { page, close } = await visit('group=stuck')
    await has(page, '.figures', /Total lag3Oldest unread\d/)
    await stop()
    await has(page, '.figures', /Empty.*Total lag3/)
    await has(page, '.offsets', 'none, began at 0')
    assert.match(await tercet('groups', 'stuck'), /orders +0 +- \(began at 0\) +3 +3 +\d+s/)
    assert.match(await tercet('group', 'skip', 'stuck', '--dry-run'), /would skip offset 0/)
    await press(page, 'Skip this record')
    await has(page, '.question', 'value 1;')
    await press(page, 'Skip')
    await has(page, '.figures', 'Total lag2')

    const place = ['--topic', 'orders', '--partition', '0', '--offset', '0']
    const advice = /tercet group reset forgotten --topic orders --partition 0 --offset 1/
    await assert.rejects(tercet('group', 'skip', 'forgotten', ...place), advice)
    await page.goto(`${cluster.page}#group=gone`)
    await press(page, 'Set offsets')
    await page.getByRole('dialog').getByLabel('Topic').fill('orders')
    await press(page, 'Preview')
    await press(page, 'Reset')
    await has(page, '.figures', 'Total lag3')
    await close()
  })

  await context.test('a new leader does not take a fetch ahead for the place of a stuck group', async () => {
    await fill(node, 'moved', 1, 4)
    const kcat = await kcatOf(cluster.nodes)
    const stop = kcat.join(context, 'moving', 'moved', 'moving', ['enable.auto.offset.store=false'])
    const offsetAt = async address => {
      const response = await fetch(`${address}v1/groups/moving`)
      return (await response.json()).offsets?.[0]
    }
    while (!/began at 0/.test(await tercet('groups', 'moving').catch(() => '')));
    await tercet('transfer')
    await fill(node, 'moved', 4, 5)
    const { leader_address: leader } = await send(node, 'GET', 'status')
    const hasFetched = async () =>
      (await send(`http://${leader}/`, 'GET', 'clients?topic=moved')).clients.some(one => one.read_bytes > 0)
    while (!(await hasFetched()));
    for (const address of cluster.nodes)
      assert.ok([null, undefined, 1].includes((await offsetAt(address)).began_seq))
    await stop()
    const said = await tercet('group', 'skip', 'moving', '--dry-run').catch(error => error.message)
    assert.match(said, /would skip offset 0|name that with --topic/)
    const later = ['--topic', 'orders', '--partition', '0', '--offset', '1']
    await assert.rejects(
      tercet('group', 'skip', 'moving', ...later),
      /not known where it began.*reset the group to offset 2/,
    )
  })

  await context.test('clients are ranked by the sum of their topics', async () => {
    const write = (client, topic, kibibytes) =>
      fetch(`${node}v1/streams/${topic}/records`, {
        method: 'POST',
        body: 'x'.repeat(kibibytes << 10),
        headers: { 'user-agent': client },
      })
    await write('app-one', 'single', 100)
    for (const n of range(0, 4)) await write('app-four', `spread${n}`, 50)
    const { page, close } = await visit('clients&prefix=app-&sort=written', { width: 1280, height: 720 })
    await has(page, '.clients tbody tr:first-child', /^app-four.*spread\d 50 KiB.*200 KiB/)
    assert.deepEqual(await column(page, 'th'), ['app-four', 'app-one'])
    assert.equal(await page.locator('.clients td.host').first().evaluate(lineCount), 1)
    assert.match((await tercet('clients')).split('\n')[1], /^\(all 4\) .*200 KiB in all.*app-four/)
    await close()
  })

  await context.test('a queue leads to its own dead letters, and queues are sorted', async () => {
    await fill(node, 'tasks', 1, 7)
    for (const name of ['mail', 'mailer']) await send(node, 'PUT', `queues/${name}?topic=tasks`)
    const { page, close } = await visit('queue=mail', PHONE)
    await follow(page, 'tasks.dead')
    await has(page, '.notice', 'The queue creates it when its next job dies.')
    for (const [name, limit] of Object.entries({ mail: 2, mailer: 5 })) {
      const { lease_id, stream, jobs } = await send(
        node,
        'POST',
        `queues/${name}/acquire?limit=${limit}&wait=30s`,
      )
      const ack = JSON.stringify({ lease_id, stream, reject: jobs.map(job => job.seq) })
      await send(node, 'POST', `queues/${name}/ack`, ack, 'application/json')
    }
    while ((await send(node, 'GET', 'queues/mailer')).dead < 5);
    await page.reload()
    await has(page, 'footer', '2 found')
    assert.deepEqual(await column(page, '.cause'), Array(2).fill('rejected in attempt 1'))
    await isAccessible(page, 'letters')

    await page.goto(`${cluster.page}#queues`)
    await follow(page, 'Dead')
    await has(page, '.queues tbody tr:first-child', /^mailer/)
    await page.getByRole('searchbox').fill('LER')
    await page.getByRole('link', { name: 'mail', exact: true }).waitFor({ state: 'detached' })
    await has(page, '.queues tbody', 'mailer')
    await close()
  })

  await context.test('without a quorum, the console says that', async () => {
    const { page, close } = await visit('group=stuck')
    await has(page, '.figures', 'Total lag2')
    cluster.enter('crash n2 n3')
    await has(page, '.notice', 'No leader is known')
    await press(page, 'Skip this record')
    await has(page, '[role=alert].notice', /Nothing was changed: .*leader/)
    await press(page, 'Close')
    await follow(page, 'Nodes')
    await has(page, 'h1', 'too few nodes are up')
    await follow(page, 'Clients')
    await page.getByRole('searchbox').fill('nobody')
    await has(page, '.nothing', 'The other nodes have no clients to show.')
    await close()
  })
})
