/** Every step of a scenario, measured as the browser draws it. The nightly takes all scenarios. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { simulator } from '../../playback/simulator.js'
import { simulatorBytes } from '../module.js'
import { open } from './browser.js'
import { servePage } from './server.js'

const { address, stop } = await servePage()
after(stop)

const library = await (await simulator(await simulatorBytes())).scenarios()
const scenarios = library.filter((_, at) => process.env.TERCET_FULL || at % 6 === 0)

/** Runs in the page before it loads: `drawFrame` draws at once, also what a resized board needs. */
function takeFrames() {
  let frame, resized
  window.requestAnimationFrame = callback => (frame = callback)
  window.ResizeObserver = class {
    constructor(callback) {
      resized = callback
    }
    observe() {}
  }
  window.drawFrame = () => {
    if (!frame) return false
    const height = () => document.getElementById('board').clientHeight
    const before = height()
    frame(0)
    if (height() !== before) {
      resized()
      frame(0)
    }
    return true
  }
}

/** Runs in the page: steps through all branches of a scenario, and returns what is wrong at each step. */
async function stepThrough(name) {
  const all = selector => [...document.querySelectorAll(selector)]
  const press = key => {
    document.body.dispatchEvent(new KeyboardEvent('keydown', { key, bubbles: true }))
    window.drawFrame()
  }
  const measured = selector => all(selector).map(mark => ({ mark, box: mark.getBoundingClientRect() }))
  const depth = (a, b) =>
    Math.min(a.right - b.left, b.right - a.left, a.bottom - b.top, b.bottom - a.top, b.width)
  // The box of a line of text is higher than its letters.
  const TOLERANCE = 2
  const covered = (upper, lower) =>
    upper.flatMap(({ mark, box }) => {
      const hit = lower.find(other => other.mark !== mark && depth(box, other.box) > TOLERANCE)
      const named = one => `<${one.tagName}> “${one.closest('g, button').textContent}”`
      return hit ? [`${named(mark)} covers ${named(hit.mark)}`] : []
    })

  function faults() {
    const content = measured('#still :is(.entry rect, .bar rect, .ballot circle, text:not(.entry *))')
    const messages = measured('#moving :is(circle, rect)')
    const sentences = content.filter(({ mark }) => mark.matches('.remark, .wall text, .client text'))
    const buttons = measured('#messages button')
    const sheet = document.getElementById('sheet').getBoundingClientRect()
    const vote = content.find(({ mark }) => mark.textContent === 'vote')?.box
    const isDown = node => document.querySelector(`.disc[aria-label="${node}, down"]`)
    return [
      ...covered([...messages, ...sentences, ...measured('#hands :is(.add, .newcomer)')], content),
      ...covered(buttons, buttons),
      ...messages.flatMap(({ box }) => [
        ...(box.left < sheet.left - 1 || box.top < sheet.top - 1 ? ['a message leaves the board'] : []),
        ...(vote && box.right > vote.left && box.left < vote.right ? ['a message is among the votes'] : []),
      ]),
      ...buttons
        .map(({ mark }) => mark.ariaLabel)
        .filter(label => /lost$/.test(label) && isDown(/from (\w+)/.exec(label)[1]))
        .map(label => `${label}: its sender is down`),
    ]
  }

  const heading = () => document.querySelector('.steps h2').textContent
  const before = heading()
  location.hash = `scenario=${name}`
  while (heading() === before) {
    await new Promise(resolve => setTimeout(resolve))
    window.drawFrame()
  }
  const lanes = document.getElementById('lanes')
  const result = { found: [], steps: 0, messages: 0 }
  for (let branch = 0, isLast = false; !isLast; branch++) {
    let step = 0
    do {
      press('ArrowRight')
      step++
      result.found.push(...faults().map(fault => `${name}, branch ${branch}, step ${step}: ${fault}`))
      result.messages += all('#moving :is(circle, rect)').length
    } while (lanes.ariaValueNow !== lanes.ariaValueMax)
    result.steps += step
    const next = all('.ways button')[branch + 1]
    next?.click()
    isLast = !next
  }
  return result
}

describe('at no step does a message or a sentence cover anything', { concurrency: true }, () => {
  for (const viewport of [
    { width: 1440, height: 900 },
    { width: 390, height: 844 },
  ])
    test(`at ${viewport.width} pixels`, async context => {
      const { page, close } = await open(`${address}#scenario=own`, viewport)
      await page.addInitScript(takeFrames)
      await page.reload()
      await page.waitForFunction(() => window.drawFrame(), null, { polling: 50 })
      await page.evaluate(() => document.fonts.ready)
      // They cannot move anything on the board, and their layout takes time.
      await page.$$eval('.steps, #table', all => all.forEach(part => (part.style.display = 'none')))
      const found = []
      let steps = 0
      for (const { name } of scenarios) {
        const result = await page.evaluate(stepThrough, name)
        assert.ok(result.messages > 0, `no step of ${name} shows a message`)
        found.push(...result.found)
        steps += result.steps
      }
      context.diagnostic(`${steps} steps`)
      assert.deepEqual(found.slice(0, 30), [], `${found.length} faults:\n${found.slice(0, 30).join('\n')}`)
      await close()
    })
})
