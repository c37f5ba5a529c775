/** The console on real nodes, beside a real Kafka client: topics with partitions, groups, and changes. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { test } from 'node:test'
import { range } from '../random.js'
import { open, says } from './browser.js'
import {
  PHONE,
  REFUSALS,
  append,
  column,
  download,
  fill,
  follow,
  has,
  isAccessible,
  jump,
  press,
  send,
} from './console.js'
import { kcatOf } from './kafka.js'
import { startNodes } from './nodes.js'

const MARKUP = '<img src=x onerror=alert(1)> & #/?%41 ü'

const field = (page, label) => page.locator('.task').getByLabel(label, { exact: true })
const submit = (page, name) => page.locator('.task').getByRole('button', { name, exact: true }).click()

test('topics and groups', async context => {
  const cluster = await startNodes(context)
  const [node] = cluster.nodes
  const get = path => send(node, 'GET', path)
  await send(node, 'PUT', 'streams/payments?partitions=4')
  const kcat = await kcatOf(cluster.nodes)
  const payment = n => `user-${n}|{"n":${n},"kind":"${n % 40 === 0 ? 'refund' : 'sale'}"}`
  await kcat.produce('payments', range(0, 120).map(payment))
  const { leader } = await get('status')
  // The page of a follower sends its requests to another origin: the leader.
  const servers = [
    ['a node', cluster.nodes[leader % 3], undefined],
    ['tercet dev', cluster.page, PHONE],
  ]

  await context.test('a topic is one thing, with the offsets that Kafka’s clients see', async () => {
    const { page, close } = await open(`${cluster.page}#streams`)
    await has(page, '.topics tr', /^payments4120/)
    assert.deepEqual(await column(page, 'th'), ['default', 'payments'])
    await follow(page, 'payments')
    const downloaded = []
    for (const footer of [
      /50 records of 4 partitions\.70 older ·/,
      /20 older and 50 newer/,
      /20 records.*100 newer/,
    ]) {
      await has(page, 'footer', footer)
      downloaded.push(
        ...String(await download(page, 'Download'))
          .trim()
          .split('\n')
          .map(line => JSON.parse(line)),
      )
      await page.keyboard.press('ArrowLeft')
    }
    const named = records =>
      records.map(({ partition, offset, key }) => `${partition} ${offset} ${key}`).sort()
    const consumed = await kcat.consume('payments')
    assert.deepEqual(named(downloaded), named(consumed))

    await page.fill('#streams [type=search]', 'REFUND')
    await page.keyboard.press('Enter')
    await has(page, 'footer', '3 found. The whole topic was searched.')
    const { partition, offset } = consumed.find(({ key }) => key === 'user-80')
    await has(page, '.rows tr', new RegExp(`^${partition}${offset}#${offset + 1}.*user-80`))
    await page.click('.rows >> text=user-80')
    await page.reload()
    await has(page, '.detail', `Partition ${partition}, offset ${offset}`)
    await page.getByLabel('Partition', { exact: true }).selectOption(String(partition))
    await has(page, 'footer', 'The whole partition was searched.')
    await jump(page, String(offset))
    await has(page, '.detail', 'user-80')
    await follow(page, 'Partitions')
    await has(page, '.partitions tr', 'payments:3')
    const ends = range(0, 4).map(i => String(consumed.filter(record => record.partition === i).length))
    assert.deepEqual(await column(page, '[data-name="End offset"]'), ends)
    await close()
  })

  await context.test('a jump to a time and following cover all partitions, also new ones', async () => {
    await send(node, 'PUT', 'streams/years?partitions=2')
    const add = (stream, ...years) =>
      append(node, [
        { stream, records: years.map(year => ({ value: `${year}`, time_ms: Date.UTC(year, 5) })) },
      ])
    await add('years', 2001, 2004, 2005)
    await add('years:1', 2002, 2003, 2006)
    const { page, close } = await open(`${node}#topic=years`, PHONE)
    await has(page, 'footer', '6 records of 2 partitions.')
    await jump(page, '2003-01-01')
    await has(page, 'footer', '4 records of 2 partitions.2 older')
    assert.deepEqual(await column(page, '.value'), ['2003', '2004', '2005', '2006'])
    await press(page, 'Follow')
    await has(page, 'footer', '6 records of 2 partitions.following')
    await add('years:1', 2007)
    await send(node, 'PATCH', 'streams/years?partitions=3')
    await add('years:2', 2008)
    await has(page, 'footer', '8 records of 3 partitions.')
    assert.deepEqual(await column(page, '.value'), range(2001, 2009).map(String))
    await close()
  })

  for (const [server, address, viewport] of servers) {
    await context.test(
      `on the page of ${server}, a topic is created, written, configured and deleted`,
      async () => {
        const { page, close } = await open(`${address}#topics`, viewport, { ...REFUSALS, bypassCSP: true })
        await press(page, 'Create topic')
        await field(page, 'Name').fill('payments')
        await submit(page, 'Create')
        await has(page, '.notice', 'Nothing was changed: the topic payments exists.')
        await field(page, 'Name').fill('made')
        await field(page, 'Partitions').fill('4')
        // A number field of the browser would drop the comma, or pass the text as 1.
        for (const text of ['1.000', '1,000']) {
          await field(page, 'Retention time').fill(text)
          await submit(page, 'Create')
          await has(page, '.notice', /Nothing was changed: Retention time: .* is ambiguous/)
        }
        await field(page, 'Retention time').fill('7')
        await isAccessible(page, 'create')
        await submit(page, 'Create')
        await has(page, '.figures', /Partitions4.*Retention7 d/)

        await press(page, 'Produce')
        await field(page, 'Key').fill(MARKUP)
        await field(page, 'Value').fill(`${MARKUP}\n`)
        await submit(page, 'Add a header')
        await field(page, 'Name of header 1').fill(MARKUP)
        await field(page, 'Value of header 1').fill(MARKUP)
        await isAccessible(page, 'produce')
        await submit(page, 'Produce')
        await follow(page, 'offset 0 (#1)')
        await has(page, '.detail pre', MARKUP)
        assert.equal(await page.locator('img').count(), 0)
        await kcat.produce('made', [`${MARKUP}|second`])
        const [ours, theirs] = await kcat.consume('made')
        assert.deepEqual([ours.key, ours.payload, ours.headers], [MARKUP, `${MARKUP}\n`, [MARKUP, MARKUP]])
        assert.equal(ours.partition, theirs.partition)
        await page.keyboard.press('Escape')

        await press(page, 'Configure')
        await field(page, 'Size of each partition').fill('2')
        await field(page, 'Partitions').fill('5')
        await page.getByLabel('Compact').check()
        await submit(page, 'Save')
        await has(page, '.question', /2 GiB\. The records beyond.*Compaction deletes.*cannot be removed/)
        assert.equal((await get('streams/made:0')).retention.bytes, null)
        await submit(page, 'Apply')
        await has(page, '.figures', /Partitions5.*compacted, 7 d, 2 GiB/)

        await press(page, 'Delete')
        await submit(page, 'Delete the topic')
        await has(page, '.notice', 'that is not the name of the topic')
        await send(node, 'DELETE', 'streams/made')
        await fill(node, 'made', 1, 2)
        await page.getByLabel('to confirm').fill('made')
        await submit(page, 'Delete the topic')
        await has(page, '.notice', /Nothing was changed: .*created again/)
        assert.equal((await get('streams/made')).records, 1)
        await page.keyboard.press('Escape')
        await press(page, 'Read it anew')
        await press(page, 'Delete')
        await page.getByLabel('to confirm').fill('made')
        await submit(page, 'Delete the topic')
        await has(page, '.notice', 'The topic made is deleted.')
        assert.deepEqual((await get('streams?prefix=made')).streams, [])
        await close()
      },
    )

    await context.test(`on the page of ${server}, a group is shown, reset and deleted`, async context => {
      const name = `${server} ${MARKUP}`
      const path = `groups/${encodeURIComponent(name)}`
      const members = ['<b>one</b>', 'two'].map(id => kcat.join(context, name, 'payments', id))
      const { page, close } = await open(`${address}#groups`, viewport, { ...REFUSALS, bypassCSP: true })
      await has(page, '.groups tr', /Stable2payments0–$/)
      await isAccessible(page, 'groups')
      await follow(page, name)
      await has(page, '.figures', /StateStableTotal lag0Members2ProtocolclassicAssignorrange/)
      await has(page, '.members tr', /^<b>one<\/b>.*payments \[0, 1\]0$/)
      await has(page, '.offsets tr', /^Partition 3.*two/)
      await has(page, '.needs', 'Stop its 2 members to skip a record, or to reset or delete this group')
      assert.equal(await page.locator('.commands [aria-disabled=true]').count(), 2)
      await isAccessible(page, 'group')
      await Promise.all(members.map(leave => leave()))
      await has(page, '.figures', 'Empty')

      for (const [to, time, before, after] of [
        ['The start', '', 0, 120],
        ['The end', '', 120, 0],
        ['A time', '1h', 0, 120],
      ]) {
        await press(page, 'Reset offsets')
        await page.getByLabel('Reset to').selectOption(to)
        if (time) await page.getByLabel('Local time').fill(time)
        await submit(page, 'Preview')
        await has(
          page,
          '.moves tr',
          after ? /^payments \[3\](\d+)0\1 back$/ : /^payments \[3\]0(\d+)\1 forward$/,
        )
        assert.equal((await get(path)).lag, before)
        if (time) await isAccessible(page, 'reset')
        await submit(page, 'Reset')
        await has(page, '.figures', new RegExp(`Total lag${after}\\D`))
      }
      await press(page, 'Delete')
      await has(page, 'p', `This deletes ${name} with its 4 offsets.`)
      assert.equal(await page.locator('img').count(), 0)
      await submit(page, 'Delete the group')
      await has(page, '.nothing', 'There are no groups yet.')
      await close()
    })

    await context.test(`a page of another origin changes nothing through ${server}`, async context => {
      await fill(node, 'guarded', 1, 3)
      await send(node, 'PUT', 'streams/guarded/consumers/guard?next_seq=2')
      const state = () => get('streams?prefix=guarded')
      const before = await state()
      const foreign = createServer((_, response) =>
        response.setHeader('content-type', 'text/html').end('<body>'),
      )
      await once(foreign.listen(0, '127.0.0.1'), 'listening')
      context.after(() => foreign.close())
      const own = await open(`${address}#topics`)
      const base = `${address}${address === cluster.page ? 'v1/nodes/1/' : ''}v1/`
      /** Returns how many requests have got an answer that the page can read, and that is a success. */
      const attempt = async base => {
        const appends = JSON.stringify({ appends: [{ stream: 'guarded', records: [{ value: 'x' }] }] })
        let successes = 0
        for (const [path, request] of [
          ['streams/guarded/records', { method: 'POST', mode: 'no-cors', body: 'x' }],
          ['append', { method: 'POST', body: appends, headers: { 'content-type': 'application/json' } }],
          ['groups/guard/reset?to=first', { method: 'POST', mode: 'no-cors' }],
          ['groups/guard', { method: 'DELETE' }],
          ['streams/guarded?retention_records=1', { method: 'PATCH' }],
          ['streams/guarded', { method: 'DELETE' }],
          ['streams/guarded.new', { method: 'PUT' }],
        ])
          if ((await fetch(base + path, request).catch(() => null))?.ok) successes++
        return successes
      }
      for (const host of ['127.0.0.1', 'localhost']) {
        const page = await own.page.context().newPage()
        await page.goto(`http://${host}:${foreign.address().port}/`)
        assert.equal(await page.evaluate(attempt, base), 0)
        const framed = src =>
          new Promise(onload =>
            document.body.append(Object.assign(document.createElement('iframe'), { src, onload })),
          )
        await page.evaluate(framed, `${address}#topics`)
        assert.equal(await page.frames()[1].locator('#bar').count(), 0, 'no click can be stolen in a frame')
        const posted = action =>
          document.body
            .appendChild(Object.assign(document.createElement('form'), { action, method: 'post' }))
            .submit()
        const [response] = await Promise.all([
          page.waitForResponse(/reset/),
          page.evaluate(posted, `${base}groups/guard/reset?to=end`),
        ])
        assert.equal(response.status(), 403)
      }
      assert.deepEqual(await state(), before)
      assert.equal(await own.page.evaluate(attempt, base), 7, 'the same requests work from its own page')
      await own.close()
    })
  }

  await context.test('a record whose answers are lost is unknown, and is appended once', async () => {
    await fill(node, 'once', 1, 2)
    const { page, close } = await open(`${cluster.page}#topic=once`, undefined, REFUSALS)
    const asked = new Set()
    await page.route(/\/v1\/append/, async route => {
      asked.add(route.request().url())
      await route.fetch()
      await route.abort()
    })
    await press(page, 'Produce')
    await field(page, 'Value').fill('only once')
    await submit(page, 'Produce')
    await has(page, '.notice', 'The outcome is unknown')
    await page.unrouteAll()
    await submit(page, 'Send again')
    await has(page, '.notice', 'Produced to partition 0 at offset 1 (#2).')
    assert.deepEqual([asked.size, (await get('streams/once')).records], [3, 2])
    await close()
  })

  await context.test('a list that a node refuses shows the reason', async () => {
    const { page, close } = await open(`${cluster.page}#topics`, undefined, REFUSALS)
    const json = { reason: 'INVALID', outcome: 'not_appended', detail: 'the node has its reasons' }
    await page.route(/\/v1\/queues/, route => route.fulfill({ status: 404, json }))
    await follow(page, 'Queues')
    await has(page, '.notice', json.detail)
    await close()
  })

  await context.test('on a phone, the first topic is on the first screen', async () => {
    const { page, close } = await open(`${node}#streams`, PHONE)
    const { y } = await page.getByRole('link', { name: 'default' }).boundingBox()
    assert.ok(y < PHONE.height / 2, `it is at ${y}`)
    await close()
  })

  await context.test('the board names the streams of an entry', async () => {
    const { page, close } = await open(cluster.page)
    await says(page, 'leads term')
    await fill(node, 'orders', 1, 501)
    await page.locator('#still .entry', { hasText: 'orders×500' }).first().waitFor()
    await page
      .locator('#table td', { hasText: /^orders ×500, term/ })
      .first()
      .waitFor({ state: 'attached' })
    await close()
  })
})
