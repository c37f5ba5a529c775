/** The page of `tercet lab -- PROGRAM`, against a server that changes the simulator's traces to fit. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { answers } from '../../playback/simulator.js'
import { simulatorBytes } from '../module.js'
import { choose, enter, open, says, stepTo } from './browser.js'
import { serveLab } from './server.js'

const module = await answers(await simulatorBytes())

const PROGRAM = 'python3 <b>my_node.py</b>'
const PRINTED = '<i>won</i>  at 2@1 (was 3)'
const FOUND = [
  'n2 voted twice in term 1',
  `received {"type":"Vote","from":3,"term":1,"padding":"${'x'.repeat(120)}"}`,
  'answered {"type":"VoteReply","granted":true}',
].join('\n')

const scenario = (name, lines, more) => ({
  name,
  title: `The ${name}`,
  theme: 'Yours',
  text: `title "The ${name}"\ncluster n1 n2 n3 profile=paper timers=manual\n${lines}\n`,
  ...more,
})
const FAILING = scenario('failing', 'elect n1 win\nsubmit a -> ok\nexpect n1 term=9', { opened: true })
const PASSING = scenario('passing', 'elect n1 win\nsubmit a -> ok\nsettle')
const UNSTARTED = scenario('unstarted', '# cannot start')

function simulate({ script, seed, ...rest }) {
  assert.deepEqual(rest, {}, 'the page sends no command')
  const message = 'python3 cannot be started:\nno such file'
  if (script.includes('cannot start'))
    return JSON.stringify({ kind: 'error', line: 1, column: 1, found: '', message, text: 'title' })
  const items = module.simulate(script, seed).trim().split('\n').map(JSON.parse)
  const changed = items.flatMap(item => {
    if (item.kind === 'run') return { ...item, program: PROGRAM }
    if (item.kind === 'state') return { ...item, peers: {} }
    if (item.kind === 'step' && !item.ok) return { ...item, found: FOUND }
    if (item.kind !== 'became_leader') return item
    return [item, { kind: 'stderr', at: item.at, node: item.node, text: PRINTED, told: true }]
  })
  return changed.map(item => JSON.stringify(item)).join('\n')
}

async function visit(context, scenarios, viewport) {
  const { address, stop } = await serveLab(scenarios, simulate)
  context.after(stop)
  return open(address, viewport)
}

test('the page names the program, shows what it prints, and offers only what it can do', async context => {
  const { page, close } = await visit(context, [PASSING])
  assert.equal(await page.innerText('#banner code'), PROGRAM)
  await stepTo(page, '.steps samp')
  assert.equal(await page.innerText('.steps samp'), PRINTED)
  assert.match(await page.$eval('samp', line => getComputedStyle(line).fontFamily), /Mono/)
  assert.equal(await page.locator('#still >> text=match').count(), 0)
  assert.equal(await page.locator('.newcomer').count(), 0)
  await page.keyboard.press('2')
  await page.waitForSelector('[role=toolbar]')
  assert.doesNotMatch(await page.innerText('[role=toolbar]'), /remove|replace/)
  await page.click('[role=toolbar] >> text=lead')
  await page.waitForSelector('.steps >> text=elect n2')
  await enter(page, 'help')
  assert.doesNotMatch(await page.innerText('dialog'), /transfer|read |remove/)
  await close()
})

for (const [width, height] of [
  [1280, 720],
  [844, 390],
  [390, 844],
]) {
  test(`a failure can be read, left, and undone at ${width}×${height}`, async context => {
    const { page, close } = await visit(context, [FAILING, PASSING], { width, height })
    await page.waitForSelector('#bar >> text=The failing')
    await stepTo(page, '#now .stopped')
    await says(page, 'n2 voted twice in term 1')
    assert.deepEqual(await page.locator('.failed > *').allInnerTexts(), `✕ ${FOUND}`.split('\n'))
    assert.ok(await page.$eval('.steps', list => list.scrollWidth <= list.clientWidth), 'long lines wrap')
    await enter(page, 'crash n3')
    await page.waitForSelector('button[aria-label="n3, down"]')
    assert.equal(await page.locator('.failed').count(), 0)
    await page.click('#controls >> text=undo')
    await page.click('#now >> text=Step back')
    await page.waitForSelector('#now .stopped', { state: 'detached' })
    await close()
  })
}

test('a script runs again with the lines that were entered, and a clean end is told', async context => {
  const posted = []
  const { address, stop } = await serveLab([PASSING], request => {
    posted.push(request.script)
    return simulate(request)
  })
  context.after(stop)
  const { page, close } = await open(address)
  await stepTo(page, '#banner >> text=ended with no rule broken')
  await enter(page, 'crash n3')
  await page.waitForSelector('button[aria-label="n3, down"]')
  posted.length = 0
  await page.click('#banner >> text=Run again')
  await page.waitForSelector('button[aria-label="n3, down"]', { state: 'detached' })
  assert.ok(posted.includes(PASSING.text) && posted.at(-1).includes('crash n3'))
  await stepTo(page, 'button[aria-label="n3, down"]')
  await close()
})

test('a trace of one error is shown, also as the first, and one can go on', async context => {
  const { page, close } = await visit(context, [UNSTARTED, PASSING])
  await says(page, '“The unstarted” cannot be played.python3 cannot be started: no such file')
  for (const key of ['ArrowRight', 'Space', '1', 'h', 's', 'Escape']) await page.keyboard.press(key)
  await choose(page, 'passing')
  await page.click('#bar .shown')
  await page.click('dialog >> text=The unstarted')
  await page.click('#now >> text=Close')
  await stepTo(page, '.disc[aria-label="n1, leader"]')
  await close()
})

/** Drops a file on the page. */
const drop = (page, name, text) =>
  page.evaluate(
    ([name, text]) => {
      const dataTransfer = new DataTransfer()
      dataTransfer.items.add(new File([text], name))
      document.body.dispatchEvent(new DragEvent('drop', { dataTransfer, bubbles: true, cancelable: true }))
    },
    [name, text],
  )

test('a trace and a script are opened from the disk, and a bad file gets its reason', async context => {
  const { page, close } = await visit(context, [PASSING])
  await page.click('#bar .shown')
  const buffer = Buffer.from(simulate({ script: FAILING.text }))
  await page.setInputFiles('dialog input', { name: 'handed-in.trace', mimeType: 'text/plain', buffer })
  await page.waitForSelector('#bar >> text=recorded')
  await page.waitForSelector('#now .stopped')
  assert.equal(await page.innerText('#banner'), `The nodes ran this command: ${PROGRAM}`)
  assert.equal(await page.locator('.line, #hands button').count(), 0, 'a recorded run cannot be changed')
  for (const [name, text, reason] of [
    ['<b>.trace', '{"kind":', '<b>.trace cannot be played.Line 1 is no JSON object.'],
    ['short.trace', '{"kind":"run"}', 'The trace has no run in it.'],
    ['typo.lab', 'cluster n1\ncrsh n1', 'Line 2: "crsh" is unknown. Do you mean “crash”?'],
    ['huge.lab', '#'.repeat(2 ** 20 + 1), 'It is larger than 1 MiB.'],
  ]) {
    await drop(page, name, text)
    await says(page, reason)
  }
  await drop(page, 'mine.lab', scenario('own', 'elect n2 win').text)
  await page.waitForSelector('#bar >> text=The own')
  await stepTo(page, '.disc[aria-label="n2, leader"]')
  await close()
})

test('the name of a scenario in a conclusion opens it', async context => {
  const { page, close } = await visit(context, [scenario('naming', 'say "Open passing."'), PASSING])
  await page.click('#now a')
  await page.waitForSelector('#bar >> text=The passing')
  await close()
})
