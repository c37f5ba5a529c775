/** The page: what it shows, and what it does when someone presses something. */
import { advice } from './shared/barrier.js'
import { leaders } from './shared/cluster.js'
import { markPlayed, menu } from './course/course.js'
import { byHand, diagnosis, help } from './shared/dialogs.js'
import { readFile } from './playback/files.js'
import { LIVE, OWN, RECORDED } from './page/frame.js'
import { EMPTY_HAND } from './board/hands.js'
import { findings } from './playback/health.js'
import { keyAction, wordAction } from './page/keys.js'
import { legend } from './board/legend.js'
import { fromFragment } from './page/link.js'
import { clusterAt } from './playback/play.js'
import { Player, blankPlayer, waysOf } from './playback/player.js'
import { continued, hasFuture, prolonged, resumption, submission, withTimers } from './playback/script.js'
import { Screen, closeDialog, element, hasDialog, showDialog } from './page/screen.js'
import { sentence } from './playback/sentence.js'
import { linkOf, liveScriptOf, scriptOf } from './page/share.js'
import { findSource, module } from './playback/source.js'
import { store, stored } from './shared/storage.js'
import { plainError } from './shared/trace.js'
import { Visit } from './live/visit.js'
import { shortLine } from './shared/words.js'
/** @import { Way } from './playback/player.js' */
/** @import { Actions, PageState } from './page/screen.js' */
/** @import { Fault } from './playback/script.js' */
/** @import { Copy } from './page/share.js' */
/** @import { Source } from './playback/source.js' */
/** @import { StreamsView } from './console/view.js' */
/** @import { ScriptError, Trace } from './shared/trace.js' */

/** A cluster for those who want to try something of their own. */
const OWN_SCRIPT = `title "Your own cluster"
cluster n1 n2 n3 timers=auto
wait leader != none
run 700ms
end as-is
`

/** How long a note stays in the bar, in milliseconds. */
const NOTE = 2500

/** How often the title of the tab is renewed, in milliseconds. */
const TAB_EVERY = 500

/** How long before the end of a play its next part is fetched, in seconds. */
const AHEAD = 2

/** The longest time that one frame may count, in seconds: a hidden page stands still. */
const LONGEST_FRAME = 0.05

/** @type {PageState} */
const state = {
  player: blankPlayer(),
  isBlank: true,
  problem: null,
  program: '',
  isRunning: false,
  takesLines: false,
  scenarios: [],
  chosen: OWN,
  title: '',
  cite: '',
  seed: 1,
  note: '',
  line: '',
  errors: [],
  hand: EMPTY_HAND,
  canUndo: false,
  isHall: false,
  theme: preferredTheme(),
  hasLive: false,
  visit: null,
  isLab: true,
  showsStreams: false,
  showsDetails: false,
  filter: '',
  version: 0,
}

/** What Undo brings back. @type {{ways: Way[], current: number, moment: number}[]} */
const past = []

const screen = new Screen()

/** @type {Source | null} */
let source = null

/** The console of the live cluster, once it has been opened. @type {StreamsView | null} */
let streams = null

/** @param {Partial<PageState>} changes */
function change(changes) {
  Object.assign(state, changes)
  const takesLines = !state.isBlank && state.chosen !== RECORDED && state.visit?.hasBoard !== false
  Object.assign(state, {
    canUndo: past.length > 0,
    takesLines,
    isLab: takesLines && (state.visit === null || state.visit.hands.includes('lab')),
    version: state.version + 1,
  })
}

/**
 * Runs a script in the simulator.
 * @param {string} script
 * @param {number} [seed]
 */
async function load(script, seed) {
  if (!source) throw new Error('A node has no simulator. The page of “tercet lab” has one.')
  return source.load(script, seed)
}

/**
 * Shows another run or cluster in place of this one.
 * @param {Partial<PageState>} shown
 */
function replace(shown) {
  state.visit?.end()
  closeStreams()
  streams = null
  past.length = 0
  screen.follow()
  change({ ...shown, errors: [], problem: null, isBlank: false, hand: EMPTY_HAND })
}

/** Shows the live cluster. @param {Visit | null} visit */
function show(visit) {
  if (!visit) return change({ problem: { heading: 'No node answers.', errors: [] } })
  const { player, title } = visit
  replace({ visit, player, title, hasLive: true, chosen: LIVE, cite: '', program: '' })
  if (showsConsole(visit)) enqueue(openStreams)
}

/** Returns whether the address names a place in the console. */
const wantsStreams = () => /^#(streams?|topics?|groups?|queues?|clients|nodes)(=|&|$)/.test(location.hash)

/**
 * Returns whether a visit is shown as the console. A token without a board has nothing else.
 * @param {Visit} visit
 */
const showsConsole = visit => (visit.hasBoard ? wantsStreams() : visit.scope !== 'none')

/** Shows the place in the console that the address names. Its code runs only now. */
async function openStreams() {
  if (!state.visit) return
  const { StreamsView } = await import('./console/view.js')
  streams ??= await StreamsView.load(state.visit)
  streams.show()
  change({ showsStreams: true })
}

function closeStreams() {
  streams?.hide()
  change({ showsStreams: false })
}

/**
 * Plays a run from a moment on, or says why it cannot. Returns whether it plays.
 * @param {string} chosen the name of a scenario, or of what else is played
 * @param {string} name what the user calls it
 * @param {() => Promise<{trace: Trace, script: string}>} fetchRun
 * @param {{branch: string, moment: number, isPaused?: boolean}} from
 */
async function present(chosen, name, fetchRun, from = { branch: '', moment: 0 }) {
  const isScenario = state.scenarios.some(scenario => scenario.name === chosen)
  const refuse = (/** @type {ScriptError[]} */ errors) => {
    // A program that did not start may have been corrected since.
    const retry = isScenario ? () => actions.open(chosen) : undefined
    change({ problem: { heading: `${name} cannot be played.`, errors, retry } })
    return false
  }
  try {
    const { trace, script } = await fetchRun()
    if (trace.errors.length > 0) return refuse(trace.errors)
    const player = new Player(waysOf(trace, script, !isScenario && prolonged(script) !== null))
    // As `tercet lab show` does, a recorded run opens where it has failed.
    const failed = player.ways.findIndex(way => way.play.steps.at(-1)?.item.ok === false)
    const showsFailure = chosen === RECORDED && failed >= 0
    const named = player.ways.findIndex(way => way.name === from.branch)
    player.current = showsFailure ? failed : Math.max(0, named)
    player.seek(showsFailure ? player.play.end : from.moment)
    if (from.isPaused) player.pause()
    const { title, cite, seed, program = '' } = trace
    replace({ visit: null, player, chosen, title: title || name, cite, seed, program })
    // A phone has scrolled down to the input line, and a lesson begins with its headline.
    scrollTo(0, 0)
    return true
  } catch (error) {
    return refuse([plainError(/** @type {Error} */ (error).message)])
  }
}

/**
 * @param {string} script
 * @param {number} [seed]
 */
const simulated = async (script, seed) => ({ trace: await load(script, seed), script })

/**
 * Returns whether a scenario is the user's file, which may have been edited since it was listed.
 * @param {string} name
 */
const isOpenedFile = name => state.scenarios.some(one => one.name === name && one.opened)

/** @param {string} name of a scenario; any other name stands for a cluster of one's own */
async function play(name) {
  if (isOpenedFile(name)) await findScenarios().catch(() => {})
  const scenario = state.scenarios.find(one => one.name === name)
  const label = scenario ? `“${scenario.title || name}”` : 'Your own cluster'
  return present(scenario ? name : OWN, label, () => simulated(scenario?.text ?? OWN_SCRIPT))
}

/** The file from the user's disk that was played last. @type {File | null} */
let droppedFile = null

/** @param {File} file */
async function playFile(file) {
  const plays = await present(/\.trace$/i.test(file.name) ? RECORDED : 'file', file.name, async () => {
    const content = await readFile(file)
    return 'script' in content ? simulated(content.script) : { trace: content.trace, script: '' }
  })
  if (!plays) return
  droppedFile = file
  history.replaceState(null, '', location.pathname)
}

/**
 * Goes on from this moment with other lines. A way that is left stays as a branch.
 * @param {string[]} lines
 * @param {Fault} [fault] what these lines do to a message
 */
async function run(lines, fault) {
  const { player } = state
  const { way, moment, current } = player
  const script = continued(way.head, way.play, fault?.from ?? moment, lines)
  const trace = await load(script, way.seed)
  if (trace.errors.length > 0) return change({ errors: trace.errors, line: lines.join('; ') })
  past.push({ ways: player.ways, current, moment })
  const stays = !way.isOwn || hasFuture(way.play, moment)
  const name = stays ? (fault?.way ?? shortLine(lines[0])) : way.name
  const hasLines = !fault || way.hasLines
  const next = { ...waysOf(trace, script, true)[0], name, hasLines }
  player.ways = player.ways.toSpliced(stays ? current + 1 : current, stays ? 0 : 1, next)
  player.current = player.ways.indexOf(next)
  player.seek(resumption(next.play, lines, fault) ?? moment)
  player.isPlaying = true
  screen.follow()
  change({ errors: [], line: '', hand: EMPTY_HAND })
}

/** Runs anew what is shown. The user may have edited the program, and the script. */
async function runAgain() {
  const { chosen, player } = state
  if (isOpenedFile(chosen)) {
    await findScenarios()
    const { text } = state.scenarios.find(one => one.name === chosen) ?? {}
    // The lines that were entered belong to the old text.
    if (!player.ways.some(way => way.script === text)) return play(chosen)
  }
  // A browser refuses to read a file that has changed since it was chosen.
  if (chosen === 'file' && !(await droppedFile?.arrayBuffer().catch(() => null))) {
    const errors = [plainError('Drop it on this page again, or choose it in the menu.')]
    return change({ problem: { heading: `${droppedFile?.name} has changed.`, errors } })
  }
  await runWaysAgain()
}

/** Runs the scripts of all ways anew, with the lines that were entered. */
async function runWaysAgain() {
  const { ways: old, way: shown } = state.player
  /** @type {Way[]} */
  const ways = []
  for (const { script, seed, isOwn, name, hasLines } of old) {
    if (!isOwn && ways.some(way => way.script === script)) continue
    const trace = await load(script, seed)
    const { errors } = trace
    if (errors.length > 0)
      return change({
        problem: { heading: 'The script cannot be run again.', errors, retry: actions.runAgain },
      })
    ways.push(...waysOf(trace, script, isOwn).map(way => (isOwn ? { ...way, name, hasLines } : way)))
  }
  const player = new Player(ways)
  player.current = Math.max(
    0,
    ways.findIndex(way => way.script === shown.script && way.name === shown.name),
  )
  player.speed = state.player.speed
  replace({ player })
}

/** The way whose next part was asked for. @type {Way | null} */
let prolongedWay = null

/**
 * Fetches the next part of a cluster that goes on by hand, before the play comes to its end.
 * @param {Way} way
 */
async function prolong(way) {
  prolongedWay = way
  const script = prolonged(way.script)
  if (script === null || way.play.steps.at(-1)?.item.ok === false) return
  const trace = await load(script, way.seed)
  if (trace.errors.length > 0) return change({ errors: trace.errors })
  const longer = { ...way, script, play: waysOf(trace, script, true)[0].play }
  const { player } = state
  player.ways = player.ways.map(old => (old === way ? longer : old))
  change({})
}

/** What is done one after the other: a gesture begins where the one before it has led. */
let work = /** @type {Promise<unknown>} */ (Promise.resolve())

/** @param {() => Promise<unknown>} job */
function enqueue(job) {
  work = work.then(job).catch((/** @type {Error} */ { message }) => fail(message))
}

/**
 * Shows below the story what went wrong.
 * @param {string} message
 */
const fail = message => change({ errors: [plainError(message)] })

/** @type {Actions} */
const actions = {
  open(name) {
    closeDialog()
    history.replaceState(
      null,
      '',
      name === LIVE ? location.pathname : `#scenario=${encodeURIComponent(name)}`,
    )
    enqueue(async () => (name === LIVE ? show(await visit()) : play(name)))
  },
  openFile(file) {
    closeDialog()
    enqueue(() => playFile(file))
  },
  run(lines, fault) {
    if (state.visit) runLive(state.visit, lines)
    else enqueue(() => run(withTimers(state.player, lines), fault))
  },
  runAgain() {
    change({ isRunning: true })
    enqueue(() => runAgain().finally(() => change({ isRunning: false })))
  },
  submit(value, node) {
    const { visit } = state
    if (!visit || state.isLab) return actions.run([submission(value, node)])
    visit.player.goToNow()
    visit.submit(value)
  },
  hold: hand => change({ hand }),
  inspect(flight) {
    state.player.pause()
    // The message is shown in the headline, which a phone may have scrolled away.
    element('now').scrollIntoView({ block: 'nearest' })
    change({ hand: { ...EMPTY_HAND, flight, moment: state.player.moment } })
  },
  write(node) {
    const { player } = state
    const all = leaders(clusterAt(player.play, player.moment))
    const leader = all.find(({ id }) => id === node) ?? all[0]
    if (!leader) return
    if (!state.visit) player.isPlaying = false
    change({ hand: { node: leader.id, isWriting: true } })
  },
  seek(moment) {
    state.player.isPlaying = false
    state.player.seek(moment)
    screen.follow()
    change({ hand: EMPTY_HAND })
  },
  choose(way) {
    state.player.choose(way)
    change({ hand: EMPTY_HAND })
  },
  edit: line => change({ line }),
  enter() {
    const line = state.line.trim()
    const action = wordAction(line, state, actions)
    if (action) {
      change({ line: '', errors: [] })
      action()
    } else if (line !== '' && state.visit) runLive(state.visit, [line])
    else if (line !== '') enqueue(() => run([line]))
  },
  undo() {
    const last = past.pop()
    if (!last) return
    Object.assign(state.player, { ways: last.ways, current: last.current })
    state.player.seek(last.moment)
    change({ errors: [], hand: EMPTY_HAND })
  },
  dismiss: () => state.isBlank || change({ problem: null }),
  fail,
  type: () => /** @type {HTMLElement | null} */ (document.querySelector('.line input'))?.focus(),
  menu: () => showDialog('What to show', menu(state, actions)),
  help: () => showDialog('Help', help(state)),
  legend: () => showDialog('Legend', legend()),
  explain: () => enqueue(explain),
  copyScript() {
    const { visit, player } = state
    enqueue(async () => copy(visit ? await liveScriptOf(visit, source) : scriptOf(player)))
  },
  copyLink: () => enqueue(async () => copy(await linkOf(state.player))),
  toggleHall() {
    const { fullscreenElement, documentElement } = document
    enqueue(() => (fullscreenElement ? document.exitFullscreen() : documentElement.requestFullscreen()))
  },
  toggleView() {
    if (state.visit?.hasBoard === false) return
    location.hash = state.showsStreams ? '' : (streams?.fragment ?? 'topics')
  },
  toggleDetails: () => change({ showsDetails: !state.showsDetails }),
  filter: filter => change({ filter }),
  toggleTheme() {
    const theme = state.theme === 'dark' ? 'light' : 'dark'
    store('theme', theme)
    change({ theme })
  },
}

/** @type {import('./live/visit.js').Observer} */
const observer = {
  change() {
    change({})
    streams?.redraw()
  },
  signIn() {
    if (state.visit) change({ title: state.visit.title })
    streams?.restart()
  },
}

/** Visits the live cluster. A static site has none. */
const visit = async () => (module ? null : Visit.begin(observer))

/**
 * Lets a live cluster do what lines say, one after the other, and shows what they do.
 * @param {Visit} visit
 * @param {string[]} lines
 */
async function runLive(visit, lines) {
  visit.player.goToNow()
  screen.follow()
  change({ errors: [], line: '', hand: EMPTY_HAND })
  for (const line of lines) {
    const errors = await visit.run(line).catch(({ message }) => [plainError(message)])
    if (errors.length > 0) return change({ errors, line })
  }
}

/** Shows the diagnosis: the first finding of each node, and all of the node that serves the page. */
async function explain() {
  const { visit, player } = state
  const cluster = visit?.cluster ?? clusterAt(player.play, player.moment)
  const health = visit?.verdict
  const found = [...new Set([...findings(cluster), ...((await visit?.findings()) ?? [])])]
  if (visit?.barrier) found.push(advice(visit.barrier, visit.isOfNode).replace(/`(.*?)`/g, '“$1”'))
  else if (health && health !== 'healthy') found.push('“tercet explain” lists the findings of all nodes.')
  showDialog('Diagnosis', diagnosis(`${health ? `${health}: ` : ''}${sentence(cluster).join(' ')}`, found))
}

/** @param {Copy} what */
async function copy({ text, note, caveat }) {
  if (caveat) fail(caveat)
  try {
    await navigator.clipboard.writeText(text)
  } catch {
    // Over plain HTTP from another machine, there is no clipboard.
    return showDialog('Copy', byHand(text))
  }
  change({ note })
  setTimeout(() => change({ note: '' }), NOTE)
}

/** @returns {'light' | 'dark'} */
function preferredTheme() {
  const chosen = stored('theme')
  if (chosen === 'light' || chosen === 'dark') return chosen
  return matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light'
}

/** @param {KeyboardEvent} event */
function onKey(event) {
  const { key, target } = event
  if (event.ctrlKey || event.metaKey || event.altKey || hasDialog()) return
  if (!(target instanceof Element) || target.closest(key === ' ' ? 'input, select, button' : 'input, select'))
    return
  const action = keyAction(key, state, actions)
  if (!action) return
  event.preventDefault()
  action()
}

/** Opens a file that is dropped on the page. The browser would leave the page for it. */
function takeDrops() {
  addEventListener('dragover', event => event.dataTransfer?.types.includes('Files') && event.preventDefault())
  addEventListener('drop', event => {
    const file = event.dataTransfer?.files[0]
    if (!file) return
    event.preventDefault()
    actions.openFile(file)
  })
}

/** Says in the tab how live nodes are. A tab that is hidden gets no frames, but its timers run. */
function nameTab() {
  const { visit, title } = state
  visit?.advance()
  const health = visit?.verdict
  const why = visit && health !== 'healthy' ? `: ${sentence(visit.cluster).join(' ').trim()}` : ''
  const name = [health ? health + why : title, 'Tercet'].filter(Boolean).join(' – ')
  if (document.title !== name) document.title = name
}

/** Lets the hand drag the time. */
function dragTime() {
  const lanes = element('lanes')
  const drag = (/** @type {PointerEvent} */ event) =>
    actions.seek(screen.momentAt(state.player, event.clientX))
  lanes.addEventListener('pointerdown', event => {
    lanes.setPointerCapture(event.pointerId)
    drag(event)
  })
  lanes.addEventListener('pointermove', event => lanes.hasPointerCapture(event.pointerId) && drag(event))
}

/**
 * Ignores the second half of a double click on the board. It would repeat the gesture, or hit what lay below.
 * @param {MouseEvent} event
 */
function ignoreRepeat(event) {
  if (event.detail > 1) event.stopPropagation()
}

/**
 * Gives the keys back to the page after something was pressed with a pointer.
 * @param {MouseEvent} event
 */
function releaseFocus({ detail }) {
  const focused = document.activeElement
  if (detail > 0 && focused instanceof HTMLElement && !focused.matches('input, select, dialog *'))
    focused.blur()
}

let lastFrame = 0

/** @param {number} time */
function frame(time) {
  const { player } = state
  state.visit?.advance()
  // A run waits while one reads something else.
  if (state.visit || !(state.problem || hasDialog()))
    player.tick(Math.min(LONGEST_FRAME, (time - lastFrame) / 1000))
  lastFrame = time
  if (state.hand.flight && (player.isPlaying || player.moment !== state.hand.moment)) actions.hold(EMPTY_HAND)
  const { way } = player
  if (way && !way.isOwn && player.isOver) markPlayed(state)
  if (way?.isOwn && way !== prolongedWay && player.moment > way.play.end - AHEAD) enqueue(() => prolong(way))
  requestAnimationFrame(frame)
  screen.draw(state, actions, time)
}

/**
 * Plays what stands behind the `#` of the address, or else shows the live cluster, or the first scenario:
 * the guided run, or the file that the user has named.
 * @param {Visit | null} live
 */
async function openAddress(live) {
  const fragment = location.hash.slice(1)
  if (live && (wantsStreams() || fragment === '' || !source)) return show(live)
  live?.end()
  const fields = new URLSearchParams(fragment)
  const wanted = fields.get('scenario')
  const name =
    wanted === OWN ? OWN : (state.scenarios.find(one => one.name === wanted) ?? state.scenarios[0])?.name
  if (!fields.has('script')) return play(name)
  const shared = await fromFragment(fragment).catch(() => null)
  const fetchRun = async () => {
    if (!shared) throw new Error('It is damaged. Copy it again.')
    return simulated(shared.script, shared.seed)
  }
  return present('shared', 'This link', fetchRun, shared ?? undefined)
}

/** Goes where the address leads. Both views of a live cluster share one visit. */
async function followAddress() {
  const isLive = location.hash === '' || wantsStreams()
  if (!isLive || !state.visit) await openAddress(isLive ? await visit() : null)
  else if (showsConsole(state.visit)) await openStreams()
  else closeStreams()
}

async function findScenarios() {
  const found = await findSource()
  change({ scenarios: await found.scenarios() })
  source = found
}

async function start() {
  element('now').replaceChildren(`Connecting to ${location.host} …`)
  // The console's stylesheet loads meanwhile.
  if (wantsStreams() && !module) import('./console/view.js')
  const live = await visit()
  change({ hasLive: live !== null })
  // A node has no simulator. A cluster does not wait for one.
  const found =
    !live?.isOfNode &&
    findScenarios().catch(error => {
      if (!live) throw error
    })
  if ((location.hash && !wantsStreams()) || !live) await found
  if (!live) element('now').replaceChildren('Running the script …')
  await openAddress(live)
  element('now').replaceChildren()
  addEventListener('hashchange', () => enqueue(followAddress))
  addEventListener('keydown', onKey)
  addEventListener('click', releaseFocus)
  element('board').addEventListener('click', ignoreRepeat, { capture: true })
  document.addEventListener('fullscreenchange', () => change({ isHall: document.fullscreenElement !== null }))
  dragTime()
  takeDrops()
  nameTab()
  setInterval(nameTab, TAB_EVERY)
  // The board is not drawn first if the address names the console.
  await work
  requestAnimationFrame(frame)
}

start().catch((/** @type {Error} */ { message }) => {
  element('now').textContent = message
})
