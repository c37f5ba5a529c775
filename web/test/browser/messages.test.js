import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { after, test } from 'node:test'
import { frame, open, says, sentence, stepTo } from './browser.js'
import { servePage } from './server.js'

const { address, stop } = await servePage()
after(stop)

const VOTE = '#messages [aria-label="RequestVote from n1 to n2"]'

test('a click shows the fields of a message, and drops it by a line that can be undone', async () => {
  const { page, close } = await open(`${address}#axe`)
  await stepTo(page, VOTE)
  await page.click(VOTE)
  await says(page, 'n1 asks n2 for its vote in term 1.')
  assert.match(await sentence(page), /term 1 lastLogIndex 0 the candidate’s last entry lastLogTerm 0/)
  await page.addScriptTag({ path: createRequire(import.meta.url).resolve('axe-core/axe.min.js') })
  assert.deepEqual(
    await page.evaluate('axe.run().then(({ violations }) => violations.map(one => one.help))'),
    [],
  )
  await page.click('#now >> text=Drop')
  await page.waitForSelector('.steps >> text=The RequestVote from n1 to n2 is lost.')
  await page.waitForSelector('.steps >> text=becomes the leader of term 1')
  const story = await page.innerText('.steps')
  assert.match(story, /n3 votes for n1/)
  assert.doesNotMatch(story, /n2 votes for n1|drop next|elect n1/)
  await page.click('#controls .details')
  await page.waitForSelector('.steps >> text=drop next Vote n1->n2')
  await page.keyboard.press('u')
  await page.waitForSelector('.steps >> text=drop next', { state: 'detached' })
  await close()
})

test('keys choose one message after the other, close it, and delay it', async () => {
  const { page, close } = await open(address)
  await stepTo(page, VOTE)
  await page.press(VOTE, 'Enter')
  await says(page, 'RequestVote from n1 to n2')
  await page.keyboard.press('Escape')
  await says(page, 'n1 asks for votes in term 1.')
  await page.keyboard.press('m')
  await page.keyboard.press('m')
  await says(page, 'RequestVote from n1 to n3')
  await page.keyboard.press('l')
  await page.waitForSelector('.steps >> text=A message from n1 to n3 will take 100 ms longer.')
  await page.waitForSelector('.steps >> text=n3 votes for n1')
  assert.match(await page.innerText('.steps'), /n1 becomes the leader[^]*n3 votes for n1/)
  await close()
})

test('a finger catches a message in flight, and the run pauses', async () => {
  const { page, close } = await open(address, { width: 390, height: 844 }, { hasTouch: true })
  await stepTo(page, '#messages [aria-label^="Request from the client"]')
  // The page's time stands still, so that the finger hits on a slow machine, too.
  await page.evaluate(() => {
    const request = requestAnimationFrame
    window.requestAnimationFrame = callback => request(() => callback(0))
  })
  await frame(page)
  await page.tap('#controls .play')
  await page.tap('.flights .call')
  await says(page, 'The client asks n1 to append “a”.')
  assert.equal(await page.getAttribute('#controls .play', 'aria-label'), 'Play')
  await page.keyboard.press('ArrowRight')
  await page.waitForSelector('#now .message', { state: 'detached' })
  await close()
})
