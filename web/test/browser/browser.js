/** The page in Chromium. */
import assert from 'node:assert/strict'
import { after } from 'node:test'
import { launch } from './chromium.js'
/** @import { BrowserContextOptions, Page } from 'playwright-core' */

const browser = await launch('the page in a browser')
after(() => browser.close())

/**
 * Returns the first variants of a test, or all of them with `TERCET_FULL`, as in the nightly.
 * @template T
 * @param {number} count
 * @param {T[]} all
 */
export const variants = (count, all) => (process.env.TERCET_FULL ? all : all.slice(0, count))

/** What the browser itself says when a node is dead. */
const EXPECTED = /ERR_CONNECTION_REFUSED|ERR_INCOMPLETE_CHUNKED_ENCODING|ERR_NETWORK_CHANGED/

/**
 * Opens the page. `close` fails the test if the page had an error, or asked another machine for anything.
 * `failed` has the requests that got no answer, or an error.
 * @param {string} address
 * @param {{width: number, height: number}} [viewport]
 * @param {BrowserContextOptions & {expected?: RegExp}} [options] `expected` are errors that the test provokes
 */
export async function open(address, viewport = { width: 1440, height: 900 }, { expected, ...options } = {}) {
  const context = await browser.newContext({
    viewport,
    permissions: ['clipboard-read', 'clipboard-write'],
    bypassCSP: address.endsWith('#axe'),
    ...options,
  })
  const page = await context.newPage()
  /** @type {string[]} */
  const errors = []
  page.on('pageerror', error => errors.push(String(error.stack)))
  page.on(
    'console',
    message => message.type() === 'error' && !EXPECTED.test(message.text()) && errors.push(message.text()),
  )
  // Chromium drops what it loads when a network interface comes or goes, as in tests that run beside this one.
  page.on('requestfailed', request => {
    if (request.resourceType() === 'script' && request.failure()?.errorText === 'net::ERR_NETWORK_CHANGED')
      page.reload().catch(() => {})
  })
  /** @type {string[]} */
  const failed = []
  page.on('requestfailed', request => {
    if (request.failure()?.errorText !== 'net::ERR_NETWORK_CHANGED') failed.push(request.url())
  })
  page.on('response', response => response.status() >= 400 && failed.push(response.url()))
  const { hostname } = new URL(address)
  page.on('request', request => {
    if (new URL(request.url()).hostname !== hostname) errors.push(`asks for ${request.url()}`)
  })
  await page.goto(address)
  await page
    .waitForSelector('#bar .shown')
    .catch(async () => assert.fail(`The page is not drawn: “${await sentence(page)}” ${errors}`))
  return {
    page,
    failed,
    close: async () => {
      await context.close()
      assert.deepEqual(
        errors.filter(error => !expected?.test(error)),
        [],
      )
    },
  }
}

/**
 * Returns what the page says about the cluster.
 * @param {Page} page
 */
export const sentence = async page => (await page.innerText('#now')).replace(/\s+/g, ' ')

/**
 * Waits until the page says something about the cluster.
 * @param {Page} page
 * @param {string} text
 */
export const says = (page, text) =>
  page
    .waitForFunction(
      expected => document.getElementById('now')?.textContent?.replace(/\s+/g, ' ').includes(expected),
      text,
    )
    .catch(async () => assert.fail(`The page says “${await sentence(page)}”, and not “${text}”.`))

/**
 * Waits until the page is drawn anew.
 * @param {Page} page
 */
export const frame = page =>
  page.evaluate(() => new Promise(resolve => requestAnimationFrame(() => requestAnimationFrame(resolve))))

/**
 * Opens something else from the menu, and waits until it is shown.
 * @param {Page} page
 * @param {string} name
 */
export async function choose(page, name) {
  const before = await page.innerText('#bar .shown')
  await page.click('#bar .shown')
  await page.waitForSelector(`dialog button[value="${name}"]`, { state: 'attached' })
  const closed = page.locator(`dialog details:not([open]):has(button[value="${name}"]) summary`)
  if (await closed.count()) await closed.click()
  await page.click(`dialog button[value="${name}"]`)
  await page.waitForFunction(old => document.querySelector('#bar .shown')?.textContent !== old, before)
}

/**
 * Types a line below the story.
 * @param {Page} page
 * @param {string} line
 */
export async function enter(page, line) {
  await page.fill('.line input', line)
  await page.press('.line input', 'Enter')
  await page.locator('.line input').blur()
}

/**
 * Steps through a run until something is there.
 * @param {Page} page
 * @param {string} selector
 */
export async function stepTo(page, selector) {
  for (let steps = 0; (await page.locator(selector).count()) === 0; steps++) {
    assert.ok(steps < 300, `${selector} never comes`)
    await page.keyboard.press('ArrowRight')
    await frame(page)
  }
}
