/** The console on real nodes: its lists, the records of one partition, and nodes that fail. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { range } from '../random.js'
import { choose, enter, open, says, variants } from './browser.js'
import {
  PHONE,
  REFUSALS,
  append,
  download,
  fill,
  follow,
  has,
  isAccessible,
  jump,
  press,
  send,
} from './console.js'
import { transact } from './kafka.js'
import { startNodes, startPage, startSecureNodes } from './nodes.js'

/** Waits until the rows are exactly these records of `fill`. */
async function lists(page, from, to) {
  await has(page, 'footer', new RegExp(`at offsets ${from - 1} to ${to - 2}\\b`))
  const values = await page.locator('.rows td.value').allTextContents()
  assert.deepEqual(
    values,
    range(from, to).map(seq => `value ${seq};`),
  )
}

test('a compacted stream shows its true count, and pages across its holes', async context => {
  const cluster = await startNodes(context)
  const [node] = cluster.nodes
  await send(node, 'PUT', 'streams/table?compact')
  const record = seq => ({ key: `k${seq % 100 === 0 ? seq : ''}`, value: `value ${seq};` })
  await append(node, [{ stream: 'table', records: range(1, 6001).map(record) }])
  await send(node, 'POST', 'streams/table/compact')
  const { page, failed, close } = await open(`${cluster.page}#streams`)
  await has(page, 'tr', /^table161.*compacted/)
  await page.getByRole('link', { name: 'table' }).click()
  await has(page, 'footer', /offsets 1.199 to 5.999\..*up to 1.199 older/)
  assert.equal(await page.locator('.rows td.value').count(), 50)
  await press(page, '← Older')
  await has(page, 'footer', /offsets 0 to 1.198\./)
  assert.equal(await page.locator('.rows td.value').count(), 11)
  await jump(page, '150')
  await has(page, '*', 'Compaction has removed the record at offset 150 (#151).')
  assert.deepEqual(failed, [])
  await close()
})

test('a stream shows what transactions have committed, and says why it shows no more', async context => {
  const cluster = await startNodes(context)
  const [node] = cluster.nodes
  await fill(node, 'orders', 1, 3)
  await transact(node, 'orders', 5000, 'abort')
  const { page, failed, close } = await open(`${cluster.page}#stream=orders`)
  await has(page, 'td', 'value 2;')
  await has(page, 'dd', /up to 5.003/)
  await jump(page, '150')
  await has(page, '.notice', 'An aborted transaction has taken offset 150 (#151).')
  await has(page, '.nothing', /There are no records at offsets \d+ to 5.002/)

  await transact(node, 'orders', 1, 'stay open')
  await fill(node, 'orders', 5005, 5006)
  await has(page, '.notice', /A transaction is open from offset 5.003 \(#5.004\) on/)
  await jump(page, '#5005')
  await has(page, 'td', 'value 2;')
  await has(page, 'dd', /up to 5.005/)
  assert.doesNotMatch(await page.innerText('#streams'), /There is no record|newer/)
  assert.deepEqual(failed, [])
  await close()
})

test('the console is started when it is opened, changes nothing by itself, and shows a cluster with only default', async context => {
  const cluster = await startNodes(context)
  const { page, failed, close } = await open(cluster.page)
  await says(page, 'leads term')
  const loaded = () =>
    page.evaluate(() => performance.getEntries().some(({ name }) => name.includes('/streams/')))
  assert.equal(await loaded(), false)
  const methods = new Set()
  page.on('request', request => methods.add(request.method()))
  await page.keyboard.press('v')
  await has(page, '.topics tr', 'default')
  await follow(page, 'Nodes')
  await has(page, 'h1', /^Healthy/)
  assert.equal(await loaded(), true)
  for (const node of cluster.nodes) {
    const { version } = await (await fetch(`${node}v1/status`)).json()
    await has(page, '.nodes tr', new RegExp(`(leader|follower)${new URL(node).host}${version}.*s0 B.*iB$`))
  }
  await has(page, 'figcaption', 'Writes0/s')
  await send(cluster.nodes[0], 'POST', 'records', 'first')
  await has(page, 'figcaption', /Latency≤ [\d.]+ m?s/)
  await fetch(`${cluster.nodes[0]}v1/records`, { method: 'POST', body: 'x', headers: { 'expect-next': '9' } })
  await has(page, 'figcaption', 'CONFLICT')
  assert.doesNotMatch(await page.getAttribute('figure svg', 'aria-label'), /at most 0\/s/)
  await follow(page, 'Topics')
  await follow(page, 'default')
  await has(page, '.rows td', 'first')
  assert.deepEqual([...methods], ['GET'])
  assert.deepEqual(
    failed.filter(address => !address.includes('/v1/nodes/')),
    [],
  )

  await press(page, 'Consensus')
  await says(page, 'All three hold the same')
  await page.goBack()
  await has(page, '.rows td', 'first')
  await choose(page, 'leader-change')
  await page.waitForSelector('#board')
  assert.equal(await page.locator('#streams *').count(), 0, 'a simulation has no such view')
  assert.equal(await page.locator('#bar .views').count(), 1, 'the console of the live cluster stays in reach')
  await close()
})

test('the story of live nodes has times and a filter', async context => {
  const { page, close } = await open((await startNodes(context)).page)
  await says(page, 'leads term')
  await enter(page, 'submit apple pear')
  await page.locator('.effects span', { hasText: /^\d\d:\d\d:\d\d pear: ok/ }).waitFor()
  await page.getByLabel('Filter the story').fill('APPLE')
  await page.waitForSelector('.steps >> text=pear: ok', { state: 'detached' })
  assert.match(await page.innerText('.steps'), /apple: ok/)
  await close()
})

test('streams and records', async context => {
  const cluster = await startNodes(context)
  const [node] = cluster.nodes
  await fill(node, 'orders', 1, 301)
  await send(node, 'PUT', 'streams/orders/consumers/mailer?next_seq=101')
  await send(node, 'PATCH', 'streams/orders?retention_age=7d')
  const markup = '<img src="//elsewhere" onerror="alert(1)">'
  const json = '{"z":12345678901234567890,"1":1.50}'
  const odd = [
    { value: json, key: markup, headers: [{ name: markup, value: null }], time_ms: Date.UTC(2020, 0, 1) },
    { value: { base64: '/wBB' }, time_ms: Date.UTC(2021, 0, 1) },
    { value: null, time_ms: Date.UTC(2022, 0, 1) },
    { value: '', time_ms: Date.UTC(2023, 0, 1) },
    { value: markup + 'x'.repeat(500), time_ms: Date.UTC(2024, 0, 1) },
  ]
  await append(node, [{ stream: 'odd', records: odd }])
  const many = range(100, 220).map(n => ({ stream: `user.${n}`, records: [{ value: 'x' }] }))
  for (const part of [many.slice(0, 60), many.slice(60)]) await append(node, part)

  await context.test('the list is filtered and paged', async () => {
    const { page, close } = await open(`${node}#streams`, undefined, REFUSALS)
    await has(page, '.topics tr', /^orders1300.*0\/s7 dmailer \(lag 200\)$/)
    await has(page, 'h1', '123 partitions')
    await page.keyboard.press('/')
    await page.keyboard.type('user.')
    await has(page, '.topics tbody tr:first-child', 'user.100')
    for (const [button, name] of [
      ['Next →', 'user.150'],
      ['Next →', 'user.200'],
      ['← Previous', 'user.150'],
    ]) {
      await press(page, button)
      await has(page, '.topics tbody tr:first-child', name)
    }
    await page.reload()
    await has(page, '.topics tbody tr:first-child', 'user.150')
    await page.fill('#streams [type=search]', 'nobody')
    await has(page, '.nothing', 'No name contains “nobody”.')
    await page.goto(`${node}#streams&prefix=user.21`)
    await has(page, '.topics tbody tr:first-child', 'user.210')
    await page.goto(`${node}#streams&prefix=<b>*`)
    await has(page, '.notice', '"<b>*": a prefix is the beginning of a name')
    await close()
  })

  await context.test('records are paged, and the address names the place', async () => {
    const { page, close } = await open(`${cluster.page}#stream=orders`)
    await lists(page, 251, 301)
    await page.keyboard.press('ArrowLeft')
    await lists(page, 201, 251)
    await press(page, 'Oldest')
    await lists(page, 1, 51)
    await press(page, 'Newer →')
    await lists(page, 51, 101)
    await follow(page, 'mailer')
    await follow(page, '100')
    await lists(page, 101, 151)
    await page.keyboard.press('j')
    await page.keyboard.press('j')
    await page.reload()
    await has(page, '.detail', 'value 102;')
    await page.keyboard.press('Escape')
    await page.waitForSelector('.rows button[value="0.102"]:focus')
    await jump(page, '#77')
    await has(page, '.detail', 'value 77;')
    await page.goBack()
    await lists(page, 101, 151)
    await jump(page, '999')
    await has(page, '.notice', 'There is no record at offset 999 (#1\u00a0000) yet.')
    await jump(page, 'soon')
    await has(page, '.notice', 'Enter an offset')
    await close()
  })

  await context.test('values are text, and are shown and saved exactly', async () => {
    const { page, close } = await open(`${node}#stream=odd&record=1`)
    await has(page, '.detail', markup)
    assert.equal(await page.textContent('.detail pre'), '{\n  "z": 12345678901234567890,\n  "1": 1.50\n}')
    const values = await page.locator('.rows td.value').allTextContents()
    assert.deepEqual(values.slice(0, 4), [json, 'not UTF-8 \ufffd\\u0000A', 'none', 'empty'])
    assert.equal(await page.locator('img').count(), 0)
    const colour = element => getComputedStyle(element).color
    const colours = ['pre', 'pre >> text=z', 'pre >> text=1.50'].map(part =>
      page.locator(part).first().evaluate(colour),
    )
    assert.equal(new Set(await Promise.all(colours)).size, 3)
    const lines = String(await download(page, 'Download'))
      .trim()
      .split('\n')
    assert.deepEqual(
      lines.map(line => JSON.parse(line)),
      odd.map((record, i) => ({ partition: 0, offset: i, seq: i + 1, ...record })),
    )
    await page.click('.rows >> text=not UTF-8')
    assert.deepEqual([...(await download(page, 'Save'))], [255, 0, 65])
    await jump(page, '2021-06-01')
    await has(page, 'footer', '3 records at offsets 2 to 4.')
    await jump(page, '5m')
    await has(page, '.notice', /No record is from .* or later/)
    await close()
  })

  await context.test('the groups that lag most are named, and lead to their records', async () => {
    await fill(node, 'busy', 1, 31)
    for (const n of range(1, 25)) await send(node, 'PUT', `streams/busy/consumers/worker-${n}?next_seq=${n}`)
    const { page, close } = await open(`${node}#stream=busy`, PHONE)
    await has(page, '.figures', 'worker-1 (lag 30)worker-2 (lag 29)and 22 more')
    await follow(page, 'and 22 more')
    await follow(page, 'worker-24')
    await follow(page, '23')
    await lists(page, 24, 31)
    await close()
  })

  await context.test('five tabs of one browser follow', async () => {
    await fill(node, 'shared', 1, 3)
    const { page, close } = await open(`${cluster.page}#stream=shared&follow`)
    const waiting = []
    page.context().on('request', request => request.url().includes('wait=') && waiting.push(request.url()))
    for (let tabs = 1; tabs < 5; tabs++) await (await page.context().newPage()).goto(page.url())
    await fill(node, 'shared', 3, 5)
    for (const tab of page.context().pages()) await lists(tab, 1, 5)
    assert.deepEqual(waiting, [])
    await close()
  })

  await context.test('axe finds nothing, and nothing is wider than a phone', async () => {
    for (const [viewport, colorScheme] of [
      [undefined, 'light'],
      [undefined, 'dark'],
      [{ width: 360, height: 740 }, 'light'],
    ]) {
      const { page, close } = await open(`${cluster.page}#streams`, viewport, {
        colorScheme,
        bypassCSP: true,
      })
      for (const [place, selector] of [
        ['streams', '.topics td'],
        ['nodes', '.nodes td'],
        ['stream=orders', '.rows td'],
        ['stream=odd&record=1', '.detail'],
      ]) {
        await page.evaluate(place => (location.hash = place), place)
        await page.waitForSelector(`#streams ${selector}`)
        await isAccessible(page, place)
      }
      await close()
    }
  })

  await context.test('a trim and a deletion are told while the stream is open', async () => {
    const still = await open(`${node}#stream=orders&from=1`, undefined, REFUSALS)
    const live = await open(`${cluster.page}#stream=orders&follow`, undefined, REFUSALS)
    await lists(still.page, 1, 51)
    await lists(live.page, 251, 301)
    await send(node, 'DELETE', 'streams/orders/records?before=201')
    await has(still.page, '.notice', 'The records before offset 200 (#201) have been trimmed.')
    await press(still.page, 'Newer →')
    await lists(still.page, 201, 251)
    await send(node, 'DELETE', 'streams/orders/records?before=261')
    await has(live.page, '.notice', 'The records before offset 260 (#261) have been trimmed.')
    await has(live.page, 'footer', 'offsets 250 to 299, 10 of them trimmed.')
    await send(node, 'DELETE', 'streams/orders')
    for (const { page } of [still, live]) await has(page, '.notice', 'This topic has been deleted.')
    await fill(node, 'orders', 1, 401)
    for (const { page } of [still, live]) await has(page, '.notice', 'deleted, and created again')
    await lists(live.page, 251, 301)
    await press(live.page, 'Read it anew')
    await lists(live.page, 351, 401)
    for (const [name, notice] of [
      ['later', 'There is no such topic.'],
      ['a/b', 'name'],
      ['..', 'A browser cannot ask'],
    ]) {
      await still.page.evaluate(name => (location.hash = `stream=${name}`), name)
      await has(still.page, 'h1', name)
      await has(still.page, '.notice', notice)
    }
    await still.close()
    await live.close()
  })
})

for (const server of variants(2, ['a node', 'tercet page', 'tercet dev'])) {
  test(`on the page of ${server}, following goes on when nodes are killed`, async context => {
    const cluster = await startNodes(context)
    await fill(cluster.nodes[0], 'ticks', 1, 11)
    const { leader } = await (await fetch(`${cluster.nodes[0]}v1/status`)).json()
    const [first, second, last] = [0, 1, 2].map(i => ((leader - 1 + i) % 3) + 1)
    const address =
      server === 'tercet page'
        ? await startPage(context, 'page', '--node', new URL(cluster.nodes[first - 1]).host)
        : server === 'a node'
          ? cluster.nodes[first - 1]
          : cluster.page
    const { page, close } = await open(`${address}#stream=ticks`, undefined, REFUSALS)
    await lists(page, 1, 11)
    await press(page, 'Follow')
    await fill(cluster.nodes[last - 1], 'ticks', 11, 21)
    await lists(page, 1, 21)
    cluster.enter(`crash n${first}`)
    await page.waitForSelector('#bar >> text=degraded')
    await fill(cluster.nodes[last - 1], 'ticks', 21, 31)
    await lists(page, 1, 31)
    await fill(cluster.nodes[last - 1], 'ticks', 31, 901)
    await lists(page, 851, 901)
    cluster.enter(`crash n${second}`)
    await has(page, '.notice', `No leader is known. This is what n${last} has`)
    await follow(page, 'Nodes')
    await has(page, 'h1', /^No quorum/)
    await has(page, '.nodes tr', `n${first}no answer`)
    await follow(page, 'Topics')
    await has(page, '.topics tr', 'ticks1900')
    await page.goBack()
    await page.goBack()
    await has(page, 'footer', `following n${last}`)
    cluster.enter(`crash n${last}`)
    await has(page, '.notice', 'No node answers.')
    await has(page, 'footer', `read from n${last}`)
    await follow(page, 'Topics')
    await has(page, '.notice', 'No node answers.')
    await close()
  })
}

test('a cluster with a secret is shown by its nodes and by tercet page', async context => {
  const { config, nodes, token, run } = await startSecureNodes(context)
  run('submit', '--stream', 'orders', 'paid')
  const options = { ...REFUSALS, ignoreHTTPSErrors: true }
  const httpCredentials = { username: 'any', password: token, origin: new URL(nodes[0]).origin }
  const own = await open(`${nodes[0]}#nodes`, undefined, { ...options, httpCredentials })
  await has(own.page, '.nodes tr', /^n1.*iB$/)
  await own.page.getByLabel('The token').fill('wrong')
  await own.page.keyboard.press('Enter')
  await has(own.page, '.notice', 'refuse this token')
  await own.page.getByLabel('The token').fill(token)
  await own.page.keyboard.press('Enter')
  const address = await startPage(context, 'page', '--config', config, '--may', 'append,read')
  const relayed = await open(`${address}#nodes`)
  for (const { page } of [own, relayed]) {
    for (const id of [1, 2, 3]) await has(page, '.nodes tr', new RegExp(`^n${id}.*iB$`))
    await follow(page, 'Topics')
    await follow(page, 'orders')
    await has(page, '.rows td', 'paid')
  }
  await has(
    own.page,
    '.needs',
    'Produce needs the permission append. Configure and Delete need the permission operate.',
  )
  assert.equal(await own.page.locator('.commands [aria-disabled=true]').count(), 3)
  await has(
    relayed.page,
    '.needs',
    /^Configure and Delete need the permission operate. See tercet page --may/,
  )
  await own.close()

  // Only a follower gets the password, so the leader refuses the request before that one forwards it.
  const follower =
    nodes[Number((await relayed.page.innerText('.side li:has-text("follower") >> nth=0'))[1]) - 1]
  const password = run('token', '--config', config, '--name', 'shop', '--may', 'append,read', '--bearer')
  const writer = await open(`${follower}#topic=orders`, undefined, {
    ...options,
    httpCredentials: { username: 'any', password, origin: new URL(follower).origin },
  })
  for (const [i, { page, close }] of [relayed, writer].entries()) {
    await press(page, 'Produce')
    await page.click('.task .main')
    await has(page, '.notice', `Produced to partition 0 at offset ${i + 1}`)
    await close()
  }

  const status = async (path, options) => (await fetch(`${address}v1/nodes/${path}`, options)).status
  assert.equal(await status('1/v1/streams/orders'), 200)
  assert.equal(await status('1/v1/streams/orders', { headers: { origin: 'http://other.example' } }), 403)
  assert.ok([404, 405].includes(await status('1/v1/records?keep=0', { method: 'DELETE' })))
  for (const path of ['1/v1/events', '9/v1/status', 'x/v1/status'])
    assert.equal(await status(path), 404, path)
})
