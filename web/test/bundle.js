/** Joins the modules into the one file that the program embeds, so that its build needs no Node.js. */
import { writeFile } from 'node:fs/promises'
import { fileURLToPath } from 'node:url'
import { build } from 'esbuild'

export const BUNDLE = new URL('../bundle/app.js', import.meta.url)

/** Returns what the file must contain. Names stay, for stack traces. */
export async function bundled() {
  const { outputFiles } = await build({
    absWorkingDir: fileURLToPath(new URL('..', import.meta.url)),
    entryPoints: ['app.js'],
    bundle: true,
    format: 'esm',
    minifySyntax: true,
    minifyWhitespace: true,
    lineLimit: 500,
    banner: { js: '/* eslint-disable -- `npm run bundle` generates this file. */' },
    write: false,
  })
  return outputFiles[0].text
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await writeFile(BUNDLE, await bundled())
