/** The parts of the page around the board: the bar and the controls. */
import { LivePlayer } from '../playback/player.js'
import { timeOfDay } from '../shared/words.js'
import { h } from '../vendor/preact.js'
/** @import { Play } from '../playback/play.js' */
/** @import { Player } from '../playback/player.js' */
/** @import { Scenario } from '../playback/source.js' */
/** @import { Visit } from '../live/visit.js' */

/**
 * What the bar shows. `note` says for a moment what was just done. `visit` is the live cluster that is
 * shown, and `hasLive` says whether there is one. A trace from a file `takesLines` no more.
 * `showsStreams` says that the console has the place of the board.
 * @typedef {{
 *   scenarios: Scenario[], chosen: string, title: string, seed: number, note: string, theme: 'light' | 'dark',
 *   hasLive: boolean, visit: Visit | null, takesLines: boolean, isBlank: boolean, showsStreams: boolean,
 * }} BarState
 */

/**
 * @typedef {{
 *   menu(): void, explain(): void, copyScript(): void, copyLink(): void, toggleHall(): void,
 *   toggleTheme(): void, toggleView(): void,
 * }} BarActions
 */

/** The names of the clusters that are no scenarios: a simulated and a live one. */
export const OWN = 'own'
export const LIVE = 'live'

/** The name of a trace from a file. */
export const RECORDED = 'recorded'

/** Three nodes, of which one leads. */
const logo = () =>
  h(
    'svg',
    { width: 24, height: 24, 'aria-hidden': true },
    h('path', { d: 'M12 5 5 18h14z' }),
    h('circle', { cx: 12, cy: 5.5, r: 4, class: 'leads' }),
    h('circle', { cx: 5, cy: 18, r: 3.5 }),
    h('circle', { cx: 19, cy: 18, r: 3.5 }),
  )

/**
 * @param {BarState} state
 * @param {BarActions} actions
 */
export function bar(
  { title, seed, note, theme, visit, takesLines, isBlank, hasLive, showsStreams },
  actions,
) {
  const origin = visit
    ? liveOrigin(visit)
    : isBlank
      ? ''
      : takesLines
        ? `simulator, seed ${seed}`
        : 'recorded'
  const health = visit?.verdict
  return [
    h('div', { class: 'name' }, logo(), h('span', null, 'Tercet')),
    hasLive && visit?.hasBoard !== false && views(showsStreams, actions.toggleView),
    h('button', { class: 'shown', 'aria-haspopup': 'dialog', onClick: actions.menu }, title || 'Scenarios'),
    health &&
      h(
        'button',
        { class: health === 'healthy' ? 'verdict' : 'verdict bad', onClick: actions.explain },
        health,
      ),
    visit?.isInsecure &&
      h('strong', { title: 'Anyone who reaches this node can read and change the log' }, 'insecure'),
    h('span', { class: note ? 'origin note' : 'origin', role: 'status' }, note || origin),
    copyButtons({ takesLines, visit }, actions),
    visit?.hasBoard !== false &&
      h('button', { class: 'tool hall', onClick: actions.toggleHall }, 'Lecture hall'),
    h('button', { class: 'tool', onClick: actions.toggleTheme }, theme === 'dark' ? 'Light' : 'Dark'),
  ]
}

/**
 * @param {Pick<BarState, 'takesLines' | 'visit'>} state
 * @param {BarActions} actions
 */
const copyButtons = ({ takesLines, visit }, actions) => [
  takesLines && h('button', { class: 'tool copy', onClick: actions.copyScript }, 'Copy script'),
  takesLines && !visit && h('button', { class: 'tool copy', onClick: actions.copyLink }, 'Copy link'),
]

/**
 * @param {boolean} showsStreams
 * @param {() => void} toggle
 */
const views = (showsStreams, toggle) =>
  h(
    'nav',
    { class: 'views', 'aria-label': 'Views' },
    ['Consensus', 'Console'].map(name => {
      const isShown = showsStreams === (name === 'Console')
      return h('button', { 'aria-current': isShown, onClick: () => isShown || toggle() }, name)
    }),
  )

/** @param {Visit} visit */
const liveOrigin = ({ host, barrier }) =>
  barrier ? '' : host === location.host ? 'live' : `live, from ${host}`

/**
 * Says whose nodes these are, if they are not Tercet's, and whether they have kept the rules.
 * @param {{program: string, player: Player, takesLines: boolean, isRunning: boolean}} state
 * @param {() => void} runAgain
 */
export function banner({ program, player, takesLines, isRunning }, runAgain) {
  if (!program) return null
  const { play, way, isOver } = player
  const isClean = play.broken.length === 0 && play.steps.every(step => step.item.ok)
  // A run that goes on by hand has no end.
  const result = isOver
    ? '✓ The run has ended with no rule broken.'
    : way.isOwn && '✓ No rule is broken so far.'
  return [
    h(
      'p',
      null,
      takesLines ? 'Each node runs your program: ' : 'The nodes ran this command: ',
      h('code', null, program),
    ),
    h('b', { role: 'status' }, isRunning ? 'Running the script …' : isClean && result),
    takesLines && h('button', { disabled: isRunning, onClick: runAgain }, 'Run again'),
  ]
}

const PLAY = 'M1 0l13 8L1 16z'
const PAUSE = 'M1 0h4v16H1zM9 0h4v16H9z'

/**
 * @param {Pick<BarState, 'takesLines' | 'visit'> & {player: Player}} state
 * @param {BarActions & {undo: (() => void) | null, help(): void, legend(): void, toggleDetails(): void}} actions
 * @param {boolean | null} details whether the reader has switched them on; null where none are held back
 */
export function controls(state, actions, details) {
  const { player } = state
  const { undo, help, legend, toggleDetails } = actions
  const isPlaying = player.isPlaying && !player.answered()
  return [
    h(
      'button',
      { class: 'play', 'aria-label': isPlaying ? 'Pause' : 'Play', onClick: () => player.toggle() },
      h('svg', { width: 14, height: 16, 'aria-hidden': true }, h('path', { d: isPlaying ? PAUSE : PLAY })),
    ),
    h('button', { 'aria-label': 'back one event', onClick: () => player.step(-1) }, '← back'),
    h('button', { 'aria-label': 'next event', onClick: () => player.step(1) }, 'next →'),
    h('span', { class: 'clock' }, clock(player.play, player.moment)),
    player instanceof LivePlayer
      ? liveControls(player)
      : h('button', { class: 'optional', onClick: () => player.changeSpeed() }, `speed ${player.speed}×`),
    undo && h('button', { onClick: undo }, 'undo'),
    details !== null &&
      h(
        'button',
        {
          class: 'details',
          title: 'Show the script and all numbers',
          'aria-pressed': details,
          onClick: toggleDetails,
        },
        'details',
      ),
    h('button', { class: 'legend', onClick: legend }, 'legend'),
    h('button', { class: 'help', onClick: help }, 'help'),
    // The bar of a phone has no room for these.
    copyButtons(state, actions),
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
