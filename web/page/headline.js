/** What stands above the board: the sentence, or the narrator, a question, its answer, a message, or a failure. */
import { HEADINGS, remedy } from '../shared/barrier.js'
import { failure, scriptError, withCode } from '../shared/errors.js'
import { GLOSSES, fieldsOf, meaning, messageName } from '../board/fields.js'
import { EMPTY_HAND } from '../board/hands.js'
import { findings, waitsForTimers } from '../playback/health.js'
import { clusterAt, isBusy, lacksStates, stepAt } from '../playback/play.js'
import { THAW, messageGestures } from '../playback/script.js'
import { sentence, whoLeads } from '../playback/sentence.js'
import { nextFlight } from '../playback/stops.js'
import { followingOf, withTitles } from './story.js'
import { messageTitle } from '../playback/wording.js'
import { choice, command, isBookkeeping, stepText } from '../shared/words.js'
import { h } from '../vendor/preact.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Hand, HandActions } from '../board/hands.js' */
/** @import { Flight } from '../playback/messages.js' */
/** @import { Mistake } from '../playback/play.js' */
/** @import { Player } from '../playback/player.js' */
/** @import { Scenario } from '../playback/source.js' */
/** @import { StoryState } from './story.js' */
/** @import { AskItem, ScriptError, StepItem } from '../shared/trace.js' */

/** Something that could not be opened. @typedef {{heading: string, errors: ScriptError[], retry?: () => void}} Problem */

/**
 * @typedef {Pick<StoryState, 'player' | 'scenarios' | 'chosen' | 'visit' | 'isLab'> & {
 *   problem: Problem | null, isBlank: boolean, canUndo: boolean, isHall: boolean, hand?: Hand,
 * }} HeadlineState
 */

/** @typedef {HandActions & {open(name: string): void, choose(way: number): void, undo(): void, dismiss(): void}} HeadlineActions */

/** How many errors of a script are shown. */
const ERRORS = 5

/**
 * @param {HeadlineState} state
 * @param {HeadlineActions} actions
 */
export function headline(state, actions) {
  const { player, problem, visit } = state
  const { play, moment } = player
  if (problem) return unopened(problem, state.isBlank ? null : actions.dismiss)
  if (visit?.barrier && (visit.player.isNow || !visit.hasBoard))
    return block('barrier', [h('h1', null, HEADINGS[visit.barrier.kind]), remedy(visit.barrier, visit)], null)
  if (state.hand?.flight) return message(state, state.hand.flight, actions)
  const [asked, answered, failed] = [player.question(), player.answered(), player.failure()]
  if (asked) return question(player, asked.item)
  if (answered) return answer(player, answered.item)
  if (failed) return stopped(state, failed, actions)
  const mistake = player.mistake()
  if (mistake) return beforeMistake(state, mistake, actions)
  const step = play.steps[stepAt(play, moment)]
  if (step?.say)
    return block(
      'narration',
      h('h1', null, linked(step.say, state.scenarios)),
      step === play.steps.at(-1) && onward(state, actions),
    )
  if (lacksStates(play, moment))
    return block(
      'narration',
      h('h1', null, 'This trace has no logs for this moment. The story has its events.'),
      null,
    )
  const cluster = clusterAt(play, moment)
  const [first, second] =
    leadsToQuestion(player) && !cluster.broken ? whoLeads(cluster) : sentence(cluster, isBusy(play, moment))
  if (isStalled(player))
    return block(
      'stalled',
      h('h1', null, first, ' ', h('span', null, 'The election timers are stopped, so no election begins.')),
      button('Start the timers', () => actions.run([THAW]), 'main'),
    )
  const [finding] = findings(cluster)
  return [
    h(
      'h1',
      { class: first.length + second.length > 90 ? 'long' : '' },
      first,
      ' ',
      h('span', null, withCode(second)),
    ),
    finding && finding !== second && h('p', { class: 'finding' }, withCode(finding)),
  ]
}

/**
 * Returns whether the user's last line has left a cluster in which nothing more will happen by itself.
 * @param {Player} player
 */
function isStalled({ way, play, moment }) {
  if (!way?.isOwn || stepAt(play, moment) < play.steps.length - 1) return false
  return [moment, play.end].every(when => waitsForTimers(clusterAt(play, when)))
}

/**
 * Makes links of the names of scenarios.
 * @param {string} text
 * @param {Scenario[]} scenarios
 */
export const linked = (text, scenarios) =>
  withTitles(text, scenarios, (title, name) => h('a', { href: `#scenario=${name}` }, title))

/**
 * Returns whether the last step before a question runs. The sentence would often answer that question.
 * @param {Player} player
 */
function leadsToQuestion(player) {
  const { play, moment } = player
  const pending = player.pending()?.item
  const next = play.steps
    .slice(stepAt(play, moment) + 1)
    .find(step => !step.say && !isBookkeeping(command(step.item)))
  return pending !== undefined && next?.ask === pending
}

/**
 * @param {string} kind
 * @param {ComponentChildren} words
 * @param {ComponentChildren} buttons
 */
const block = (kind, words, buttons) =>
  h(
    'div',
    { key: kind, class: `block ${kind}` },
    h('div', { class: 'words' }, words),
    buttons && h('div', { class: 'choices' }, buttons),
  )

/**
 * @param {string} label
 * @param {() => void} onClick
 */
const button = (label, onClick, look = '') => h('button', { key: label, class: look, onClick }, label)

/**
 * @param {Player} player
 * @param {AskItem} ask
 */
const question = (player, ask) =>
  block(
    'asks',
    h('h1', null, ask.question),
    ask.options.map(option => button(choice(option), () => player.answer(option))),
  )

/**
 * @param {Player} player
 * @param {AskItem} ask
 */
function answer(player, ask) {
  const verdict = player.answers.get(ask) === ask.answer ? 'Right:' : 'Not quite. The answer is'
  return block(
    'answered',
    [
      h('p', null, ask.question),
      h('h1', null, `${verdict} ${choice(ask.answer)}. `, h('span', null, ask.because)),
    ],
    button('Go on', () => player.toggle(), 'main'),
  )
}

/**
 * Shows the chosen message here, where it covers nothing.
 * @param {HeadlineState} state
 * @param {Flight} flight
 * @param {HeadlineActions} actions
 */
function message({ player, isLab }, flight, actions) {
  const { play, moment } = player
  const [first, second] = meaning(flight, moment)
  const next = nextFlight(player, flight)
  const field = (/** @type {string[]} */ [name, value]) =>
    h(
      'div',
      { key: name },
      h('dt', null, name),
      h('dd', null, value, GLOSSES[name] && h('small', null, ` ${GLOSSES[name]}`)),
    )
  return block(
    'message',
    [
      h('p', null, messageName(flight, moment)),
      h('h1', null, first, ' ', h('span', null, second)),
      h('dl', null, fieldsOf(play, flight).map(field)),
    ],
    [
      (isLab ? messageGestures(play, flight, moment) : []).map(fault =>
        button(fault.name, () => actions.run(fault.lines, fault)),
      ),
      next && next !== flight && button('Next message', () => actions.inspect(next), 'plain'),
      button('Close', () => actions.hold(EMPTY_HAND), 'plain'),
    ],
  )
}

/**
 * Offers what comes after a conclusion: the next branch, or the next scenario.
 * @param {HeadlineState} state
 * @param {HeadlineActions} actions
 */
function onward(state, actions) {
  const { ways } = state.player
  const other = state.player.unplayed()
  if (other >= 0) return button(`Next branch: ${ways[other].name}`, () => actions.choose(other), 'main')
  const following = followingOf(state)
  return following && button('Next scenario', () => actions.open(following.name), 'main')
}

/**
 * @param {HeadlineState} state
 * @param {StepItem} step
 * @param {HeadlineActions} actions
 */
function stopped({ player, canUndo, isHall }, step, actions) {
  const hasPast = player.play.mistake || player.play.moments.some(moment => moment > 0)
  const [first] = (step.found ?? '').split('\n')
  return block(
    'stopped',
    [
      h('p', null, 'The run stops at: ', h('code', null, stepText(step))),
      // The lecture hall has no story, which has the other lines.
      isHall ? failure(step) : h('h1', null, '✕ ', withCode(first)),
    ],
    [hasPast && button('Step back', () => player.step(-1)), canUndo && button('Undo', actions.undo)],
  )
}

/** The inputs of a program that are no messages. @type {Record<string, string>} */
const INPUTS = {
  start: 'its start',
  election_timeout: 'an election timeout',
  heartbeat: 'a heartbeat timeout',
  submit: 'a value from the client',
}

/**
 * @param {HeadlineState} state
 * @param {Mistake} mistake
 * @param {HeadlineActions} actions
 */
function beforeMistake({ player, isHall }, { item, flight }, actions) {
  const step = player.play.steps[player.play.steps.length - 1].item
  const input = flight ? `the ${messageTitle(flight.message)}` : (INPUTS[item.input] ?? 'an input')
  const [first] = (step.found ?? '').split('\n')
  return block(
    'stopped',
    [
      h('p', null, `This is the state before ${input}. The answer of n${item.node} leads to a broken rule:`),
      isHall ? failure(step) : h('h1', null, withCode(first)),
    ],
    flight && button('Show the message', () => actions.inspect(flight)),
  )
}

/**
 * @param {Problem} problem
 * @param {(() => void) | null} dismiss
 */
const unopened = ({ heading, errors, retry }, dismiss) =>
  block(
    'problem',
    [
      h('h1', null, heading),
      errors.slice(0, ERRORS).map((error, i) => scriptError(error, i, { hasLine: true })),
      errors.length > ERRORS && h('p', null, `… and ${errors.length - ERRORS} more.`),
    ],
    (retry || dismiss) && [retry && button('Run again', retry), dismiss && button('Close', dismiss)],
  )
