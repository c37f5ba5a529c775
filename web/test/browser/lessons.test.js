import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { frame, open, says, stepTo } from './browser.js'
import { servePage } from './server.js'

const { address, stop } = await servePage()
after(stop)

test('a first visit gets the guided run, which leads on to the lab sheet', async () => {
  const { page, close } = await open(address)
  await says(page, 'Three computers, called nodes')
  await stepTo(page, '#now .asks')
  await page.click('#now >> text="no"')
  await says(page, 'Not quite. The answer is yes. n1 and n2 are two of three nodes.')
  await page.click('text=Go on')
  await stepTo(page, '#now .asks')
  await page.keyboard.press('1')
  await says(page, 'Right: 1. Its own vote')
  assert.equal(await page.locator('[role=toolbar]').count(), 0, 'the key has chosen no node')
  await stepTo(page, '#now >> text=That is Raft')
  await page.click('#now >> text=Next scenario')
  await page.waitForSelector('#bar >> text=A. Normal election')
  await close()
})

test('the first lesson has a client and sentences, and its script and numbers only on request', async () => {
  const { page, close } = await open(address)
  const shown = () =>
    page.evaluate(() => ['still', 'lanes', 'story'].map(id => document.getElementById(id).textContent).join())
  await says(page, 'Three computers')
  assert.doesNotMatch(await shown(), /majority|client/)
  await stepTo(page, '#now .asks')
  assert.match(await page.textContent('#still .client'), /asks n1 to append “a”gets ok/)
  assert.match(await shown(), /majority: 2 of 3.*n3 crashes\./s)
  assert.doesNotMatch(await shown(), /elect n1|settle|check|match|next/)
  await page.click('#controls .details')
  await frame(page)
  assert.match(await shown(), /matchnext.*elect n1 win.*settle.*1 check passed/s)
  await close()
})

test('at the question of Figure 8, nothing shows what follows', async () => {
  const { page, close } = await open(`${address}#scenario=figure-8`)
  await stepTo(page, '#now .asks')
  assert.equal(await page.locator('#moving .receipt, .newcomer').count(), 0)
  assert.doesNotMatch(await page.textContent('body'), /term 5|n5 comes back/)
  await page.keyboard.press('n')
  await says(page, 'Right: no.')
  assert.match(await page.textContent('#lanes'), /term 5/)
  await close()
})

/** Opens a scenario in a window, at its first question. */
async function asked(name, width, height) {
  const opened = await open(`${address}#scenario=${name}`, { width, height })
  await stepTo(opened.page, '#now .asks')
  await frame(opened.page)
  return opened
}

for (const [width, height] of [
  [960, 1080],
  [700, 900],
  [1024, 768],
  [1093, 530],
  [844, 390],
  [667, 375],
]) {
  test(`seven rows, the story, the input line and all controls fit ${width}×${height}`, async () => {
    const { page, close } = await asked('figure-7', width, height)
    const controls = ['text=← back', 'text=next →', '#controls .legend', '#now button >> nth=-1']
    for (const selector of ['.step.current', '.line input', '#lanes', ...controls]) {
      const box = await page.locator(selector).boundingBox()
      const isInside = box.x >= 0 && box.y >= 0 && box.x + box.width <= width && box.y + box.height <= height
      assert.ok(isInside, `${selector} is at ${JSON.stringify(box)}`)
    }
    const rows = await page.$$eval('#still .node circle', all => all.map(disc => disc.cy.baseVal.value))
    assert.equal(rows.length, 7)
    for (let i = 1; i < rows.length; i++) assert.ok(rows[i] - rows[i - 1] >= 39.9, `rows at ${rows}`)
    await page.hover('#board')
    await page.mouse.wheel(0, 1000)
    await page.waitForFunction(() => {
      const last = document.querySelector('.disc[aria-label^=n7]').getBoundingClientRect()
      return last.bottom <= document.getElementById('board').getBoundingClientRect().bottom
    })
    await close()
  })
}

test('on a phone, a lesson that is opened from the input line shows its headline', async () => {
  const { page, close } = await open(`${address}#scenario=leader-change`, { width: 390, height: 600 })
  await page.locator('.line input').scrollIntoViewIfNeeded()
  await page.fill('.line input', 'C')
  await page.keyboard.press('Enter')
  await page.waitForFunction(() => document.title.includes('The leader dies'))
  await frame(page)
  assert.ok((await page.locator('#now').boundingBox()).y >= 0)
  await close()
})
