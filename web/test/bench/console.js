/**
 * Measures how long the console takes to open in a cluster with 30,000 streams and 3,000 groups.
 * It asserts nothing. `TERCET` names the program.
 */
import { launch } from '../browser/chromium.js'
import { append, send } from '../browser/console.js'
import { startNodes } from '../browser/nodes.js'
import { range } from '../random.js'

const [TOPICS, PARTITIONS, GROUPS, RUNS] = [3000, 10, 3000, 9]

/** The most partitions that a topic can have. */
const WIDE = 1000

const topic = n => `topic-${String(n % TOPICS).padStart(4, '0')}`
const streamsOf = n => range(0, PARTITIONS).map(i => `${topic(n)}:${i}`)

const PLACES = [
  'topics',
  'topics&sort=bytes',
  'groups',
  'groups&sort=age',
  `topic=${topic(1500)}`,
  'topic=wide',
  'group=group-1500',
  'clients',
  'nodes',
]

/** Gives each partition a record, and each group an offset in all partitions of one topic. */
async function load(node) {
  for (let from = 0; from < Math.max(TOPICS, GROUPS); from += 10) {
    const topics = range(from, from + 10).filter(n => n < TOPICS)
    await Promise.all(topics.map(n => send(node, 'PUT', `streams/${topic(n)}?partitions=${PARTITIONS}`)))
    await append(
      node,
      topics.flatMap(streamsOf).map(stream => ({ stream, records: [{ json: { stream } }] })),
    )
    const groups = range(from, from + 10).filter(n => n < GROUPS)
    const positions = groups.flatMap(n =>
      streamsOf(n).map(stream => ({ stream, consumer: `group-${n}`, next_seq: 1 })),
    )
    await send(node, 'POST', 'append', JSON.stringify({ positions }), 'application/json')
  }
}

/** Fills each partition of one more topic with a page of records, whose times go round the partitions. */
async function loadWide(node) {
  await send(node, 'PUT', `streams/wide?partitions=${WIDE}`)
  const partition = i => ({
    stream: i ? `wide:${i}` : 'wide',
    records: range(0, 50).map(n => ({ json: { n }, time_ms: 1e12 + n * WIDE + i })),
  })
  for (let from = 0; from < WIDE; from += 20) await append(node, range(from, from + 20).map(partition))
}

/** Returns the milliseconds from the navigation to the frame with the first row, with an empty cache. */
async function timeToRows(browser, address) {
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 } })
  const page = await context.newPage()
  await page.addInitScript(() => {
    globalThis.opened = new Promise(resolve => {
      const look = () =>
        document.querySelector('#streams tbody tr') ? resolve(performance.now()) : requestAnimationFrame(look)
      look()
    })
  })
  await page.goto(address)
  await page.waitForSelector('#streams tbody tr')
  const time = await page.evaluate(() => globalThis.opened)
  await context.close()
  return Math.round(time)
}

const cleanups = []
try {
  const cluster = await startNodes({ after: cleanup => cleanups.push(cleanup) })
  await load(cluster.nodes[0])
  await loadWide(cluster.nodes[0])
  const browser = await launch('the benchmark of the console')
  cleanups.unshift(() => browser.close())
  console.log(`${TOPICS * PARTITIONS} streams in ${TOPICS} topics, ${GROUPS} groups; ${RUNS} runs each`)
  for (const [server, address] of [
    ['a node', cluster.nodes[0]],
    ['tercet dev', cluster.page],
  ])
    for (const place of PLACES) {
      const times = []
      while (times.length < RUNS) times.push(await timeToRows(browser, `${address}#${place}`))
      times.sort((a, b) => a - b)
      console.log(`${server}, #${place}: median ${times[RUNS >> 1]} ms, at most ${times.at(-1)} ms`)
    }
} finally {
  for (const cleanup of cleanups) await cleanup()
}
