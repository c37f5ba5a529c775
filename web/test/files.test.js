import assert from 'node:assert/strict'
import { test } from 'node:test'
import { readFile } from '../playback/files.js'
import { answers } from '../playback/simulator.js'
import { simulatorBytes } from './module.js'

const module = await answers(await simulatorBytes())
const read = (name, ...parts) => readFile(new File(parts, name))

test('the trace of every scenario is accepted', async () => {
  for (const { name, text, title } of JSON.parse(module.scenarios()))
    assert.equal((await read(`${name}.trace`, module.simulate(text))).trace.title, title)
})

test('files from Windows are read', async () => {
  assert.deepEqual(await read('A.LAB', '\ufeffsay "ä"'), { script: 'say "ä"' })
  const text = module.simulate('title "t"\ncluster n1\nrun 1s').replaceAll('\n', '\r\n')
  assert.equal((await read('a.trace', `\ufeff${text}`)).trace.title, 't')
})

test('a file that cannot be played is refused with the reason', async () => {
  const head = '{"kind":"run"}\n{"kind":"branch","nodes":3}\n'
  for (const [name, content, message] of [
    ['a.pdf', 'x', /end with .lab or .trace/],
    ['a.lab', ' \n', /empty/],
    ['a.lab', new Uint8Array([0x80, 0x81]), /no text/],
    ['a.lab', Buffer.from('\ufeffsay "ä"', 'utf16le'), /save it as UTF-8/],
    ['a.lab', new Uint8Array(2 ** 20 + 1), /larger than 1 MiB/],
    ['a.trace', new Uint8Array(2 ** 25 + 1), /larger than 32 MiB/],
    ['a.trace', `${head}{"kind":"sta`, /Line 3 is no JSON object/],
    ['a.trace', 'null', /Line 1 is no JSON object/],
    ['a.trace', '{"script":"x"}', /older release/],
    ['a.trace', '{"kind":"live","at":1}', /stream of live nodes/],
    ['a.trace', '{"kind":"branch","nodes":1e9}', /Line 1: the field “nodes”/],
    ['a.trace', `${head}{"kind":"crashed","at":1,"node":4,"text":""}`, /Line 3: the field “node”/],
    ['a.trace', `${head}{"kind":"say","at":1,"text":{}}`, /Line 3: the field “text”/],
    ['a.trace', `${head}{"kind":"constructor"}`, /Line 3: the field “at”/],
  ])
    await assert.rejects(read(name, content), message)
})
