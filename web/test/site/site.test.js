import assert from 'node:assert/strict'
import { readFile, readdir } from 'node:fs/promises'
import { after, test } from 'node:test'
import { launch } from '../browser/chromium.js'
import { serve } from '../browser/server.js'

/** What `cargo xtask site` makes. */
const SITE = new URL('../../../target/site/', import.meta.url)

const browser = await launch('the site in a browser')
const { address, stop } = await serve(SITE, { path: '/tercet/' })
after(async () => {
  await browser.close()
  stop()
})

/**
 * Opens a page, and returns it with a function that closes it. That fails if the page had an error, or
 * asked for something outside of `home`.
 * @param {string} url
 * @param {string} home
 */
async function open(url, home) {
  const page = await browser.newPage()
  /** @type {string[]} */
  const errors = []
  page.on('pageerror', error => errors.push(String(error.stack)))
  page.on('console', message => message.type() === 'error' && errors.push(message.text()))
  page.on('request', request => {
    if (!request.url().startsWith(home) && !request.url().startsWith('data:')) errors.push(request.url())
  })
  await page.goto(url)
  const close = async () => {
    await page.close()
    assert.deepEqual(errors, [])
  }
  return { page, close }
}

const file = new URL('tercet.html', SITE).href
for (const [where, url, home] of [
  ['on a host', `${address}playground/`, `${address}playground/`],
  ['as one file', file, file],
]) {
  test(`the playground plays a scenario and lets one break it ${where}`, async () => {
    const { page, close } = await open(`${url}#scenario=leader-change`, home)
    for (let i = 0; i < 8; i++) await page.click('text=next →')
    await page.click('button[aria-label^="n1,"]')
    await page.click('[role=toolbar] >> text=crash')
    await page.waitForSelector('button[aria-label="n1, down"]')
    const fonts = await page.evaluate(() => [...document.fonts].map(({ status }) => status))
    assert.deepEqual(new Set(fonts), new Set(['loaded']))
    await close()
  })
}

test('the book finds what one looks for', async () => {
  const { page, close } = await open(address, address)
  await page.waitForSelector('[role=combobox]', { state: 'attached' })
  await page.click('.md-search__button')
  await page.fill('[role=combobox]', 'quarantined')
  await page.click('text=Why it is safe')
  await page.waitForURL(`${address}docs/internals/rejoin.html**`)
  await close()
})

test('no link of the book is dead', async () => {
  /** What has been read, by name. @type {Map<string, string | null>} */
  const files = new Map()
  const read = async (/** @type {URL} */ { pathname }) => {
    const text = files.get(pathname) ?? (await readFile(pathname, 'utf8').catch(() => null))
    files.set(pathname, text)
    return text
  }
  const dead = []
  const pages = (await readdir(SITE, { recursive: true })).filter(name => name.endsWith('.html'))
  for (const name of pages.filter(name => !/^(tercet|404|playground.*)\b/.test(name))) {
    const page = new URL(name, SITE)
    for (const [, link] of (await read(page))?.matchAll(/ (?:href|src)="?([^" >]+)/g) ?? []) {
      const target = new URL(link, page)
      if (target.protocol !== 'file:') continue
      const text = await read(target.pathname.endsWith('/') ? new URL('index.html', target) : target)
      const place = /^#(?!scenario=)(.*)/.exec(decodeURIComponent(target.hash))?.[1] ?? ''
      if (text === null || (place !== '' && !text.includes(`id="${place}"`))) dead.push(`${name}: ${link}`)
    }
  }
  assert.ok(pages.length > 20)
  assert.deepEqual(dead, [])
})
