/** "Step back" leads to the very input that the grader blames, for the mistakes that it knows. */
import assert from 'node:assert/strict'
import { execFile, execFileSync } from 'node:child_process'
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { promisify } from 'node:util'
import { clusterAt } from '../playback/play.js'
import { Player, waysOf } from '../playback/player.js'
import { messageGestures } from '../playback/script.js'
import { isHeld, ownFlights } from '../playback/stops.js'
import { parseTrace } from '../shared/trace.js'
import { TERCET, runPage } from './browser/nodes.js'

const NODES = new URL('../../crates/tercet-class/tests/nodes/', import.meta.url)
const CORRECT = await readFile(new URL('node.py', NODES), 'utf8')
const MISTAKES = JSON.parse(await readFile(new URL('mistakes.json', NODES), 'utf8'))

/** A version manager's wrapper would take most of the time. */
const PYTHON = execFileSync('python3', ['-c', 'import sys; print(sys.executable)'], {
  encoding: 'utf8',
}).trim()

/** One mistake for each rule, or all of them with `TERCET_FULL`. */
const chosen = MISTAKES.filter(
  (mistake, i) => process.env.TERCET_FULL || MISTAKES.findIndex(({ rule }) => rule === mistake.rule) === i,
)

/** Returns a player at the end of the script with which the grader shows a mistake. */
async function failingRun(context, { stage, edits, variants }) {
  const cwd = await mkdtemp(join(tmpdir(), 'tercet-mistake-'))
  context.after(() => rm(cwd, { recursive: true }))
  const node = join(cwd, 'node.py')
  await writeFile(
    node,
    edits.reduce((text, [old, edited]) => text.replace(old, () => edited), CORRECT),
  )
  const program = ['--', PYTHON, '-S', node, ...variants]
  await assert.rejects(promisify(execFile)(TERCET, ['lab', 'grade', '--stage', stage, ...program], { cwd }))
  const script = await readFile(join(cwd, 'failures', `${stage}.lab`), 'utf8')
  const { address } = await runPage(context, ['lab', ...program])
  const response = await fetch(`${address}v1/simulate`, { method: 'POST', body: JSON.stringify({ script }) })
  const player = new Player(waysOf(parseTrace(await response.text()), script, false))
  player.seek(player.play.end)
  return player
}

/** Returns a line of a finding, such as that which begins with "before". */
const evidence = (found, label) => JSON.parse(new RegExp(`^${label} +(.*)`, 'm').exec(found)?.[1] ?? 'null')

describe('a step back from a broken rule', { concurrency: 2 }, () => {
  for (const mistake of chosen)
    test(mistake.name, async context => {
      const player = await failingRun(context, mistake)
      const { found } = player.failure()
      const before = evidence(found, 'before')
      const received = evidence(found, 'received')
      // Nothing comes before the first start.
      if (player.failure().text === 'start') return assert.equal(player.play.mistake, undefined)
      player.step(-1)
      assert.equal(player.failure(), undefined)
      // A cluster that only makes no progress has no single wrong answer.
      if (!received) return assert.equal(player.mistake(), undefined)
      const { item, flight } = player.mistake()
      assert.match(found, new RegExp(`^n${item.node} `))
      const { role, term, voted, commit, log } = clusterAt(player.play, player.moment).members[item.node - 1]
      const entries = Array.from({ length: log.length }, (_, i) => log.at(i + 1))
      const shown = {
        role,
        term,
        voted: voted && `n${voted}`,
        commit,
        log: entries.map((entry, i) => [
          entry.term,
          entry.noop ? null : (entry.value ?? `t${entry.term}i${i + 1}`),
        ]),
      }
      if (before) assert.deepEqual(shown, before)
      assert.deepEqual(ownFlights(player), flight ? [flight] : [])
      if (!received.from) return assert.equal(item.input, received.type)
      const { type, from, to, prev, last } = flight.message
      assert.deepEqual([type, `n${from}`, to], [received.type, received.from, item.node])
      assert.equal(flight.message.term, received.term)
      if (type === 'Append') assert.equal(prev, received.prev)
      if (type === 'AppendReply' && received.ok) assert.equal(last, received.last)
      assert.equal(isHeld(flight, player.moment), false)
      assert.doesNotMatch(JSON.stringify(messageGestures(player.play, flight, player.moment)), /undefined/)
    })
})
