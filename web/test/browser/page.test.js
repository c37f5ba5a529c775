import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { after, test } from 'node:test'
import { choose, enter, frame, open as openPage, says, variants } from './browser.js'
import { servePage } from './server.js'
/** @import { Page } from 'playwright-core' */

const LAB_SHEET = [
  'election',
  'leader-change',
  'leader-crash-divergent-logs',
  'log-deleted-trust',
  'rejoin-rounds',
]

const { address, stop } = await servePage()
after(stop)

/**
 * @param {string} [fragment]
 * @param {{width: number, height: number}} [viewport]
 */
const open = (fragment = '', viewport) => openPage(address + fragment, viewport)

/**
 * Returns the drawing after the next frame.
 * @param {Page} page
 */
async function picture(page) {
  await frame(page)
  return page.innerHTML('#board svg')
}

/**
 * @param {Page} page
 * @returns {Promise<boolean>}
 */
const isOver = page =>
  page.evaluate(() => {
    const lanes = document.getElementById('lanes')
    return lanes?.getAttribute('aria-valuenow') === lanes?.getAttribute('aria-valuemax')
  })

for (const way of variants(1, ['keys', 'clicks'])) {
  test(`the lab sheet can be played by ${way} alone`, async () => {
    const { page, close } = await open()
    for (const name of LAB_SHEET) {
      await choose(page, name)
      while (!(await isOver(page)))
        await (way === 'keys' ? page.keyboard.press('ArrowRight') : page.click('text=next →'))
      await page.waitForSelector('#now .narration button')
      assert.equal(await page.locator('.disc[aria-label$=leader]').count(), 1, name)
    }
    await close()
  })
}

test('back and forth in time give the same picture', async () => {
  const { page, close } = await open('#scenario=leader-crash-divergent-logs')
  const pictures = []
  for (let i = 0; i < 17; i++) {
    await page.keyboard.press('ArrowRight')
    pictures.push(await picture(page))
  }
  assert.ok(pictures.pop() !== pictures[0])
  while (pictures.length > 0) {
    await page.keyboard.press('ArrowLeft')
    assert.ok((await picture(page)) === pictures.pop(), `step ${pictures.length}`)
  }
  await close()
})

test('a gesture becomes a line of the story, and a link opens the same run elsewhere', async () => {
  const { page, close } = await open('#scenario=leader-change')
  for (let i = 0; i < 8; i++) await page.keyboard.press('ArrowRight')
  await page.click('button[aria-label^="n1,"]')
  await page.click('[role=toolbar] >> text=crash')
  await page.waitForSelector('button[aria-label="n1, down"]')
  assert.match(await page.innerText('.steps'), /crash n1/)
  await page.keyboard.press('Space')
  await page.click('text=Copy link')
  await page.waitForSelector('text=The link is copied.')
  const link = await page.evaluate(() => navigator.clipboard.readText())
  const other = await open(link.replace(/^[^#]*/, ''))
  await other.page.waitForSelector('button[aria-label="n1, down"]')
  assert.match(await other.page.innerText('.steps'), /crash n1/)
  await other.close()
  await page.keyboard.press('u')
  await page.waitForSelector('button[aria-label="n1, leader"]')
  await close()
})

test('a mistake in a line is shown with its place, and can be corrected by a click', async () => {
  const { page, close } = await open()
  await page.keyboard.press('/')
  await page.waitForSelector('.line input:focus')
  await page.keyboard.type('crsh n1')
  await page.keyboard.press('Enter')
  await page.click('.error button')
  await page.waitForFunction(() => document.querySelector('input')?.value === 'crash n1')
  await close()
})

test('a value is text, and never HTML', async () => {
  const { page, close } = await open('#scenario=leader-change')
  for (let i = 0; i < 8; i++) await page.keyboard.press('ArrowRight')
  await page.keyboard.press('s')
  await page.waitForSelector('#hands input:focus')
  await page.keyboard.type('<img src="//elsewhere">')
  await page.keyboard.press('Enter')
  await says(page, '<img')
  assert.equal(await page.locator('img').count(), 0)
  await close()
})

test('without a clipboard, the script is shown for copying by hand', async () => {
  const { page, close } = await open('#scenario=election')
  await page.evaluate(() => Object.defineProperty(navigator, 'clipboard', { value: undefined }))
  await page.click('text=Copy script')
  assert.match(await page.inputValue('dialog textarea:focus'), /^title "A. Normal election"/)
  await close()
})

test('the words of the prompt are understood', async () => {
  const { page, close } = await open()
  for (const [word, shown] of [
    ['help', 'crash n1, restart n1'],
    ['menu', 'The lab sheet'],
    ['why', 'Nobody leads.'],
    ['explain', 'Nobody leads.'],
    ['legend', 'a client begins its session'],
  ]) {
    await enter(page, word)
    await page.locator('dialog[open]', { hasText: shown }).waitFor()
    await page.click('dialog >> text="Close"')
  }
  await enter(page, 'save my.lab')
  await page.waitForSelector('.error >> text=works only at the prompt')
  await enter(page, 'play figure-8')
  await page.waitForSelector('#bar >> text=Figure 8')
  await close()
})

for (const viewport of [
  { width: 1440, height: 900 },
  { width: 1024, height: 768 },
  { width: 844, height: 390 },
  { width: 390, height: 844 },
]) {
  test(`axe finds nothing at ${viewport.width} pixels`, async () => {
    const { page, close } = await open('#axe', viewport)
    await page.keyboard.press('1')
    await page.addScriptTag({ path: createRequire(import.meta.url).resolve('axe-core/axe.min.js') })
    const violations = () =>
      page.evaluate(
        'axe.run().then(({ violations }) => violations.map(({ help, nodes }) => [help, nodes[0].html]))',
      )
    assert.deepEqual(await violations(), [])
    for (const opener of ['#bar .shown', '#controls .legend']) {
      await page.click(opener)
      assert.deepEqual(await violations(), [], opener)
      await page.keyboard.press('Escape')
    }
    await close()
  })
}
