/** What the hand does becomes lines of the lab's language, and a script that can be run again. */
import { isMember, leaders, roleOf, shownIds } from '../shared/cluster.js'
import { effectOf, stepAt } from './play.js'
import { isHeld } from './stops.js'
import { messageTitle } from './wording.js'
import { command, wordsOf } from '../shared/words.js'
/** @import { Cluster } from '../shared/cluster.js' */
/** @import { Flight } from './messages.js' */
/** @import { Play } from './play.js' */
/** @import { MessageItem, StepItem } from '../shared/trace.js' */

/** How long a script that goes on by hand runs at first, and how much longer each time, in milliseconds. */
const FIRST_RUN = 700
const NEXT_RUN = 1000

/** How long it may run at most. */
const LONGEST_RUN = 60_000

const END = /\nrun (\d+)ms\nend as-is\n$/

/**
 * A place in a run: `now` is the time of the cluster, and `current` the number of the last step that has begun.
 * @typedef {{now: number, current: number}} Point
 */

/**
 * Returns a script that repeats a play up to a moment or a point, and goes on with other lines.
 * @param {string} head the lines before the first step
 * @param {Play} play
 * @param {number | Point} until
 * @param {string[]} lines
 */
export function continued(head, play, until, lines) {
  const { now, current } =
    typeof until === 'number'
      ? { now: Math.round(play.clock.clusterTime(until)), current: stepAt(play, until) }
      : until
  const past = play.steps.slice(0, current + 1).flatMap(({ item }, i) => {
    const isOver = i < current || now >= (play.steps[i + 1]?.item.at ?? play.time)
    // No line runs behind one that fails, and the final check cannot be written as a line.
    if (!item.ok && (isOver || item.line === undefined)) return []
    return isOver ? item.text.trim() : begun(item, timeUntil(play, item.at, now))
  })
  const kept = past.filter(line => !/^(always|never)\b/.test(line))
  // The delay of one message must end, even if the line that ends it has not run yet.
  const ended = play.steps
    .slice(current + 1)
    .map(({ item }) => item.text.trim())
    .filter(line => /^delay \S+ 0ms$/.test(line) && kept.includes(line.replace(/0ms$/, `${DELAY}ms`)))
  return [head.trimEnd(), ...kept, ...lines, ...ended, `run ${FIRST_RUN}ms`, 'end as-is', ''].join('\n')
}

/**
 * Returns the lines that do the first part of a step. A client goes on with its other values.
 * @param {StepItem} step
 * @param {string} time
 */
function begun(step, time) {
  const [verb, line] = [command(step), step.text.trim()]
  if (verb === 'background') return [line]
  if (/^(run|settle|wait)$/.test(verb)) return [`run ${time}`]
  if (verb !== 'submit') return [`first ${time} of ${line}`]
  const { values, options } = wordsOf(line.slice(verb.length))
  const unchecked = options.filter(option => /^(via=|as=|nowait$)/.test(option))
  return [['background submit', ...values.map(word), ...unchecked].join(' '), `run ${time}`]
}

/**
 * Returns the time from the beginning of a step until now, in whole milliseconds if nothing happens
 * until they are over.
 * @param {Play} play
 * @param {number} start
 * @param {number} now
 */
function timeUntil({ items, time }, start, now) {
  const milliseconds = Math.ceil((now - start) / 1000)
  const next = items.find(item => item.at > now)?.at ?? time
  const isFree = milliseconds > 0 && start + milliseconds * 1000 < next
  return isFree ? `${milliseconds}ms` : `${Math.max(1, now - start)}us`
}

/**
 * Returns a script that goes on by hand with more time at its end, or null if it had enough.
 * @param {string} script
 */
export function prolonged(script) {
  const milliseconds = Number(END.exec(script)?.[1] ?? LONGEST_RUN)
  if (milliseconds >= LONGEST_RUN) return null
  return script.replace(END, `\nrun ${milliseconds + NEXT_RUN}ms\nend as-is\n`)
}

/**
 * Returns whether a line was written by a person, and not to let time pass.
 * @param {Play} play
 * @param {number} moment
 */
export function hasFuture(play, moment) {
  return play.steps.slice(stepAt(play, moment) + 1).some(step => command(step.item) !== 'run')
}

/** The line that lets all election timers run. */
export const THAW = 'thaw all.timers'

/** The gestures after which the nodes may need an election. */
const UPSETS = /^(crash|restart|pause|resume|isolate|cut|heal|remove)\b/

/**
 * Returns the lines of a gesture, which also start the election timers if it may need them. Most lessons stop
 * the timers, to choose their leaders themselves.
 * @param {{way: {head: string, play: Play}, moment: number}} player
 * @param {string[]} lines
 */
export function withTimers({ way: { head, play }, moment }, lines) {
  const past = play.steps.slice(0, stepAt(play, moment) + 1).map(({ item }) => item.text.trim())
  const last = past.findLast(line => /^(freeze|thaw) /.test(line))
  const areStopped = last ? last !== THAW : /\btimers=manual\b/.test(head)
  return areStopped && UPSETS.test(lines[0]) ? [...lines, THAW] : lines
}

/**
 * What one can do to a node now, with the key of each.
 * @param {Cluster} cluster
 * @param {number} id
 * @param {boolean} [isTercet] other programs have no members to change, and no transfer
 * @returns {{name: string, key: string, lines: string[]}[]}
 */
export function gestures(cluster, id, isTercet = true) {
  const node = `n${id}`
  const member = cluster.members[id - 1]
  const isCutOff = cluster.cut.some(([from]) => from === id)
  const restart = { name: 'restart', key: 'r', lines: [`restart ${node}`] }
  const resume = { name: 'resume', key: 'p', lines: [`resume ${node}`] }
  const wipe = { name: 'wipe', key: 'w', lines: [`wipe ${node}`] }
  const [leader] = leaders(cluster)
  const lead = isTercet && leader?.term >= member.term ? `transfer to=${node}` : `elect ${node}`
  const changes = isTercet && leader ? changesOf(cluster, id) : []
  if (roleOf(cluster, member) === 'removed') return [restart, ...changes]
  if (member.isSilent) return [restart, resume, wipe, ...changes]
  if (!member.up) return [restart, wipe, ...changes]
  return [
    { name: 'crash', key: 'c', lines: [`crash ${node}`] },
    member.paused ? resume : { name: 'pause', key: 'p', lines: [`pause ${node}`] },
    isCutOff
      ? { name: 'heal', key: 'h', lines: ['heal'] }
      : { name: 'isolate', key: 'i', lines: [`isolate ${node}`] },
    { name: 'wipe', key: 'w', lines: [`crash ${node}`, `wipe ${node}`] },
    ...(member.role === 'leader' ? [] : [{ name: 'lead', key: 'l', lines: [lead] }]),
    ...changes,
  ]
}

/**
 * What an operator can ask the leader to do with a node.
 * @param {Cluster} cluster
 * @param {number} id
 */
function changesOf(cluster, id) {
  const member = cluster.members[id - 1]
  const change = (/** @type {string} */ verb, /** @type {string} */ key, name = verb) => ({
    name,
    key,
    lines: [`${verb} n${id} nowait`],
  })
  if (!isMember(cluster, id)) return [change('add', 'a')]
  const remove = change('remove', 'x')
  if (!member.up) return [change('replace', 'e'), remove]
  return roleOf(cluster, member) === 'learner' ? [change('add', 'a', 'promote'), remove] : [remove]
}

/** The kinds of messages that the lab's language can name. */
const NAMEABLE = /^((PreVote|Vote|Append|Heartbeat|ReadIndex)(Reply)?|LearnerReply|Rejoin|TimeoutNow)$/

/** How long a message is delayed, in milliseconds. */
const DELAY = 100

/**
 * What is done to a message. It applies when that is sent, so the run goes back to just before (`from`).
 * `way` names the branch that it begins.
 * @typedef {{name: string, key: string, lines: string[], way: string, from?: Point & {sent: number}}} Fault
 */

/**
 * What one can do to a message, with the key of each.
 * @param {Play} play
 * @param {Flight} flight
 * @param {number} moment
 * @returns {Fault[]}
 */
export function messageGestures(play, flight, moment) {
  const { message, step: current } = flight
  const { at, from, to, type, held } = message
  if (current === undefined) return []
  const title = messageTitle(message)
  const dropping = { name: 'Drop', key: 'x', way: `${title} lost` }
  if (isHeld(flight, moment))
    return [
      { ...dropping, lines: [`discard #${held}`] },
      { name: 'Deliver', key: 'l', way: `${title} delivered`, lines: [`deliver #${held}`] },
    ]
  if (current < 0 || message.lost !== undefined || held !== undefined || !NAMEABLE.test(type)) return []
  const link = `n${from}->n${to}`
  const earlier = play.items
    .slice(play.items.indexOf(play.steps[current].item), play.items.indexOf(message))
    .flatMap(item => (item.kind === 'message' && item.from === from && item.to === to ? item : []))
  const drop = resending(
    play,
    current,
    message,
    earlier.filter(other => other.type === type),
  )
  // The delay of a slow link would be replaced, and not added to.
  const last = play.steps
    .slice(0, current + 1)
    .map(({ item }) => item.text.trim())
    .findLast(line => /^heal\b/.test(line) || line.startsWith(`delay ${link} `))
  const delay =
    (!last || /^heal| 0ms$/.test(last)) &&
    resending(
      play,
      current,
      message,
      earlier.filter(other => other.at < at),
    )
  const offers = [
    drop && { ...drop, ...dropping, lines: [`drop next ${type} ${link}`, ...drop.lines] },
    delay && {
      ...delay,
      name: `Delay ${DELAY} ms`,
      key: 'l',
      way: `${title} delayed`,
      lines: [`delay ${link} ${DELAY}ms`, ...delay.lines, `delay ${link} 0ms`],
    },
  ]
  return offers.flatMap(offer => offer || [])
}

/**
 * Returns a point before a message is sent, and the lines that send it from there. Returns null if no line can
 * stand between it and the messages that a fault must spare.
 * @param {Play} play
 * @param {number} current the number of the step that sends it
 * @param {MessageItem} message
 * @param {MessageItem[]} spared earlier messages of that step
 * @returns {Pick<Fault, 'from' | 'lines'> | null}
 */
function resending({ steps }, current, { at, from, type }, spared) {
  const step = steps[current].item
  if (spared.length === 0)
    return {
      from: { now: step.at, current: current - 1, sent: at },
      lines: begun(step, `${at - step.at + 1}us`),
    }
  // A restart cannot be cut short.
  if (spared.at(-1)?.at === at || command(step) === 'restart') return null
  // A step that is cut short fires no more timers.
  const rest = type === 'PreVote' && command(step) === 'elect' ? [`elect n${from}`] : []
  return { from: { now: at - 1, current, sent: at }, lines: ['run 1us', ...rest] }
}

/** How long before a message is sent the play goes on, in seconds. */
const LEAD_IN = 0.4

/**
 * Returns the moment from which a play is shown that goes on with these lines.
 * @param {Play} play
 * @param {string[]} lines
 * @param {Fault} [fault]
 */
export function resumption(play, lines, fault) {
  const effect = effectOf(play, lines[0])
  return fault?.from ? Math.max(effect ?? 0, play.clock.whenLeaving(fault.from.sent) - LEAD_IN) : effect
}

/** The most nodes that the lab has. */
const MOST_NODES = 7

/**
 * Returns the name of the next node, if one can be added now.
 * @param {Cluster} cluster
 */
export function newcomer(cluster) {
  const next = Math.max(...shownIds(cluster)) + 1
  return next <= MOST_NODES && leaders(cluster).length > 0 ? `n${next}` : null
}

/**
 * Returns the line that submits a value to a node. Values that mean something else are quoted.
 * @param {string} value
 * @param {number} node
 */
export const submission = (value, node) => `submit ${word(value)} via=n${node} nowait`

/**
 * Writes a value as a word of the lab's language.
 * @param {string} value
 */
export const word = value =>
  /^(?!nowait$|via=|as=)[\w.]+(=[\w.]+)?$/.test(value) ? value : `"${value.replace(/[\\"]/g, '\\$&')}"`

/**
 * Returns the values of a `submit` as the lab's language reads them, or null if there is more in it.
 * @param {string} text what follows the command
 */
export function valuesOf(text) {
  const { values, options } = wordsOf(text)
  return values.length === 0 || options.length > 0 ? null : values
}
