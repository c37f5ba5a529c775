/** A student's own actions, in the lessons and on live nodes. */
import assert from 'node:assert/strict'
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { parseTrace } from '../../shared/trace.js'
import { enter, frame, open, says, sentence, stepTo } from './browser.js'
import { runPage, startLab, startNodes } from './nodes.js'

const REFUSALS = { expected: /Failed to load resource/ }

const leaderOf = async page =>
  (await page.getAttribute('.disc[aria-label$=", leader"]', 'aria-label')).slice(0, 2)

async function gesture(page, node, name, options) {
  await page.click(`.disc[aria-label^="${node},"]`)
  await page.locator('[role=toolbar] button', { hasText: name }).click(options)
}

async function copied(page, name) {
  await page.getByRole('button', { name }).click()
  await page.waitForSelector('#bar .note')
  return page.evaluate(() => navigator.clipboard.readText())
}

test('the lessons', async context => {
  const address = await startLab(context)

  await context.test('an election follows a click on “crash”, or the page says what to press', async () => {
    const { page, close } = await open(address)
    await stepTo(page, '.disc[aria-label="n1, leader"]')
    await gesture(page, 'n1', 'crash')
    await says(page, 'leads term 2')
    await page.click('#controls >> text=undo')
    await enter(page, 'crash n1')
    await says(page, 'The election timers are stopped')
    await page.click('#now >> text=Start the timers')
    await says(page, 'leads term 2')
    await close()
  })

  await context.test('a link opens the branch that was seen, also from a small phone', async () => {
    const { page, close } = await open(`${address}#scenario=leader-crash-divergent-logs`, {
      width: 320,
      height: 640,
    })
    await stepTo(page, '.ways')
    await page.click('.ways >> text=survives')
    await stepTo(page, '#now >> text=Next')
    const conclusion = await page.innerText('#now h1')
    const other = await open(await copied(page, 'Copy link'))
    assert.equal(await other.page.innerText('.ways [aria-pressed=true]'), 'survives')
    assert.equal(await other.page.innerText('#now h1'), conclusion)
    await other.close()

    await enter(page, 'crash n3')
    await page.waitForSelector('#controls >> text=undo')
    for (const name of ['Copy script', 'help'])
      assert.ok(await page.getByRole('button', { name, exact: true }).isVisible())
    assert.equal(
      await page.evaluate(() => Math.max(document.body.scrollWidth, document.documentElement.scrollWidth)),
      320,
    )
    await close()
  })
})

test('a broken rule stays in view after a step back, and “Run again” reads the file anew', async context => {
  const folder = await mkdtemp(join(tmpdir(), 'tercet-student-'))
  context.after(() => rm(folder, { recursive: true }))
  const nodes = new URL('../../../crates/tercet-class/tests/nodes/', import.meta.url)
  const mistakes = JSON.parse(await readFile(new URL('mistakes.json', nodes), 'utf8'))
  const { edits } = mistakes.find(({ name }) => name === 'answers-before-commit')
  const correct = await readFile(new URL('node.py', nodes), 'utf8')
  const [node, script] = ['node.py', 'mine.lab'].map(name => join(folder, name))
  await writeFile(
    node,
    edits.reduce((text, [old, edited]) => text.replace(old, () => edited), correct),
  )
  const head = 'cluster n1 n2 n3 timers=manual\n'
  await writeFile(script, `${head}elect n1 win\nsubmit a\n`)
  const { address } = await runPage(context, ['lab', script, '--', 'python3', node])
  const { page, close } = await open(address)
  await stepTo(page, '#now >> text=Step back')
  await page.click('#now >> text=Step back')
  await says(page, 'This is the state before a value from the client.')
  assert.match(await page.innerText('.steps .failed'), /before .*"log":\[\].*received .*"submit"/s)
  assert.equal(await page.locator('#still .entry').count(), 0)

  await writeFile(script, `${head}elect n3 win\nend as-is\n`)
  await page.click('#banner >> text=Run again')
  await page.waitForSelector('.steps >> text=elect n3 win')
  await close()
})

test('live nodes', async context => {
  const cluster = await startNodes(context, '--lab')
  const { page, close } = await open(cluster.page, undefined, REFUSALS)
  const row = node => page.locator('#table tbody tr', { hasText: new RegExp(`^${node}`) })
  const level = () => says(page, 'All three hold the same')
  await enter(page, 'submit a')
  await page.waitForSelector('text=a: ok')
  await level()
  const first = await leaderOf(page)
  const follower = first === 'n2' ? 'n3' : 'n2'

  await context.test('a paused node is called paused', async () => {
    await gesture(page, follower, 'pause')
    await page.waitForSelector(`.steps >> text=${follower} does not answer`)
    assert.match(await sentence(page), new RegExp(`${follower} is paused`))
    await gesture(page, follower, 'resume')
    await level()
  })

  await context.test('a wiped node has an empty row', async () => {
    await gesture(page, follower, 'wipe')
    await row(follower).filter({ hasNotText: ', term' }).waitFor({ state: 'attached' })
    await gesture(page, follower, 'restart')
    await level()
  })

  await context.test('a double click crashes once, and the script replays that', async () => {
    await enter(page, `restart ${follower}`)
    await page.waitForSelector('.steps >> text=This has failed')
    await enter(page, 'remove n4')
    await page.waitForSelector('.steps >> text=remove n4: refused')
    await gesture(page, first, 'crash', { clickCount: 2 })
    await says(page, `${first} is down. 2 of 3 are enough.`)
    assert.equal(await page.locator('.steps code', { hasText: `crash ${first}` }).count(), 1)
    const second = await leaderOf(page)
    const script = await copied(page, 'Copy script')
    const response = await fetch(`${cluster.page}v1/simulate`, {
      method: 'POST',
      body: JSON.stringify({ script }),
    })
    const { items } = parseTrace(await response.text()).branches[0]
    assert.ok(
      items.every(item => item.kind !== 'step' || item.ok),
      script,
    )
    const leaders = items.filter(item => item.event === 'became_leader').map(item => `n${item.node}`)
    assert.deepEqual(leaders.slice(-2), [first, second], script)
    await gesture(page, first, 'restart')
    await level()
  })

  await context.test('the items of the lab sheet run', async () => {
    await enter(page, 'tercet do "D n2"')
    await page.waitForSelector('.steps >> text=n2 holds everything again')
    await enter(page, 'C x crash')
    await page.waitForSelector('.steps >> text=to see what becomes of x')
    await page.locator('#table tbody tr', { hasText: /down.*x, term/ }).waitFor({ state: 'attached' })
  })

  await context.test('a line stays when the program has ended', async () => {
    cluster.enter('quit')
    await page.waitForSelector('#bar >> text=page ended')
    await enter(page, 'submit kept')
    await page.waitForSelector('.line >> text=Does its program still run?')
    await frame(page)
    assert.equal(await page.inputValue('.line input'), 'submit kept')
  })
  await close()
})
