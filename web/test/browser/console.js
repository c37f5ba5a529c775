/** What the tests of the console share. */
import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { range } from '../random.js'

export const PHONE = { width: 390, height: 844 }

/** The browser reports each refusal in its console. */
export const REFUSALS = { expected: /Failed to load resource/ }

/** Sends a request until the cluster has a leader that takes it. */
export async function send(node, method, path, body, type = 'text/plain') {
  const headers = { 'idempotency-key': crypto.randomUUID(), ...(body && { 'content-type': type }) }
  for (;;) {
    const response = await fetch(`${node}v1/${path}`, { method, body, headers })
    const text = await response.text()
    if (response.ok) return JSON.parse(text)
    assert.ok([503, 504].includes(response.status), text)
  }
}

export const append = (node, appends) =>
  send(node, 'POST', 'append', JSON.stringify({ appends }), 'application/json')

/** Appends the values `value FROM;` up to, but without, `value TO;`. */
export async function fill(node, stream, from, to) {
  for (; from < to; from += 1000) {
    const lines = range(from, Math.min(to, from + 1000)).map(seq => `value ${seq};`)
    await send(node, 'POST', `streams/${stream}/records?lines`, lines.join('\n'))
  }
}

/** Waits until a part of the console, or of its dialog, has a text. */
export const has = (page, selector, hasText) =>
  page
    .locator(`.console ${selector}`, { hasText })
    .first()
    .waitFor()
    .catch(async () => assert.fail(`No ${selector} has ${hasText}:\n${await page.innerText('body')}`))

export const column = (page, selector) => page.locator(`.console tbody ${selector}`).allTextContents()

export const press = (page, name) => page.getByRole('button', { name, exact: true }).click()

export async function jump(page, text) {
  await page.getByLabel('a time or an age').fill(text)
  await page.keyboard.press('Enter')
}

export async function search(page, kind, text) {
  await page.getByLabel('What to search for').fill('')
  await page.getByLabel('Kind of search').selectOption(kind)
  await page.getByLabel('What to search for').fill(text)
  await page.keyboard.press('Enter')
}

export async function download(page, button) {
  const [file] = await Promise.all([page.waitForEvent('download'), press(page, button)])
  return readFile(await file.path())
}

export const follow = (page, name) => page.getByRole('link', { name, exact: true }).first().click()

/** Checks what is shown with axe, and that nothing is wider than its box. The page needs `bypassCSP`. */
export async function isAccessible(page, what) {
  if (!(await page.evaluate('window.axe?.version')))
    await page.addScriptTag({ path: createRequire(import.meta.url).resolve('axe-core/axe.min.js') })
  const found =
    'axe.run().then(({ violations }) => violations.map(({ help, nodes }) => [help, nodes[0].html]))'
  assert.deepEqual(await page.evaluate(found), [], what)
  const wide = all => all.filter(box => box.scrollWidth > box.clientWidth).map(box => box.id || box.className)
  assert.deepEqual(await page.locator('#bar, #streams, .rows, .detail, dialog').evaluateAll(wide), [], what)
}
