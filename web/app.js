/** The page: what it shows, and what it does when someone presses something. */
import { leaders, shownIds } from './cluster.js'
import { LIVE, OWN, keys } from './frame.js'
import { EMPTY_HAND } from './hands.js'
import { fromFragment, toFragment } from './link.js'
import { clusterAt, effectOf } from './play.js'
import { LivePlayer, Player, waysOf } from './player.js'
import { continued, gestures, hasFuture, prolonged, repeated, submission } from './script.js'
import { Screen, element } from './screen.js'
import { findSource, module } from './source.js'
import { Visit } from './visit.js'
import { shortLine } from './words.js'
import { render } from './vendor/preact.js'
/** @import { Way } from './player.js' */
/** @import { Actions, PageState } from './screen.js' */
/** @import { Source } from './source.js' */

/** A cluster for those who want to try something of their own. */
const OWN_SCRIPT = `title "Your own cluster"
cluster n1 n2 n3 timers=auto
wait leader != none
run 700ms
end as-is
`

/** How long a note stays in the bar, in milliseconds. */
const NOTE = 2500

/** How long before the end of a play its next part is fetched, in seconds. */
const AHEAD = 2

/** The longest time that one frame may count, in seconds: a hidden page stands still. */
const LONGEST_FRAME = 0.05

/** @type {PageState} */
const state = {
  player: new Player([]),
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
  version: 0,
}

/** What Undo brings back. @type {{ways: Way[], current: number, moment: number}[]} */
const past = []

const screen = new Screen()

/** @type {Source | null} */
let source = null

/** @param {Partial<PageState>} changes */
function change(changes) {
  Object.assign(state, changes)
  Object.assign(state, {
    canUndo: past.length > 0,
    isLab: state.visit === null || state.visit.hands.includes('lab'),
    version: state.version + 1,
  })
}

/**
 * Runs a script in the simulator.
 * @param {string} script
 * @param {number} [seed]
 */
async function load(script, seed) {
  if (!source) throw new Error('There is no simulator here: `tercet lab` has one.')
  return source.load(script, seed)
}

/** Shows the live cluster. @param {Visit | null} visit */
function show(visit) {
  if (!visit) return
  past.length = 0
  screen.follow()
  change({
    visit,
    player: visit.player,
    hasLive: true,
    chosen: LIVE,
    title: visit.title,
    cite: '',
    errors: [],
    hand: EMPTY_HAND,
  })
}

/**
 * Runs a script and plays it from a moment on.
 * @param {string} chosen the name of a scenario, or of the own cluster
 * @param {string} script
 * @param {number} [seed]
 */
async function play(chosen, script, seed, moment = 0) {
  const trace = await load(script, seed)
  if (trace.errors.length > 0) return change({ errors: trace.errors })
  state.visit?.end()
  past.length = 0
  const isScenario = state.scenarios.some(({ name }) => name === chosen)
  const player = new Player(waysOf(trace, script, !isScenario && prolonged(script) !== null))
  player.seek(moment)
  screen.follow()
  change({
    visit: null,
    player,
    chosen,
    title: trace.title,
    cite: trace.cite,
    seed: trace.seed,
    errors: [],
    hand: EMPTY_HAND,
  })
}

/**
 * Goes on from this moment with other lines. A way that is left stays as a branch.
 * @param {string[]} lines
 */
async function run(lines) {
  const { player } = state
  const { way, moment, current } = player
  const script = continued(way.head, way.play, moment, lines)
  const trace = await load(script, way.seed)
  if (trace.errors.length > 0) return change({ errors: trace.errors, line: lines.join('; ') })
  past.push({ ways: player.ways, current, moment })
  const stays = !way.isOwn || hasFuture(way.play, moment)
  const next = { ...waysOf(trace, script, true)[0], name: stays ? shortLine(lines[0]) : way.name }
  player.ways = player.ways.toSpliced(stays ? current + 1 : current, stays ? 0 : 1, next)
  player.current = player.ways.indexOf(next)
  player.seek(effectOf(next.play, lines[0]) ?? moment)
  player.isPlaying = true
  screen.follow()
  change({ errors: [], line: '', hand: EMPTY_HAND })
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
  if (script === null) return
  const trace = await load(script, way.seed)
  const longer = { ...waysOf(trace, script, true)[0], name: way.name }
  const { player } = state
  player.ways = player.ways.map(old => (old === way ? longer : old))
  change({})
}

/** What is done one after the other: a gesture begins where the one before it has led. */
let work = Promise.resolve()

/** @param {() => Promise<void>} job */
function enqueue(job) {
  work = work.then(job).catch((/** @type {Error} */ { message }) => fail(message))
}

/**
 * Shows below the story what went wrong.
 * @param {string} message
 */
const fail = message => change({ errors: [{ line: 0, column: 1, found: '', text: '', message }] })

/** @type {Actions} */
const actions = {
  open(name) {
    history.replaceState(null, '', name === LIVE ? location.pathname : `#scenario=${name}`)
    enqueue(async () => (name === LIVE ? show(await visit()) : play(name, scriptOf(name))))
  },
  run(lines) {
    if (state.visit) command(state.visit, lines).catch(({ message }) => fail(message))
    else enqueue(() => run(lines))
  },
  submit(value, node) {
    const { visit } = state
    if (!visit || state.isLab) return actions.run([submission(value, node)])
    visit.player.goToNow()
    visit.submit(value)
  },
  hold: hand => change({ hand }),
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
    change({})
  },
  edit: line => change({ line }),
  enter() {
    const line = state.line.trim()
    if (line !== '') actions.run([line])
  },
  undo() {
    const last = past.pop()
    if (!last) return
    Object.assign(state.player, { ways: last.ways, current: last.current })
    state.player.seek(last.moment)
    change({ errors: [], hand: EMPTY_HAND })
  },
  help() {
    const dialog = /** @type {HTMLDialogElement} */ (element('help'))
    render(
      keys(() => dialog.close()),
      dialog,
    )
    dialog.showModal()
  },
  copyScript() {
    const { visit, player } = state
    enqueue(() => copy(visit ? repeated(player.play) : player.way.script, 'The script is copied.'))
  },
  copyLink: () => enqueue(copyLink),
  toggleHall() {
    const { fullscreenElement, documentElement } = document
    enqueue(() => (fullscreenElement ? document.exitFullscreen() : documentElement.requestFullscreen()))
  },
  toggleTheme() {
    const theme = state.theme === 'dark' ? 'light' : 'dark'
    localStorage.setItem('theme', theme)
    change({ theme })
  },
}

/** Visits the live cluster. A static site has none. */
const visit = async () => (module ? null : Visit.begin(() => change({})))

/**
 * Lets a live cluster do what lines say, one after the other, and shows what they do.
 * @param {Visit} visit
 * @param {string[]} lines
 */
async function command(visit, lines) {
  visit.player.goToNow()
  screen.follow()
  change({ errors: [], line: '', hand: EMPTY_HAND })
  for (const line of lines) {
    const errors = await visit.run(line)
    if (errors.length > 0) return change({ errors, line })
  }
}

async function copyLink() {
  const { way, moment } = state.player
  const fragment = await toFragment({ script: way.script, seed: way.seed, moment })
  await copy(`${location.href.replace(/#.*/, '')}#${fragment}`, 'The link is copied.')
}

/**
 * @param {string} text
 * @param {string} note
 */
async function copy(text, note) {
  await navigator.clipboard.writeText(text)
  change({ note })
  setTimeout(() => change({ note: '' }), NOTE)
}

/** @returns {'light' | 'dark'} */
function preferredTheme() {
  const chosen = localStorage.getItem('theme')
  if (chosen === 'light' || chosen === 'dark') return chosen
  return matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light'
}

/** What keys do, besides those for the selected node. @type {Record<string, () => unknown>} */
const KEYS = {
  ' ': () => state.player.toggle(),
  ArrowLeft: () => state.player.step(-1),
  ArrowRight: () => state.player.step(1),
  Escape: () => change({ hand: EMPTY_HAND }),
  n: () => state.player instanceof LivePlayer && state.player.goToNow(),
  h: () => state.isLab && actions.run(['heal']),
  s: () => actions.write(state.hand.node),
  u: () => actions.undo(),
  f: () => actions.toggleHall(),
  d: () => actions.toggleTheme(),
  '/': () => document.querySelector('input')?.focus(),
  '?': () => actions.help(),
}

/** @param {KeyboardEvent} event */
function onKey(event) {
  const { key, target } = event
  if (
    event.ctrlKey ||
    event.metaKey ||
    event.altKey ||
    !(target instanceof Element) ||
    target.closest('input, select, dialog')
  )
    return
  if (key === ' ' && target.closest('button')) return
  const action = KEYS[key] ?? nodeKey(key)
  if (!action) return
  event.preventDefault()
  action()
}

/**
 * Returns what a key does to nodes: a number chooses one, a letter does something to it.
 * @param {string} key
 */
function nodeKey(key) {
  const { player, hand } = state
  if (!state.isLab) return
  const cluster = clusterAt(player.play, player.moment)
  const node = Number(key)
  if (shownIds(cluster).includes(node)) return () => change({ hand: { node, isWriting: false } })
  const gesture =
    hand.node !== null &&
    shownIds(cluster).includes(hand.node) &&
    gestures(cluster, hand.node).find(one => one.key === key)
  return gesture ? () => actions.run(gesture.lines) : undefined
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
 * Gives the keys back to the page after something was pressed with a pointer.
 * @param {MouseEvent} event
 */
function releaseFocus({ detail }) {
  const focused = document.activeElement
  if (detail > 0 && focused instanceof HTMLElement && !focused.matches('input, select')) focused.blur()
}

let lastFrame = 0

/** @param {number} time */
function frame(time) {
  const { player } = state
  state.visit?.advance()
  player.tick(Math.min(LONGEST_FRAME, (time - lastFrame) / 1000))
  lastFrame = time
  const { way } = player
  if (way?.isOwn && way !== prolongedWay && player.moment > way.play.end - AHEAD) enqueue(() => prolong(way))
  screen.draw(state, actions, time)
  requestAnimationFrame(frame)
}

/**
 * Plays what stands behind the `#` of the address, or else shows the live cluster, or the first scenario.
 * @param {Visit | null} live
 */
async function openAddress(live) {
  const fragment = location.hash.slice(1)
  if (live && (fragment === '' || !source)) return show(live)
  live?.end()
  const shared = await fromFragment(fragment).catch(() => fail('This link is damaged. Copy it again.'))
  if (shared) await play('shared', shared.script, shared.seed, shared.moment)
  if (shared && state.errors.length === 0) return
  const { errors } = state
  const name = new URLSearchParams(fragment).get('scenario') ?? state.scenarios[0].name
  await play(name, scriptOf(name))
  change({ errors })
}

/** @param {string} name */
const scriptOf = name => state.scenarios.find(scenario => scenario.name === name)?.text ?? OWN_SCRIPT

async function findScenarios() {
  const found = await findSource()
  change({ scenarios: await found.scenarios() })
  source = found
}

async function start() {
  element('now').replaceChildren(`Connecting to ${location.host} …`)
  const live = await visit()
  change({ hasLive: live !== null })
  // A node has no simulator, and its cluster does not wait for one.
  const found = findScenarios().catch(error => {
    if (!live) throw error
  })
  if (location.hash || !live) await found
  await openAddress(live)
  element('now').replaceChildren()
  addEventListener('hashchange', () => enqueue(async () => openAddress(location.hash ? null : await visit())))
  addEventListener('keydown', onKey)
  addEventListener('click', releaseFocus)
  document.addEventListener('fullscreenchange', () => change({ isHall: document.fullscreenElement !== null }))
  dragTime()
  requestAnimationFrame(frame)
}

start().catch((/** @type {Error} */ { message }) => {
  element('now').textContent = message
})
