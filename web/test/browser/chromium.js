/** Starts Chromium. */
import { existsSync } from 'node:fs'
import { chromium } from 'playwright-core'

// The headless shell is the same engine without the browser's own windows, and takes half the processor time.
const CHROMIUM =
  process.env.CHROMIUM ??
  ['chromium-headless-shell', 'chromium']
    .flatMap(name => process.env.PATH?.split(':').map(dir => `${dir}/${name}`) ?? [])
    .find(existsSync)

/** @param {string} tests what needs it */
export function launch(tests) {
  if (!CHROMIUM) throw new Error(`${tests}: install chromium, or set CHROMIUM to its path`)
  return chromium.launch({
    executablePath: CHROMIUM,
    args: [
      '--disable-gpu',
      '--disable-quic',
      '--no-first-run',
      '--disable-background-networking',
      '--disable-component-update',
      '--disable-sync',
    ],
  })
}
