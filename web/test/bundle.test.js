/** The generated file that the program serves as app.js. */
import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { test } from 'node:test'
import { BUNDLE, bundled } from './bundle.js'

test('the bundle is current', async () => {
  assert.ok((await readFile(BUNDLE, 'utf8')) === (await bundled()), 'run `npm run bundle` in web/')
})
