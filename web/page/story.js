/** The story: the lines of the script, and what each of them caused. */
import { answerWords } from '../playback/client.js'
import { hiddenDetails } from '../course/details.js'
import { failure, scriptError } from '../shared/errors.js'
import { stepAt } from '../playback/play.js'
import { inGroups } from '../playback/sentence.js'
import { deedOf } from '../playback/wording.js'
import { choice, command, isBookkeeping, stepText, timeOfDay } from '../shared/words.js'
import { h } from '../vendor/preact.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Effect, Play, Step } from '../playback/play.js' */
/** @import { Size } from '../board/layout.js' */
/** @import { Player, Way } from '../playback/player.js' */
/** @import { Scenario } from '../playback/source.js' */
/** @import { Visit } from '../live/visit.js' */
/** @import { AwayItem, EventItem, GapItem, ScriptError } from '../shared/trace.js' */

/**
 * `line` is what is typed below the story, `errors` what is wrong with it. The story of live nodes has only
 * the lines that contain `filter`.
 * @typedef {{
 *   player: Player, scenarios: Scenario[], chosen: string, title: string, cite: string, line: string, errors: ScriptError[],
 *   isLab: boolean, takesLines: boolean, visit: Visit | null, filter: string, program?: string, showsDetails?: boolean,
 * }} StoryState
 */

/**
 * `edit` keeps what is typed, `enter` runs it.
 * @typedef {{
 *   open(scenario: string): void, seek(moment: number): void, choose(way: number): void, edit(line: string): void,
 *   enter(): void, filter(text: string): void,
 * }} StoryActions
 */

/**
 * Steps that are told together: expectations fold into one line. `first` is the number of the first.
 * @typedef {{first: number, steps: Step[], kind: 'line' | 'checks'}} Passage
 */

/**
 * Returns the passages of a play. Lines that only give something a name are left out.
 * @param {Play} play
 * @returns {Passage[]}
 */
export function passages(play) {
  /** @type {Passage[]} */
  const all = []
  play.steps.forEach((step, first) => {
    const word = command(step.item)
    if (word === 'mark' || word === 'let') return
    const kind = isBookkeeping(word) ? 'checks' : 'line'
    const last = all.at(-1)
    if (kind === 'checks' && last?.kind === 'checks') last.steps.push(step)
    else all.push({ first, steps: [step], kind })
  })
  return all
}

/**
 * Folds effects that repeat into the place of the last. `times` counts identical lines.
 * @param {Effect[]} effects
 * @returns {{effect: Effect, times: number}[]}
 */
export function folded(effects) {
  /** @type {Map<string, Effect[]>} */
  const told = new Map()
  effects.forEach((effect, i) => {
    const { item } = effect
    const key = (item.kind === 'event' && seriesOf(item)) || String(i)
    // A commit that led to an answer stays before it.
    if (item.kind === 'answer')
      for (const [name, commits] of told)
        if (name.startsWith('commit ') && told.delete(name)) told.set(`${i} ${name}`, commits)
    const series = told.get(key) ?? []
    told.delete(key)
    series.push(effect)
    // A step back goes on from where the one before it has ended.
    const isStep = item.kind === 'event' && item.event === 'nextindex'
    const next = isStep ? seriesOf({ ...item, fields: { ...item.fields, from: item.fields.to } }) : key
    const older = told.get(next)
    if (older) told.set(String(i), older)
    told.delete(next)
    told.set(next, series)
  })
  return [...told.values()].sort((a, b) => a[a.length - 1].moment - b[b.length - 1].moment).map(summary)
}

/**
 * Returns what events have in common that are told in one line, or nothing if this one stands alone.
 * @param {EventItem} item
 */
function seriesOf({ event, node, term, fields, text }) {
  if (event === 'commit') return `${event} ${node}`
  if (event === 'nextindex') return `${event} ${node} ${term} ${fields.peer} ${fields.from}`
  if (event === 'append_rejected') return `${event} ${node} ${text.split(':')[0]}`
  return /^(election_timeout|pre_vote_denied|rejoin_asked)$/.test(event) ? `${event} ${node} ${text}` : ''
}

/**
 * Returns one line that is true of a whole series.
 * @param {Effect[]} series
 */
function summary(series) {
  const times = series.length
  const effect = series[times - 1]
  const { item } = effect
  const events = series.map(one => /** @type {EventItem} */ (one.item))
  if (item.kind !== 'event' || item.event === 'commit') return { effect, times: 1 }
  if (events.every(({ text }) => text === item.text)) return { effect, times }
  const text =
    item.event === 'nextindex'
      ? `${item.text.replace(/(?<=from \D*)\d+/, String(events[0].fields.from))}, in ${times} steps`
      : item.text.replace(/:|$/, ` ${times} times, most recently$&`)
  return { effect: { ...effect, item: { ...item, text } }, times: 1 }
}

/**
 * Returns the effects of a step without the last lines of standard error that its failure quotes.
 * @param {Step} step
 */
export function unquoted({ item: { found }, effects }) {
  const quoted = found?.match(/(?<=^stderr).*/gm)?.map(text => text.trim())
  if (!quoted) return effects
  const isPrinted = (/** @type {Effect} */ { item }) => item.kind === 'event' && item.event === 'stderr'
  const printed = effects.filter(isPrinted)
  const twice = printed.slice(-quoted.length)
  return effects.filter(
    effect => !(twice.includes(effect) && 'text' in effect.item && quoted.includes(effect.item.text.trim())),
  )
}

/**
 * Returns the scenario to go on with: the next one, or the first for those who watch live nodes.
 * @param {Pick<StoryState, 'scenarios' | 'chosen' | 'visit'>} state
 * @returns {Scenario | undefined}
 */
export function followingOf({ scenarios, chosen, visit }) {
  const place = scenarios.findIndex(({ name }) => name === chosen)
  return place >= 0 || visit ? scenarios[place + 1] : undefined
}

/**
 * Calls scenarios by their titles, as the menu does. A name without a hyphen may be a plain word, so it needs "open".
 * @param {string} text
 * @param {Scenario[]} scenarios
 * @param {(title: string, name: string) => ComponentChildren} [mark]
 */
export const withTitles = (text, scenarios, mark = title => title) =>
  text.split(/(\w+(?:-\w+)+|(?<=\b[Oo]pen )\w+)/).map((part, i) => {
    const named = i % 2 === 1 && scenarios.find(({ name }) => name === part)
    return named ? mark(`“${named.title || part}”`, part) : part
  })

/**
 * @param {StoryState} state
 * @param {StoryActions} actions
 * @param {Size} size
 */
export function story(state, actions, size) {
  const { player, title, cite, visit } = state
  const following = followingOf(state)
  const other = player.unplayed()
  const hasScript = !hiddenDetails(state).includes('script')
  /** @type {(kind: string, name: string, onClick: () => void) => ComponentChildren} */
  const offer = (kind, name, onClick) =>
    h(
      'button',
      { class: `step following${player.isOver ? '' : ' next'}`, onClick },
      h('span', { class: 'checks' }, kind),
      h('b', null, name),
    )
  const link =
    other >= 0
      ? offer('Next branch', player.ways[other].name, () => actions.choose(other))
      : following &&
        offer(visit ? 'New to Raft?' : 'Next scenario', following.title || following.name, () =>
          actions.open(following.name),
        )
  return [
    h(
      'div',
      { class: 'steps', key: 'steps' },
      h('h2', null, title),
      cite && h('p', { class: 'cite' }, cite),
      !hasScript && h('p', { class: 'cite' }, 'Click any message on the board to read it.'),
      visit && link,
      ways(player, actions),
      visit && filterField(state.filter, actions),
      steps(state, size, actions.seek, visit ? state.filter.trim().toLowerCase() : '', hasScript),
      !visit && !player.pending() && (hasScript || player.isOver || player.way.isOwn) && link,
    ),
    state.takesLines && inputLine(state, actions, hasScript),
  ]
}

/**
 * @param {string} value
 * @param {StoryActions} actions
 */
const filterField = (value, actions) =>
  h('input', {
    key: 'filter',
    class: 'filter',
    type: 'search',
    value,
    placeholder: 'Filter: n2, vote …',
    'aria-label': 'Filter the story',
    onInput: (/** @type {Event & {currentTarget: HTMLInputElement}} */ event) =>
      actions.filter(event.currentTarget.value),
  })

/**
 * Returns a step with only the effects whose lines contain a text, or all if its own line does.
 * @param {Step} step
 * @param {string} filter in lower case
 * @returns {Step | null} null if nothing is left
 */
export function filtered(step, filter) {
  if (step.item.text.toLowerCase().includes(filter)) return step
  const effects = step.effects.filter(({ item }) => wordsOf(item).toLowerCase().includes(filter))
  return effects.length > 0 ? { ...step, effects } : null
}

/** @param {Effect['item']} item */
function wordsOf(item) {
  if (item.kind === 'told') return item.text
  if (item.kind === 'answer') return `${item.value ?? 'read'}: ${item.state} ${item.text}`
  return `n${item.node} ${item.kind === 'event' ? item.text : report(item)}`
}

/**
 * Draws the branches, unless their names would answer a question that comes before the fork.
 * @param {Player} player
 * @param {StoryActions} actions
 */
function ways(player, actions) {
  const pending = player.pending()?.item.question
  const asks = (/** @type {Way} */ way) => way.play.questions.some(({ item }) => item.question === pending)
  if (player.ways.length < 2 || player.ways.every(asks)) return null
  return h(
    'div',
    { class: 'ways' },
    player.ways.map((way, i) =>
      h(
        'button',
        { key: i, 'aria-pressed': i === player.current, onClick: () => actions.choose(i) },
        way.name || 'as written',
      ),
    ),
  )
}

/**
 * @param {StoryState} state
 * @param {StoryActions} actions
 * @param {boolean} hasScript
 */
const inputLine = ({ line, errors, isLab }, actions, hasScript) =>
  h(
    'form',
    {
      class: 'line',
      key: 'line',
      onSubmit: (/** @type {Event} */ event) => {
        event.preventDefault()
        actions.enter()
      },
    },
    errors.map((error, i) => scriptError(error, i, { correct: correction(error, actions) })),
    h(
      'label',
      null,
      '›',
      h('input', {
        value: line,
        placeholder: !hasScript
          ? 'Type a command, or help'
          : isLab
            ? 'submit e, crash n1, help'
            : 'submit e, read, help',
        spellcheck: false,
        autocomplete: 'off',
        autocapitalize: 'off',
        'aria-label': 'A line of the lab’s language',
        onInput: (/** @type {Event & {currentTarget: HTMLInputElement}} */ event) =>
          actions.edit(event.currentTarget.value),
      }),
    ),
  )

/**
 * Returns what writes the suggestion of an error into the line.
 * @param {ScriptError} error
 * @param {StoryActions} actions
 */
function correction({ text, column, found, suggestion }, actions) {
  if (suggestion === undefined) return undefined
  const before = text.slice(0, column - 1)
  return () => actions.edit((before + suggestion + text.slice(column - 1 + found.length)).trim())
}

/** How many passages are drawn before and after the running one, and how many of a step's last effects. */
const PASSAGES = 150
const EFFECTS = { desk: 100, hall: 100, phone: 20 }

/** How many effects are folded: a busy leader commits ten times a second. */
const FOLDED = 1000

/**
 * Draws the lines of the script around the player's moment.
 * @param {StoryState} state
 * @param {Size} size
 * @param {(moment: number) => void} seek
 * @param {string} filter in lower case
 * @param {boolean} hasScript without it, the story has only sentences, and only of what has happened
 */
function steps(state, size, seek, filter, hasScript) {
  const { player } = state
  const pending = player.pending()?.item
  const last = pending ? player.play.steps.findIndex(step => step.ask === pending) : Infinity
  // What follows a question would give its answer away.
  const written = passages(player.play).filter(passage => passage.first <= last)
  const current = stepAt(player.play, player.moment)
  const hasWords = (/** @type {Step} */ { say, ask, item, effects }) =>
    say || ask || deedOf(item) || effects[0]?.moment <= player.moment
  const told = hasScript
    ? written
    : written.filter(({ first, steps }) => first <= current && hasWords(steps[0]))
  const running = told.findLastIndex(passage => passage.first <= current)
  const near = told.slice(Math.max(0, running - PASSAGES), running + PASSAGES)
  return near.flatMap(passage => {
    const step = filtered(passage.steps[0], filter)
    if (!step) return []
    const end = passage.first + passage.steps.length - 1
    const place =
      end < current && (hasScript || passage !== told.at(-1))
        ? ''
        : passage.first > current
          ? ' next'
          : ' current'
    const prose = passage.steps[0].say || passage.steps[0].ask ? ' prose' : ''
    const failed = current >= passage.first ? passage.steps.find(step => !step.item.ok)?.item : undefined
    const broken = place === ' current' && player.mistake() ? player.play.steps.at(-1)?.item : failed
    return [
      h(
        'button',
        {
          key: passage.first,
          class: `step${prose}${place}`,
          'aria-current': place === ' current' ? 'step' : undefined,
          onClick: () => seek(passage.steps[0].moment),
        },
        passage.kind === 'line'
          ? line(state, step, current >= passage.first, EFFECTS[size], hasScript)
          : failed
            ? h('code', null, stepText(failed))
            : checks(passage, current),
      ),
      // It stands outside of the button, so that one can select its text.
      ...(broken ? [failure(broken)] : []),
    ]
  })
}

/**
 * @param {Passage} passage
 * @param {number} current
 */
function checks({ first, steps: list }, current) {
  const number = `${list.length} ${list.length === 1 ? 'check' : 'checks'}`
  return h('span', { class: 'checks' }, current >= first ? `✓ ${number} passed` : number)
}

/**
 * @param {StoryState} state
 * @param {Step} step
 * @param {boolean} begun
 * @param {number} most how many effects are drawn
 * @param {boolean} hasScript
 */
function line({ player, scenarios }, step, begun, most, hasScript) {
  const all = unquoted(step)
  const later = all.findIndex(effect => effect.moment > player.moment + 1e-6)
  const end = later < 0 ? all.length : later
  const effects = folded(all.slice(Math.max(0, end - FOLDED), end))
  const before = Math.max(0, end - FOLDED, effects.length - most)
  const deed = hasScript
    ? h('code', null, stepText(step.item))
    : h('span', { class: 'deed' }, deedOf(step.item))
  return [
    step.say ? withTitles(step.say, scenarios) : step.ask ? question(player, step, begun) : deed,
    end > 0 &&
      h(
        'span',
        { class: 'effects' },
        before > 0 && h('span', null, `… ${inGroups(before)} more before`),
        effects.slice(-most).map((entry, i) => told(entry, i, player.play.began)),
      ),
  ]
}

/**
 * @param {Player} player
 * @param {Step} step
 * @param {boolean} begun
 */
function question(player, { ask }, begun) {
  const isAnswered = begun && ask && player.answers.has(ask)
  return [
    h('b', null, ask?.question),
    isAnswered && h('span', { class: 'effects' }, h('b', null, `${choice(ask.answer)}. `), ask.because),
  ]
}

/**
 * @param {{effect: Effect, times: number}} entry
 * @param {number} key
 * @param {number | null} began when a live play began, in microseconds since 1970
 */
function told({ effect: { item }, times }, key, began) {
  const time = began !== null && [h('time', null, timeOfDay(began + item.at)), ' ']
  if (item.kind === 'told' && began === null && item.text === 'trim: ok')
    return h('span', { key }, h('b', null, 'The client'), ' gets ok: the log is trimmed.')
  if (item.kind === 'told') {
    const isAnswer = /: (ok|refused|unknown)\b/.test(item.text)
    return h('span', { key }, time, isAnswer ? h('b', null, item.text) : item.text)
  }
  if (item.kind === 'answer' && began === null)
    return h('span', { key }, h('b', null, 'The client'), ` ${answerWords(item)}.`)
  if (item.kind === 'answer') {
    const detail = item.text.replace(`${item.state}: `, '')
    return h(
      'span',
      { key, class: 'answer' },
      time,
      h('b', null, `${item.value ?? 'read'}: ${item.state}`),
      detail !== 'ok' && ` ${detail}`,
    )
  }
  return h(
    'span',
    { key },
    time,
    h('b', null, `n${item.node}`),
    ' ',
    report(item),
    times > 1 && ` (${times} times)`,
    !(item.kind === 'event' && item.event === 'stderr') && '.',
  )
}

/** @param {EventItem | AwayItem | GapItem} item */
function report(item) {
  if (item.kind === 'away') return 'does not answer'
  if (item.kind === 'gap') return `had ${inGroups(item.missed)} more events, which this page has missed`
  return item.event === 'stderr' ? h('samp', null, item.text) : item.text
}
