/** The menu as a course, in Chromium. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { after, test } from 'node:test'
import { frame, open } from './browser.js'
import { servePage } from './server.js'

const { address, stop } = await servePage()
after(stop)

/** Returns the options of a browser that has stored this text as its marks. */
const stored = value => ({
  storageState: {
    cookies: [],
    origins: [{ origin: new URL(address).origin, localStorage: [{ name: 'played', value }] }],
  },
})

const openMenu = page => page.click('#bar .shown')
const shows = (page, title) => page.waitForSelector(`#bar .shown >> text=${title}`)
const total = (page, done) => page.waitForSelector(`.total >> text=/^${done} of \\d+ played$/`)
const focused = page => page.evaluate(() => document.activeElement.value)

/** Drags the time to the end of the run. */
async function finish(page) {
  const { x, y, width, height } = await page.locator('#lanes').boundingBox()
  await page.mouse.move(x + width / 2, y + height / 2)
  await page.mouse.down()
  await page.mouse.move(x + width + 20, y + height / 2)
  await page.mouse.up()
  await frame(page)
}

test('the chapters are numbered, few are open, and one click leads to the next lesson', async () => {
  const { page, close } = await open(address)
  await openMenu(page)
  const numbers = await page.locator('summary .number').allInnerTexts()
  assert.ok(numbers.length > 10 && numbers.every((number, i) => Number(number) === i + 1), `${numbers}`)
  assert.deepEqual(await page.locator('details[open] b').allInnerTexts(), ['Start here', 'The lab sheet'])
  await page.click('summary >> text=Why a majority of copies')
  assert.ok(await page.isVisible('dialog button[value="figure-8"]'))
  await page.click('text=Next lesson')
  await shows(page, 'A. Normal election')
  await close()
})

test('the menu opens at the lesson that is shown, and a search at its first result', async () => {
  const { page, close } = await open(`${address}#scenario=bug-of-2015`)
  const isInSight = async selector => {
    await frame(page)
    return page.$eval(selector, element => {
      const { x, y, height } = element.getBoundingClientRect()
      return element.contains(document.elementFromPoint(x + 40, y + height / 2))
    })
  }
  await openMenu(page)
  assert.ok(await isInSight('dialog [aria-current=true]'))
  await page.keyboard.type('leader')
  assert.ok(await isInSight('.hits button'))
  await close()
})

test('a lesson is found and opened by the keyboard alone', async () => {
  const { page, close } = await open(address)
  const type = async query => {
    await page.press('#bar .shown', 'Enter')
    await page.keyboard.type(query)
    await frame(page)
  }
  await type('figure 8')
  for (const key of ['ArrowDown', 'ArrowDown', 'ArrowDown', 'ArrowUp']) await page.keyboard.press(key)
  assert.equal(await focused(page), 'figure-8-e')
  await page.keyboard.press('Enter')
  await shows(page, 'Figure 8 (e)')
  await type('zombie')
  await page.keyboard.press('Enter')
  await shows(page, 'replaced behind its back')
  assert.equal(await page.locator('dialog[open]').count(), 0)

  await type('<b>paxos')
  assert.match(await page.innerText('.lessons [role=status]'), /^No lesson has “<b>paxos”\. Try /)
  for (const key of ['Enter', 'Escape']) await page.keyboard.press(key)
  await page.waitForSelector('summary')
  for (const key of ['ArrowDown', 'Enter', 'ArrowDown']) await page.keyboard.press(key)
  assert.equal(await focused(page), 'first-steps')
  await close()
})

test('a lesson is marked at its end, stays marked, and the marks can be cleared', async () => {
  const { page, close } = await open(`${address}#scenario=election`, undefined, stored('{garbage'))
  await openMenu(page)
  await total(page, 0)
  await page.keyboard.press('Escape')
  await finish(page)
  await page.reload()
  await openMenu(page)
  await page.getByRole('button', { name: 'A. Normal election (played)' }).waitFor()
  assert.equal(await page.textContent('details[open] .count'), '1 of 6 played')
  await page.keyboard.press('Escape')

  // The run stands at its end behind the menu, and must not be marked again.
  await finish(page)
  await openMenu(page)
  await page.click('text=Clear marks')
  await total(page, 0)
  await frame(page)
  assert.equal(await page.evaluate(() => localStorage.getItem('played')), '[]')
  await page.click('dialog >> text="Undo"')
  await total(page, 1)
  await close()
})

test('a browser that stores nothing still shows the marks', async () => {
  const { page, close } = await open(`${address}#scenario=election`)
  await page.evaluate(() => {
    Storage.prototype.getItem = Storage.prototype.setItem = () => {
      throw new DOMException('refused', 'SecurityError')
    }
  })
  await finish(page)
  await openMenu(page)
  await total(page, 1)
  await close()
})

for (const [colorScheme, viewport] of [
  ['light', { width: 1440, height: 900 }],
  ['dark', { width: 320, height: 640 }],
]) {
  test(`the course fits ${viewport.width} pixels, and axe finds nothing in it`, async () => {
    const options = { colorScheme, ...stored('["first-steps","election"]') }
    const { page, close } = await open(`${address}#axe`, viewport, options)
    await page.addScriptTag({ path: createRequire(import.meta.url).resolve('axe-core/axe.min.js') })
    await openMenu(page)
    for (const query of ['', 'cloudflare', 'x'.repeat(200)]) {
      await page.getByRole('searchbox').fill(query)
      const { violations } = await page.evaluate('axe.run("dialog")')
      assert.deepEqual(violations, [], query)
      assert.ok(
        await page.$eval('dialog', ({ scrollWidth, clientWidth }) => scrollWidth <= clientWidth),
        query,
      )
    }
    await close()
  })
}
