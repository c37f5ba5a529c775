/** What keys do, and the words of the input line that are for the page and not for the cluster. */
import { shownIds } from '../shared/cluster.js'
import { EMPTY_HAND } from '../board/hands.js'
import { clusterAt } from '../playback/play.js'
import { LivePlayer } from '../playback/player.js'
import { gestures, messageGestures, word as quotedWord } from '../playback/script.js'
import { nextFlight } from '../playback/stops.js'
/** @import { Actions, PageState } from './screen.js' */

/**
 * Returns what a key does now, if anything.
 * @param {string} key
 * @param {PageState} state
 * @param {Actions} actions
 * @returns {(() => unknown) | undefined}
 */
export function keyAction(key, state, actions) {
  const { player, hand } = state
  if (key === 'v' && state.hasLive) return actions.toggleView
  if (state.showsStreams) return key === 'd' ? actions.toggleTheme : undefined
  const gesture =
    hand.flight &&
    state.isLab &&
    messageGestures(player.play, hand.flight, player.moment).find(one => one.key === key)
  if (gesture) return () => actions.run(gesture.lines, gesture)
  const options = player.question()?.item.options
  const chosen = options && choiceOf(key, options)
  if (chosen) return () => player.answer(chosen)
  /** @type {Record<string, () => unknown>} */
  const keys = {
    ' ': () => player.toggle(),
    ArrowLeft: () => player.step(-1),
    ArrowRight: () => player.step(1),
    Escape: () => (state.problem ? actions.dismiss() : actions.hold(EMPTY_HAND)),
    n: () => player instanceof LivePlayer && player.goToNow(),
    h: () => state.isLab && actions.run(['heal']),
    s: () => state.takesLines && actions.write(hand.node),
    m() {
      const flight = nextFlight(player, hand.flight)
      if (flight) actions.inspect(flight)
    },
    u: actions.undo,
    f: actions.toggleHall,
    d: actions.toggleTheme,
    '/': actions.type,
    '?': actions.help,
  }
  // At a question, a number is meant as an answer.
  return keys[key] ?? (state.isLab && !options ? nodeKey(key, state, actions) : undefined)
}

/**
 * Returns the choice that a key stands for: the number or node itself, or the only word that begins so.
 * @param {string} key
 * @param {string[]} options
 */
export function choiceOf(key, options) {
  const begun = options.filter(option => option.startsWith(key))
  const exact = options.find(option => option === key || option === `n${key}`)
  return exact ?? (begun.length === 1 ? begun[0] : undefined)
}

/**
 * Returns what a key does to nodes: a number chooses one, a letter does something to it.
 * @param {string} key
 * @param {PageState} state
 * @param {Actions} actions
 */
function nodeKey(key, { player, hand, program }, actions) {
  const cluster = clusterAt(player.play, player.moment)
  const node = Number(key)
  if (shownIds(cluster).includes(node)) return () => actions.hold({ node, isWriting: false })
  const gesture =
    hand.node !== null &&
    shownIds(cluster).includes(hand.node) &&
    gestures(cluster, hand.node, program === '').find(one => one.key === key)
  return gesture ? () => actions.run(gesture.lines) : undefined
}

/** Words of the prompt in a terminal that have no meaning here. */
const OF_THE_PROMPT = /^(watch|record|save|profile|export|fork|switch|branches|quit|exit)$/

/**
 * Returns the item of the lab sheet that a line names, with its answers: `D n2` for `tercet do "d n2"`.
 * @param {string} line
 */
function sheetItem(line) {
  const bare = line.replace(/^(tercet +)?do +/, '').replace(/^(["'])(.*)\1$/, '$2')
  return /^[a-f]( |$)/i.test(bare) ? bare[0].toUpperCase() + bare.slice(1) : undefined
}

/**
 * Returns what a line does if it begins with a word of the prompt, which the lab's language lacks.
 * @param {string} line
 * @param {PageState} state
 * @param {Actions} actions
 * @returns {(() => unknown) | undefined}
 */
export function wordAction(line, { player, scenarios, visit, isLab }, actions) {
  const [word, name] = line.split(/\s+/)
  if (word === 'help' || word === '?') return actions.help
  if (word === 'legend') return actions.legend
  if (/^(explain|why|status|logs|members)$/.test(word)) return actions.explain
  if (word === 'undo') return actions.undo
  if (word === 'back') return () => player.step(-1)
  const opens = word === 'play' || word === 'open'
  if (opens && scenarios.some(scenario => scenario.name === name)) return () => actions.open(name)
  if (word === 'menu' || opens) return actions.menu
  const item = sheetItem(line)
  if (item) {
    const lesson = scenarios.find(({ title }) => title.startsWith(`${item[0]}. `))
    if (lesson && !visit) return () => actions.open(lesson.name)
    if (visit && isLab) return () => actions.run([item])
    const simulated = lesson ? ` Here, “open ${lesson.name}” plays it in the simulator.` : ''
    const advice = `To run item ${item[0]} on these nodes, enter “tercet do ${quotedWord(item)}” in a terminal.`
    return () => actions.fail(advice + simulated)
  }
  if (!OF_THE_PROMPT.test(word)) return undefined
  return () => actions.fail(`“${word}” works only at the prompt in a terminal. “help” lists what works here.`)
}
