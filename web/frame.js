/** The parts of the page around the board: the bar, the sentence, the controls and the help. */
import { clusterAt, isBusy, stepAt } from './play.js'
import { LivePlayer } from './player.js'
import { sentence } from './sentence.js'
import { choice } from './story.js'
import { timeOfDay } from './words.js'
import { h } from './vendor/preact.js'
/** @import { Size } from './layout.js' */
/** @import { Play } from './play.js' */
/** @import { Player } from './player.js' */
/** @import { Scenario } from './source.js' */
/** @import { Visit } from './visit.js' */

/**
 * What the bar shows. `note` says for a moment what was just done. `visit` is the live cluster that is
 * shown, and `hasLive` says whether there is one.
 * @typedef {{
 *   scenarios: Scenario[], chosen: string, title: string, seed: number, note: string, theme: 'light' | 'dark',
 *   hasLive: boolean, visit: Visit | null,
 * }} BarState
 */

/**
 * @typedef {{
 *   open(name: string): void, copyScript(): void, copyLink(): void, toggleHall(): void,
 *   toggleTheme(): void,
 * }} BarActions
 */

/** The names of the clusters that are no scenarios: a simulated and a live one. */
export const OWN = 'own'
export const LIVE = 'live'

/**
 * @param {BarState} state
 * @param {BarActions} actions
 */
export function bar({ scenarios, chosen, title, seed, note, theme, hasLive, visit }, actions) {
  const themes = [...new Set(scenarios.map(scenario => scenario.theme))]
  const isListed = chosen === OWN || chosen === LIVE || scenarios.some(scenario => scenario.name === chosen)
  return [
    h(
      'div',
      { class: 'name' },
      h('svg', { width: 22, height: 20, 'aria-hidden': true }, h('path', { d: 'M0 3h22M0 10h22M0 17h22' })),
      'Tercet',
    ),
    h(
      'select',
      {
        'aria-label': 'What is shown',
        value: chosen,
        onChange: (/** @type {Event & {currentTarget: HTMLSelectElement}} */ { currentTarget }) => {
          actions.open(currentTarget.value)
          currentTarget.blur()
        },
      },
      !isListed && h('option', { value: chosen }, title),
      hasLive && h('option', { value: LIVE }, visit?.title ?? 'The live cluster'),
      scenarios.length > 0 &&
        h('option', { value: OWN }, hasLive ? 'A simulated cluster' : 'Your own cluster'),
      themes.map(name =>
        h(
          'optgroup',
          { key: name, label: name },
          scenarios
            .filter(scenario => scenario.theme === name)
            .map(scenario => h('option', { key: scenario.name, value: scenario.name }, scenario.title)),
        ),
      ),
    ),
    visit?.isInsecure &&
      h('strong', { title: 'Anyone who reaches this node can read and change the log' }, 'insecure'),
    h(
      'span',
      { class: 'origin', role: 'status' },
      note || (visit ? liveOrigin(visit) : `simulator, seed ${seed}`),
    ),
    h('button', { class: 'copy', onClick: actions.copyScript }, 'Copy script'),
    !visit && h('button', { class: 'copy', onClick: actions.copyLink }, 'Copy link'),
    h('button', { onClick: actions.toggleHall }, 'Lecture hall'),
    h('button', { onClick: actions.toggleTheme }, theme === 'dark' ? 'Light' : 'Dark'),
  ]
}

/** @param {Visit} visit */
const liveOrigin = ({ host }) => (host === location.host ? 'live' : `live, from ${host}`)

/**
 * Draws the sentence, or the question that takes its place. Where there is no story beside the
 * board, the narrator speaks here, too.
 * @param {Player} player
 * @param {Size} size
 */
export function now(player, size) {
  const { play, moment } = player
  const question = player.question()
  const shown = question ?? player.answered()
  if (!shown) {
    const narration = size !== 'desk' && play.steps[stepAt(play, moment)]?.say
    if (narration) return h('h1', { class: 'narration' }, narration)
    const [first, second] = sentence(clusterAt(play, moment), isBusy(play, moment))
    return h('h1', null, first, ' ', h('span', null, second))
  }
  const { question: text, options, answer } = shown.item
  const given = player.answers.get(shown.item)
  const mark = (/** @type {string} */ option) =>
    option === answer ? 'right' : option === given ? 'wrong' : ''
  return h(
    'div',
    { class: 'asks' },
    h('h1', null, text),
    h(
      'div',
      { class: 'choices' },
      options.map(option =>
        h(
          'button',
          { key: option, class: question ? '' : mark(option), onClick: () => player.answer(option) },
          choice(option),
        ),
      ),
    ),
  )
}

const PLAY = 'M1 0l13 8L1 16z'
const PAUSE = 'M1 0h4v16H1zM9 0h4v16H9z'

/**
 * @param {Player} player
 * @param {{undo: (() => void) | null, help(): void}} actions
 */
export function controls(player, { undo, help }) {
  return [
    h(
      'button',
      { class: 'play', 'aria-label': player.isPlaying ? 'Pause' : 'Play', onClick: () => player.toggle() },
      h(
        'svg',
        { width: 14, height: 16, 'aria-hidden': true },
        h('path', { d: player.isPlaying ? PAUSE : PLAY }),
      ),
    ),
    h('button', { 'aria-label': 'back one event', onClick: () => player.step(-1) }, '← back'),
    h('button', { 'aria-label': 'next event', onClick: () => player.step(1) }, 'next →'),
    h('span', { class: 'clock' }, clock(player.play, player.moment)),
    player instanceof LivePlayer
      ? liveControls(player)
      : h('button', { class: 'optional', onClick: () => player.changeSpeed() }, `speed ${player.speed}×`),
    undo && h('button', { onClick: undo }, 'undo'),
    h('button', { class: 'optional keys', onClick: help }, 'keys'),
  ]
}

/** @param {LivePlayer} player */
const liveControls = player => [
  h('button', { key: 'now', class: 'now', disabled: player.isNow, onClick: () => player.goToNow() }, 'now'),
  h(
    'button',
    { key: 'window', class: 'optional', onClick: () => player.changeWindow() },
    player.window < 60 ? `last ${player.window} s` : `last ${player.window / 60} min`,
  ),
]

/**
 * Writes the time that the cluster has at a moment: the time of day, or since the run began.
 * @param {Play} play
 * @param {number} moment
 */
export function clock(play, moment) {
  const time = play.clock.clusterTime(moment)
  if (play.began !== null) return timeOfDay(play.began + time)
  return time < 1e6 ? `${(time / 1e3).toFixed(1)} ms` : `${(time / 1e6).toFixed(2)} s`
}

const KEYS = [
  ['space', 'play or pause'],
  ['← →', 'one event back or on'],
  ['n', 'a live cluster: now'],
  ['1 – 7', 'choose a node; then:'],
  ['c r p i w l', 'crash, restart, pause or resume, isolate, wipe, lead'],
  ['a e x', 'add again or promote, replace, remove'],
  ['h', 'heal all links'],
  ['s', 'submit a value'],
  ['/', 'type a line of the lab’s language'],
  ['u', 'undo'],
  ['f', 'lecture hall'],
  ['d', 'dark or light'],
]

/** @param {() => void} close */
export const keys = close => [
  h('h2', null, 'Keys'),
  h(
    'dl',
    null,
    KEYS.flatMap(([key, does]) => [h('dt', { key }, key), h('dd', { key: does }, does)]),
  ),
  h('button', { onClick: close }, 'Close'),
]
