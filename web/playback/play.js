/**
 * A run on the stage: everything in it has a moment, in seconds, at which it is shown.
 *
 * Short times are stretched and long pauses are shortened; after an event that decides something,
 * the stage rests. All that the page draws is a function of a play and a moment.
 */
import { HEADINGS } from '../shared/barrier.js'
import { callsOf, requestsOf } from './client.js'
import { lastUpTo } from './clock.js'
import { isKnown, leaders, newCluster, reduce } from '../shared/cluster.js'
import { Air, flightOf } from './messages.js'
import { Pace, isLeadersCommit, restAfter } from './pace.js'
import { reasonOf } from './reasons.js'
import { addSpans } from './spans.js'
import { messageTitle, wording } from './wording.js'
/** @import { Request } from './client.js' */
/** @import { Clock } from './clock.js' */
/** @import { Cluster } from '../shared/cluster.js' */
/** @import { Flight } from './messages.js' */
/** @import { Span } from './spans.js' */
/** @import { AnswerItem, AskItem, AwayItem, Branch, EventItem, FaultItem, GapItem, Item, StateItem, StepItem, ToldItem } from '../shared/trace.js' */

/** Something that a line of the script caused. @typedef {{moment: number, item: EventItem | AnswerItem | ToldItem | AwayItem | GapItem}} Effect */

/** @typedef {{moment: number, item: StepItem, ask?: AskItem, say?: string, effects: Effect[]}} Step */
/** @typedef {{moment: number, item: AskItem}} Question */
/** @typedef {{moment: number, before: Cluster['cut'], after: Cluster['cut']}} Cut */
/** What a node says about itself. @typedef {{moment: number, long: string, short: string}} Remark */

/** The moment before a program gets the input that it answers wrongly. @typedef {{moment: number, item: FaultItem, flight?: Flight}} Mistake */

/** How long a sync took, in microseconds. @typedef {{moment: number, sync: number}} Sync */

/**
 * `time` is when the run ends, and `end` when the play does. `began` is when a live play began, in
 * microseconds since 1970.
 * `states[i]` is the cluster from `moments[i]` on. In a run of the simulator, item i is shown then.
 * `broken` has the moments at which an invariant was broken, `gaps` those at which a node's items are missing.
 * `remarks`, `syncs`, `gaps` and `spans` are by node, `flights` by the second in which they are seen.
 * @typedef {{
 *   name: string, nodes: number, time: number, began: number | null, items: Item[], moments: number[],
 *   states: Cluster[], end: number, clock: Clock, steps: Step[], questions: Question[], cuts: Cut[],
 *   broken: number[], remarks: Remark[][], syncs: Sync[][], gaps: number[][], spans: Span[][],
 *   flights: Flight[][], requests: Request[], mistake?: Mistake,
 * }} Play
 */

/** In the time of the cluster. */
const SECOND = 1e6

/**
 * Puts a branch of a run on the stage. With `everySecond`, idle seconds are not left out.
 * @param {Branch} branch
 * @returns {Play}
 */
export function stage(branch, { everySecond = false } = {}) {
  const { items } = branch
  const pace = new Pace()
  /** @type {Cluster[]} */
  const states = []
  /** @type {(number | null)[]} */
  const shown = []
  let cluster = newCluster(branch.nodes)
  for (const item of items) {
    const before = cluster
    cluster = reduce(cluster, item)
    states.push(cluster)
    if (item.kind === 'step') pace.beginStep(item)
    else if (changesPicture(item, before, cluster) || (everySecond && pace.idleTime(item.at) >= SECOND))
      pace.advance(item.at)
    else {
      shown.push(null)
      continue
    }
    shown.push(pace.moment)
    pace.rest(restAfter(item, cluster))
  }
  pace.end(branch.time)
  const air = new Air()
  const play = newPlay(branch.nodes, pace.clock, air)
  const moments = withGapsFilled(shown, items, pace)
  /** @type {Flight[]} */
  const flights = []
  const blamed = items.find(item => item.kind === 'fault')?.message
  items.forEach((item, i) => {
    put(play, item, moments[i], states[i])
    if (item.kind !== 'message') return
    const isBlamed = flights.length === blamed
    const flight = { ...flightOf(item, states[i], pace), step: play.steps.length - 1, isBlamed }
    air.add(flight)
    flights.push(flight)
  })
  if (play.mistake) play.mistake.flight = flights.find(flight => flight.isBlamed)
  for (const flight of flights) if (flight.message.why === 'dropped') tellLoss(play, flight)
  play.requests = requestsOf({ items, moments, states })
  const nextAfter = (/** @type {number} */ moment) => moments[lastUpTo(moments, moment) + 1] ?? pace.moment
  for (const request of play.requests)
    for (const call of callsOf(request, moment => clusterAt(play, moment), nextAfter)) air.add(call)
  return Object.assign(play, { name: branch.name, items, time: branch.time, end: pace.moment })
}

/**
 * Tells of a message that a line has dropped. No node reports that.
 * @param {Play} play
 * @param {Flight} flight
 */
function tellLoss(play, { message, ends: moment }) {
  const { effects } = play.steps[stepAt(play, moment)]
  const text = `The ${messageTitle(message)} is lost.`
  const after = effects.findLastIndex(effect => effect.moment <= moment)
  effects.splice(after + 1, 0, { moment, item: { kind: 'told', at: message.lost ?? message.at, text } })
}

/**
 * Returns a play in which nothing happens yet.
 * @param {number} nodes
 * @param {Clock} clock
 * @param {Air} air
 * @returns {Play}
 */
export function newPlay(nodes, clock, air) {
  const byNode = () => Array.from({ length: nodes }, () => [])
  return {
    name: '',
    nodes,
    time: 0,
    began: null,
    items: [],
    moments: [],
    states: [],
    end: 0,
    clock,
    steps: [],
    questions: [],
    cuts: [],
    broken: [],
    remarks: byNode(),
    syncs: byNode(),
    gaps: byNode(),
    spans: byNode(),
    flights: air.seconds,
    requests: [],
  }
}

/**
 * Returns whether an item is worth time on the stage.
 * @param {Item} item
 * @param {Cluster} before
 * @param {Cluster} after
 */
function changesPicture(item, before, after) {
  if (item.kind === 'message' || (item.kind === 'event' && item.event === 'stderr')) return false
  if (item.kind === 'event') return item.event !== 'append_accepted' || Number(item.fields.entries) > 0
  if (item.kind !== 'state') return true
  const old = before.members[item.node - 1]
  const now = after.members[item.node - 1]
  return (
    old.up !== now.up ||
    old.paused !== now.paused ||
    old.role !== now.role ||
    old.term !== now.term ||
    old.voted !== now.voted ||
    old.commit !== now.commit ||
    old.durable !== now.durable ||
    old.log !== now.log
  )
}

/**
 * Returns the moments of all items: what changes nothing takes its place between what does.
 * @param {(number | null)[]} shown
 * @param {Item[]} items
 * @param {Pace} pace
 */
function withGapsFilled(shown, items, pace) {
  const moments = shown.map(moment => moment ?? 0)
  let next = pace.moment
  for (let i = items.length - 1; i >= 0; i--) {
    const moment = shown[i] ?? Math.min(next, pace.clock.whenLeaving(items[i].at))
    moments[i] = next = moment
  }
  let last = 0
  return moments.map(moment => (last = Math.max(last, moment)))
}

/**
 * Shows an item at a moment, which is not before that of the item before it.
 * @param {Play} play
 * @param {Item} item
 * @param {number} moment
 * @param {Cluster} cluster the cluster after the item
 */
export function put(play, item, moment, cluster) {
  const before = play.states.at(-1)
  // Live, an effect is shown behind its cause, and maybe behind the next line.
  const step = play.steps.findLast(({ item: { at } }) => at <= item.at)
  play.moments.push(moment)
  play.states.push(cluster)
  if (cluster !== before) addSpans(play.spans, cluster, moment)
  switch (item.kind) {
    case 'step':
      play.steps.push({ moment, item, effects: [] })
      break
    case 'say':
      if (step) step.say = item.text
      break
    case 'ask':
      if (step) step.ask = item
      play.questions.push({ moment, item })
      break
    case 'link':
      play.cuts.push({ moment, before: before?.cut ?? [], after: cluster.cut })
      break
    case 'broken':
      play.broken.push(moment)
      break
    case 'fault':
      play.mistake = { moment, item }
      break
    case 'state':
      if (item.sync !== undefined) play.syncs[item.node - 1].push({ moment, sync: item.sync })
      if (step && before?.members[item.node - 1].away) tellReturn(step.effects, moment, item)
      break
    case 'silence': {
      const text = item.barrier ? HEADINGS[item.barrier.kind] : 'No node answers.'
      if (step) tell(step.effects, moment, { kind: 'told', at: item.at, text })
      break
    }
    case 'gap':
      play.gaps[item.node - 1].push(moment)
      if (step) tell(step.effects, moment, item)
      break
    case 'away':
      if (step && !before?.members[item.node - 1].away) tell(step.effects, moment, item)
      break
    case 'answer':
    case 'told':
      if (step) tell(step.effects, moment, item)
      break
    case 'event': {
      if (step && isTold(item, cluster)) tell(step.effects, moment, { ...item, text: wording(item, cluster) })
      const reason = !lacksStates(play, moment) && reasonOf(item, cluster)
      if (reason) play.remarks[item.node - 1]?.push({ moment, ...reason })
    }
  }
}

/**
 * Adds to what a step caused. What a live node reports late stands before what happened after it.
 * @param {Effect[]} effects
 * @param {number} moment
 * @param {Effect['item']} item
 */
function tell(effects, moment, item) {
  const place = effects.findLastIndex(effect => effect.item.at <= item.at) + 1
  effects.splice(place, 0, { moment: effects[place]?.moment ?? moment, item })
}

/**
 * Tells that a live node answers again. Its first state shows that, but its first events come earlier.
 * @param {Effect[]} effects
 * @param {number} moment
 * @param {StateItem} state
 */
function tellReturn(effects, moment, { at, node, term }) {
  const own = effects.map(({ item }) => item).filter(item => 'node' in item && item.node === node)
  const first = own
    .slice(own.findLastIndex(item => item.kind === 'away') + 1)
    .find(item => item.at > at - SECOND)
  const since = Math.min(at, first?.at ?? at) - 1
  tell(effects, moment, {
    kind: 'event',
    event: 'back',
    at: since,
    node,
    term,
    fields: {},
    text: 'answers again',
  })
}

const MEMBER_NOTICE = /^(n\d+ (at |joins|gets the log|is a voter|is no member)|the disk of n\d+ is out)/

const ALWAYS_TOLD = new Set(['pre_vote_denied', 'vote_denied', 'append_rejected', 'truncated', 'nextindex'])

/**
 * Returns whether an event has a line in the story. That a follower hears of a commit has none.
 * @param {EventItem} item
 * @param {Cluster} cluster
 */
function isTold(item, cluster) {
  if (item.event === 'commit') return isLeadersCommit(item, cluster)
  // Every node notes a change of the members. The leader's line is enough.
  if (item.event === 'notice' && MEMBER_NOTICE.test(item.text))
    return cluster.members[item.node - 1].role === 'leader'
  return item.told === true || ALWAYS_TOLD.has(item.event)
}

/**
 * Returns the cluster at a moment.
 * @param {Play} play
 * @param {number} moment
 */
export function clusterAt(play, moment) {
  return play.states[lastUpTo(play.moments, moment)]
}

/**
 * Returns whether a run has told nothing of its nodes up to a moment. The trace that a failed scenario
 * leaves has their states only at its end.
 * @param {Play} play
 * @param {number} moment
 */
export const lacksStates = (play, moment) =>
  play.began === null && !clusterAt(play, moment).members.some(isKnown)

/** Above this many entries a second, one cannot read them. They are counted over so many seconds. */
const MOST_READABLE = 5
const COUNTED_OVER = 4

/**
 * Returns whether more is written at a moment than one can read.
 * @param {Play} play
 * @param {number} moment
 */
export function isBusy(play, moment) {
  const before = clusterAt(play, moment - COUNTED_OVER)
  return leaders(clusterAt(play, moment)).some(({ id, log }) => {
    const { length } = before.members[id - 1].log
    return length > 0 && log.length - length > MOST_READABLE * COUNTED_OVER
  })
}

/**
 * Returns the step of the script that runs at a moment, or -1 before the first.
 * @param {Play} play
 * @param {number} moment
 */
export function stepAt(play, moment) {
  return play.steps.findLastIndex(step => step.moment <= moment + 1e-6)
}

/**
 * Returns when the last step with this text shows its first effect.
 * @param {Play} play
 * @param {string} text
 */
export function effectOf(play, text) {
  const step = play.items.findLastIndex(item => item.kind === 'step' && item.text.trim() === text)
  return step < 0 ? undefined : play.moments[step + 1]
}

/** How many seconds one can read what a node says. */
const REMARK = 3.4

/**
 * Returns what a node said a moment ago.
 * @param {Play} play
 * @param {number} node
 * @param {number} moment
 */
export function remarkAt(play, node, moment) {
  const last = play.remarks[node - 1].findLast(remark => remark.moment <= moment)
  return last && last.moment > moment - REMARK ? last : undefined
}
