/** The console's queues, on real nodes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { range } from '../random.js'
import { open } from './browser.js'
import { PHONE, REFUSALS, column, fill, follow, has, isAccessible, press, send } from './console.js'
import { startNodes } from './nodes.js'

const NAME = '<img src=x> a/b&c'
const PATH = `queues/${encodeURIComponent(NAME)}`

test('queues', async context => {
  const cluster = await startNodes(context)
  const [node] = cluster.nodes
  await send(node, 'PUT', 'streams/jobs?partitions=2')
  await fill(node, 'jobs:1', 1, 8)
  await send(node, 'PUT', `${PATH}?topic=jobs&lease=1h`)
  const { lease_id, stream } = await send(node, 'POST', `${PATH}/acquire?lease_id=a&limit=4&wait=30s`)
  const ack = JSON.stringify({ lease_id, stream, accept: [1], reject: [2] })
  await send(node, 'POST', `${PATH}/ack`, ack, 'application/json')

  await context.test('a topic leads to its queue, the oldest job and the dead letters', async () => {
    const { page, close } = await open(`${cluster.page}#topic=jobs&tab=queues`, undefined, REFUSALS)
    await follow(page, NAME)
    await has(page, '.figures', /Waiting3Held2Dead1Oldest job\d.*Accepted1/)
    await follow(page, 'offset 2')
    await has(page, '.detail', 'value 3;')
    await page.goBack()
    await follow(page, 'jobs.dead')
    await has(page, '.rows', 'value 2;')
    await page.goto(`${cluster.page}#queue=absent`)
    await has(page, '.notice', 'There is no such queue.')
    await close()
  })

  await context.test('a blocked queue says why, also on a phone', async () => {
    await send(node, 'PATCH', `${PATH}?max_pending=100`)
    await fill(node, 'jobs:1', 8, 200)
    // An acquisition may get fewer jobs than its limit.
    while ((await send(node, 'POST', `${PATH}/acquire?limit=200`)).jobs.length > 0);
    const { page, close } = await open(`${node}#queues`, PHONE, { bypassCSP: true })
    await has(page, 'tbody .state', 'blocked')
    await isAccessible(page, 'queues')
    await follow(page, NAME)
    await has(page, '.notice', /Blocked: .*pending/)
    await isAccessible(page, 'queue')
    await page.keyboard.press('Escape')
    await has(page, 'h1', /^Queues$/)
    await close()
  })

  await context.test('the list has pages and a filter', async () => {
    await Promise.all(range(10, 60).map(n => send(node, 'PUT', `queues/q${n}?topic=other`)))
    const { page, close } = await open(`${node}#queues`)
    await press(page, 'Next →')
    await has(page, 'tbody', 'q59')
    assert.deepEqual(await column(page, 'th'), ['q59'])
    await page.getByRole('searchbox').fill('q42')
    await has(page, 'tbody', 'q42')
    assert.deepEqual(await column(page, 'th'), ['q42'])
    await close()
  })
})
