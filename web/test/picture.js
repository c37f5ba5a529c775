/** Takes the picture of the web UI for the README: the question of Figure 8, as `tercet dev` serves it. */
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { frame, open, stepTo } from './browser/browser.js'
import { startNodes } from './browser/nodes.js'

const PICTURE = fileURLToPath(new URL('../../docs/images/web-ui.png', import.meta.url))

// The runner's context ends the nodes and the browser.
test('docs/images/web-ui.png is renewed', async context => {
  const address = `${(await startNodes(context)).page}#scenario=figure-8`
  const { page, close } = await open(address, { width: 1280, height: 860 }, { deviceScaleFactor: 1.5 })
  await page.waitForSelector('#bar >> text=Console')
  await stepTo(page, '#now .asks')
  await frame(page)
  await page.screenshot({ path: PICTURE })
  await close()
})
