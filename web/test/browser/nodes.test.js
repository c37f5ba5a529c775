import assert from 'node:assert/strict'
import { test } from 'node:test'
import { choose, open, says, variants } from './browser.js'
import { startNodes } from './nodes.js'
/** @import { Page } from 'playwright-core' */

/**
 * Writes a value with the keys, and waits until the nodes have it.
 * @param {Page} page
 * @param {string} value
 */
async function submit(page, value) {
  await page.waitForSelector('#hands .add')
  await page.keyboard.press('s')
  await page.waitForSelector('#hands input:focus')
  await page.keyboard.type(value)
  await page.keyboard.press('Enter')
  await page.waitForSelector(`text=${value}: ok`)
}

/**
 * Waits until the table for screen readers says this of a node, by the names of its columns.
 * @param {Page} page
 * @param {number} node
 * @param {Record<string, string>} expected
 */
const shows = (page, node, expected) =>
  page.waitForFunction(
    ({ node, expected }) => {
      const { rows } = /** @type {HTMLTableElement} */ (document.querySelector('#table table'))
      const names = [...rows[0].cells].map(cell => cell.textContent)
      return Object.entries(expected).every(
        ([name, value]) => rows[node].cells[names.indexOf(name)].textContent === value,
      )
    },
    { node, expected },
  )

test('when a node is killed, its page goes on at the next one, and shows what that says', async context => {
  const cluster = await startNodes(context)
  const { page, close } = await open(cluster.nodes[0])
  await submit(page, 'before')
  assert.equal(await page.locator('#hands .disc').count(), 0, 'without the lab, nodes are no buttons')
  cluster.enter('crash n1')
  await says(page, 'n1 is down. 2 of 3 are enough.')
  assert.match(await page.innerText('#bar .origin'), /live, from 127/)
  await submit(page, 'after')
  await page.keyboard.press('/')
  await page.keyboard.type('read')
  await page.keyboard.press('Enter')
  await page.waitForSelector('text=read: ok before after')
  const { role, term, commit_index: commit } = await (await fetch(`${cluster.nodes[1]}v1/status`)).json()
  await shows(page, 2, { role, term: String(term), commit: String(commit) })
  await close()
})

test('live nodes are shown first, and one can change to a scenario and back', async context => {
  const cluster = await startNodes(context)
  const { page, close } = await open(cluster.page)
  await submit(page, 'before')
  await page.keyboard.press('/')
  await page.keyboard.type('read')
  await page.keyboard.press('Enter')
  await page.waitForSelector('text=read: ok before')
  await choose(page, 'leader-change')
  await page.waitForSelector('text=simulator, seed')
  await choose(page, 'live')
  await says(page, 'All three hold the same')
  await close()
})

/** @param {number} milliseconds */
const pause = milliseconds => new Promise(resolve => setTimeout(resolve, milliseconds))

/**
 * Returns what the table must say of a node, by its own words.
 * @param {string} address
 * @returns {Promise<Record<string, string>>}
 */
async function rowOf(address) {
  const response = await fetch(`${address}v1/status`).catch(() => null)
  if (!response) return { role: 'down' }
  const status = await response.json()
  return {
    role: status.role,
    term: String(status.term),
    commit: String(status.commit_index),
    'on disk': String(status.durable_index),
  }
}

/**
 * Waits until the nodes have a leader and say the same twice. Returns what the table must say of each.
 * @param {string[]} nodes
 */
async function settledRows(nodes) {
  for (let last = ''; ; await pause(300)) {
    const rows = await Promise.all(nodes.map(rowOf))
    const now = JSON.stringify(rows)
    if (now === last && rows.some(({ role }) => role === 'leader')) return rows
    last = now
  }
}

/** How often the page is compared with the nodes. */
const ROUNDS = 5

test('the page shows what the nodes say, while they are killed and restarted', async context => {
  const { page: address, nodes, enter } = await startNodes(context)
  const { page, close } = await open(address)
  const isUp = [true, true, true]
  const toggle = (/** @type {number} */ i) => {
    isUp[i] = !isUp[i]
    enter(`${isUp[i] ? 'restart' : 'crash'} n${i + 1}`)
  }
  for (let round = 1; round <= ROUNDS; round++) {
    for (let i = 0; i < 3; i++) {
      toggle(Math.floor(Math.random() * 3))
      await pause(Math.random() * 700)
    }
    if (isUp.filter(Boolean).length < 2) toggle(isUp.indexOf(false))
    if (isUp.filter(Boolean).length < 2) toggle(isUp.indexOf(false))
    enter(`submit value-${round}`)
    await page.waitForSelector(`#table td >> text=value-${round}`, { state: 'attached' })
    for (const [i, row] of (await settledRows(nodes)).entries()) {
      assert.equal(row.role === 'down', !isUp[i])
      await shows(page, i + 1, row)
      if (!isUp[i]) continue
      const request = { headers: { accept: 'text/plain' } }
      const log = await (await fetch(`${nodes[i]}v1/records?consistency=local`, request)).text()
      const cells = await page.locator(`#table tbody tr:nth-child(${i + 1}) td`).allInnerTexts()
      const shown = cells.flatMap(cell => /^(value-.*), term \d+, committed$/.exec(cell)?.[1] ?? [])
      assert.deepEqual(shown, log.trim().split('\n').slice(-shown.length))
    }
  }
  await close()
})

/**
 * Returns the number of the node that leads.
 * @param {Page} page
 */
const leaderOf = async page =>
  Number((await page.getAttribute('.disc[aria-label$=", leader"]', 'aria-label'))?.[1])

/**
 * Waits until all nodes hold the same. Returns the number of the one that leads, and then the others.
 * @param {Page} page
 */
async function level(page) {
  await says(page, 'All three hold the same')
  const leader = await leaderOf(page)
  return [leader, ...[1, 2, 3].filter(node => node !== leader)]
}

/**
 * Returns how a person does something to a node, and gives a leader a value: by clicks or by keys.
 * @param {Page} page
 * @param {string} way
 */
function handOf(page, way) {
  const choose = async (/** @type {number} */ node) => {
    if (way === 'clicks') await page.click(`.disc[aria-label^="n${node},"]`)
    else await page.keyboard.press(String(node))
    await page.waitForSelector(`[aria-label="What to do to n${node}"]`)
  }
  return {
    async press(/** @type {number} */ node, /** @type {string} */ gesture) {
      await choose(node)
      const button = page.locator('[role=toolbar] button', { hasText: gesture })
      if (way === 'clicks') await button.click()
      else await page.keyboard.press(await button.locator('kbd').innerText())
    },
    async give(/** @type {number} */ leader, /** @type {string} */ value) {
      if (way === 'clicks') await page.click(`[aria-label="Write a value through n${leader}"]`)
      else {
        await choose(leader)
        await page.keyboard.press('s')
      }
      await page.waitForSelector(`[aria-label="A value for n${leader}"]:focus`)
      await page.keyboard.type(value)
      await page.keyboard.press('Enter')
    },
  }
}

/**
 * Waits until the story tells something that fits.
 * @param {Page} page
 * @param {RegExp} text
 */
async function tells(page, text) {
  try {
    await page.locator('.steps', { hasText: text }).waitFor()
  } catch (cause) {
    const story = await page.locator('.steps').allInnerTexts()
    throw new Error(`The story lacks ${text}:\n${story.join('\n')}`, { cause })
  }
}

for (const way of variants(1, ['clicks', 'keys'])) {
  test(`the lab sheet can be played on live nodes by ${way} alone`, async context => {
    const cluster = await startNodes(context, '--lab', '--profile', 'paper')
    const { page, close } = await open(cluster.page)
    const { press, give } = handOf(page, way)
    await submit(page, 'first')

    await context.test('A. A normal election', async () => {
      const [old, a, b] = await level(page)
      await press(old, 'crash')
      await says(page, `n${old} is down. 2 of 3 are enough.`)
      const leader = await leaderOf(page)
      for (const node of [a, b]) await shows(page, node, { vote: `n${leader}` })
      await press(old, 'restart')
    })

    await context.test('B. The leader changes, and nothing fails', async () => {
      const [old, next] = await level(page)
      await press(next, 'lead')
      await says(page, `n${next} leads`)
      await shows(page, old, { role: 'follower' })
      assert.equal((await level(page))[0], next)
    })

    await context.test('C. The leader crashes with an entry that the others lack', async () => {
      const [old, other] = await level(page)
      await press(old, 'isolate')
      await says(page, `n${old} still believes it leads`)
      await give(old, 'lonely')
      await page.waitForSelector(`#table tr:nth-child(${old}) >> text=lonely`, { state: 'attached' })
      await press(old, 'crash')
      await press(other, 'heal')
      await says(page, `n${old} is down. 2 of 3 are enough.`)
      await give(await leaderOf(page), 'kept')
      // Until then, the old leader has the longest log, and could win again.
      await tells(page, /kept: ok/)
      await press(old, 'restart')
      await tells(page, new RegExp(`n${old} deletes its entry`))
      await level(page)
      assert.equal(await page.locator('#table >> text=lonely').count(), 0)
    })

    await context.test('D. A deleted log is repaired by back-tracking', async () => {
      const [leader, node] = await level(page)
      await press(node, 'wipe')
      await says(page, `n${node} is down.`)
      await press(node, 'restart')
      await tells(page, new RegExp(`n${leader} backtracks for n${node}`))
      await level(page)
    })

    await context.test('A candidate with an old log is refused', async () => {
      const [leader, other, node] = await level(page)
      await press(node, 'isolate')
      await shows(page, node, { role: 'candidate' })
      await give(leader, 'newer')
      await tells(page, /newer: ok/)
      await press(other, 'heal')
      await press(node, 'lead')
      await page.waitForSelector(`#still >> text=/No vote for n${node}: my log is/`)
      await level(page)
    })

    await close()
  })
}

test('members are added, replaced and removed by clicks, and the page of a node follows', async context => {
  const cluster = await startNodes(context, '--lab')
  const own = await open(cluster.nodes[0])
  const { page, close } = await open(cluster.page)
  const press = async (/** @type {string} */ name) => {
    await page.click('#hands .disc[aria-label^="n4"]')
    await page.getByRole('toolbar').getByRole('button', { name }).click()
  }
  await page.getByRole('button', { name: 'Add n4' }).click()
  await says(own.page, 'All four hold the same')
  await own.close()
  await page.waitForSelector('text=majority: 3 of 4')
  await press('crash')
  await says(page, 'n4 is down. 3 of 4 are enough.')
  await press('replace')
  await page.waitForSelector('text=replace n4: ok')
  await press('remove')
  await page.waitForSelector('text=majority: 2 of 3')
  await close()
})
