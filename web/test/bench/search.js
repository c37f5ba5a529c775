/**
 * Measures the console's search for the oldest key of a million records: against `tercet read | grep`, and what
 * it leaves to a writer. It asserts nothing. `TERCET` names the program.
 */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { launch } from '../browser/chromium.js'
import { append, send } from '../browser/console.js'
import { TERCET, startNodes } from '../browser/nodes.js'
import { range } from '../random.js'

const [RECORDS, PARTITIONS, BATCH, RUNS] = [1_000_000, 4, 1000, 5]

/** The writer has so many requests in flight, each with so many records. It runs for at least so many ms. */
const [IN_FLIGHT, WRITTEN, WRITING] = [8, 100, 3000]

const order = n => `order-${String(n).padStart(7, '0')}`
const record = n => ({ key: order(n), json: { id: order(n), status: 'paid', note: 'x'.repeat(60) } })

async function load(node) {
  await send(node, 'PUT', `streams/orders?partitions=${PARTITIONS}`)
  await send(node, 'PUT', 'streams/written?retention_records=100000')
  for (let from = 0; from < RECORDS; from += BATCH) {
    const partition = (from / BATCH) % PARTITIONS
    const records = range(from, from + BATCH).map(record)
    await append(node, [{ stream: `orders:${partition}`, records }])
  }
}

async function timed(job) {
  const begun = performance.now()
  await job()
  return performance.now() - begun
}

/** Searches for the oldest key, and returns when the whole topic is searched. */
async function search(page, kind) {
  await page.getByLabel('Kind of search').selectOption(kind)
  await page.getByLabel('What to search for').fill(order(0))
  const time = await timed(async () => {
    await page.keyboard.press('Enter')
    await page.evaluate(async () => {
      while (!document.querySelector('#streams footer').textContent.startsWith('1 found. The whole'))
        await new Promise(resolve => setTimeout(resolve, 10))
    })
  })
  await page.getByLabel('What to search for').fill('')
  return time
}

/** Returns how many records a second a writer appends while a job runs. */
async function writeRate(node, job) {
  const lines = `${'x'.repeat(100)}\n`.repeat(WRITTEN)
  let [records, isOver] = [0, false]
  const write = async () => {
    for (; !isOver; records += WRITTEN) await send(node, 'POST', 'streams/written/records?lines', lines)
  }
  const time = await timed(() =>
    Promise.all([job().then(() => (isOver = true)), ...range(0, IN_FLIGHT).map(write)]),
  )
  return (1000 * records) / time
}

const cleanups = []
try {
  const { nodes } = await startNodes({ after: cleanup => cleanups.push(cleanup) })
  await load(nodes[0])
  const leader = nodes[(await send(nodes[0], 'GET', 'status')).leader - 1]
  const browser = await launch('the benchmark of the search')
  cleanups.unshift(() => browser.close())
  const page = await browser.newPage()
  await page.goto(`${leader}#topic=orders`)
  const pipe = `"$0" read orders --node ${new URL(leader).host} | grep ${order(0)}`
  const searching = kind => async () => {
    for (const end = performance.now() + WRITING; performance.now() < end;) await search(page, kind)
  }
  const measures = {
    'read | grep, ms': () => timed(() => promisify(execFile)('sh', ['-c', pipe, TERCET])),
    'search by key, ms': () => search(page, 'Key'),
    'search by text, ms': () => search(page, 'Text'),
    'writer alone, records/s': () =>
      writeRate(leader, () => new Promise(resolve => setTimeout(resolve, WRITING))),
    'writer beside searches by key': () => writeRate(leader, searching('Key')),
    'writer beside searches by text': () => writeRate(leader, searching('Text')),
  }
  // The measures take turns, so that a change of the machine's speed meets all alike.
  const results = Object.values(measures).map(() => [])
  for (let run = 0; run < RUNS; run++)
    for (const [i, measure] of Object.values(measures).entries()) results[i].push(await measure())
  const medians = results.map(all => all.sort((a, b) => a - b)[RUNS >> 1])
  console.log(`${RECORDS} records in ${PARTITIONS} partitions; medians of ${RUNS} runs`)
  for (const [i, name] of Object.keys(measures).entries())
    console.log(`${name}: ${Math.round(medians[i])} (${(medians[i] / medians[i < 3 ? 0 : 3]).toFixed(2)})`)
} finally {
  for (const cleanup of cleanups) await cleanup()
}
