/**
 * The sentence: the largest thing on the page says who leads, and what matters most now.
 */
import { HEADINGS } from '../shared/barrier.js'
import {
  holders,
  isKnown,
  isMember,
  isRepaired,
  leaders,
  majority,
  roleOf,
  runs,
  shownIds,
  sides,
  tableOf,
  voters,
  votes,
} from '../shared/cluster.js'
import { findings, outage } from './health.js'
import { spelledOut } from './wording.js'
import { quoted, subject } from '../shared/words.js'
/** @import { Cluster, Member } from '../shared/cluster.js' */
/** @import { Entry } from '../shared/trace.js' */

const WORDS = ['none', 'one', 'two', 'three', 'four', 'five', 'six', 'seven']

/**
 * Returns the two parts of the sentence. Where much is written (`isBusy`), single entries do not count.
 * @param {Cluster} cluster
 * @returns {[string, string]}
 */
export function sentence(cluster, isBusy = false) {
  if (cluster.barrier) return [HEADINGS[cluster.barrier.kind], '']
  if (cluster.silentSince !== null) return ['No node answers', `since ${cluster.silentSince}.`]
  if (cluster.broken)
    return [`${spaced(cluster.broken.invariant)} is broken.`, `${capital(spelledOut(cluster.broken.text))}.`]
  const why = outage(cluster)
  if (why) return ['Nothing can be committed.', why]
  const [leader, ...others] = leaders(cluster)
  const asking = candidates(cluster)
  if (asking.length > 0) return election(cluster, asking)
  if (!leader) return ['Nobody leads.', whyNobody(cluster)]
  const leads = `n${leader.id} leads term ${leader.term}.`
  if (others.length > 0) return [leads, `n${others[0].id} still believes it leads term ${others[0].term}.`]
  return [leads, news(cluster, leader, isBusy)]
}

/**
 * Returns a sentence that says who leads or wants to, and judges nothing.
 * @param {Cluster} cluster
 * @returns {[string, string]}
 */
export function whoLeads(cluster) {
  const [leader] = leaders(cluster)
  const asking = candidates(cluster)
  if (asking.length > 0) return [whoAsks(asking), '']
  return [leader ? `n${leader.id} leads term ${leader.term}.` : 'Nobody leads.', '']
}

/**
 * Returns what matters most under a leader.
 * @param {Cluster} everyone
 * @param {Member} leader
 * @param {boolean} isBusy
 */
function news(everyone, leader, isBusy) {
  const cluster = {
    ...everyone,
    members: everyone.members.filter(m => m === leader || isMember(everyone, m.id)),
  }
  return (
    vacancy(cluster) ??
    quarantine(cluster) ??
    repair(cluster, leader) ??
    (isBusy ? null : pending(cluster, leader)) ??
    partition(cluster, leader) ??
    missing(cluster) ??
    withRole(
      cluster,
      'joining',
      'gets the log first, and then a vote.',
      'get the log first, and then votes.',
    ) ??
    behind(cluster, leader, FAR_BEHIND) ??
    withRole(everyone, 'outside', 'runs, but is no member.', 'run, but are no members.') ??
    findings(cluster).at(0) ??
    // At rest, the last sync may be long ago.
    (isBusy
      ? (slowDisk(cluster) ?? `${all(cluster)} are level.`)
      : (behind(cluster, leader, 0) ??
        withRole(cluster, 'learner', 'has the log, but no vote.', 'have the log, but no votes.') ??
        agreement(cluster, leader)))
  )
}

/**
 * Says something of the nodes that have a role, if there are any.
 * @param {Cluster} cluster
 * @param {string} role
 * @param {string} one
 * @param {string} many
 */
function withRole(cluster, role, one, many) {
  const found = cluster.members.filter(m => roleOf(cluster, m) === role)
  return found.length > 0 ? subject(found, one, many) : null
}

/** @param {Cluster} cluster */
function vacancy(cluster) {
  const vacant = cluster.members.filter(m => tableOf(cluster).vacant?.includes(m.id))
  return vacant.length > 0 ? subject(vacant, 'gets a new machine.', 'get new machines.') : null
}

/**
 * Returns the nodes that ask for votes in the highest term in which one does, unless that has a leader.
 * @param {Cluster} cluster
 */
function candidates(cluster) {
  const all = cluster.members.filter(m => runs(m) && (m.role === 'candidate' || m.role === 'pre-candidate'))
  const term = Math.max(...all.map(m => m.term))
  return leaders(cluster)[0]?.term >= term ? [] : all.filter(m => m.term === term)
}

/** @param {Member[]} asking */
function whoAsks(asking) {
  const real = asking.filter(m => m.role === 'candidate')
  return real.length > 0
    ? `${subject(real, 'asks', 'ask')} for votes in term ${real[0].term}.`
    : `${subject(asking, 'asks whether it', 'ask whether they')} could win.`
}

/**
 * @param {Cluster} cluster
 * @param {Member[]} asking
 * @returns {[string, string]}
 */
function election(cluster, asking) {
  const counter = asking.find(m => m.role === 'candidate') ?? asking[0]
  const nodes = voters(cluster, counter).length
  const needed = majority(cluster, counter)
  const real = asking.filter(m => m.role === 'candidate')
  if (real.length === 0 && leaders(cluster).length === 0 && voters(cluster).filter(runs).length < needed)
    return ['Nobody leads.', whyNobody(cluster)]
  const first = whoAsks(asking)
  if (real.length !== 1) return [first, `${needed} of ${nodes} are needed.`]
  const yes = votes(cluster, real[0])
  // A vote counts only when the candidate has received it.
  if (yes >= needed && yes > 1) return [first, `${yes} of ${nodes} say yes, but it has yet to hear that.`]
  return [first, `${yes} of ${nodes} ${yes === 1 ? 'says' : 'say'} yes; ${needed} are needed.`]
}

/** @param {Cluster} cluster */
function whyNobody(cluster) {
  const nodes = voters(cluster).length
  const up = voters(cluster).filter(runs).length
  const missed = voters(cluster).filter(m => !isKnown(m))
  if (missed.length > 0 && up > 0 && cluster.members.every(m => m.term === 0))
    return `${subject(missed, 'has', 'have')} not come yet.`
  if (up < majority(cluster))
    return `${up} of ${nodes} nodes ${up === 1 ? 'is' : 'are'} up; ${majority(cluster)} are needed.`
  return cluster.members.every(m => m.term === 0) ? 'The nodes have just met.' : 'Nothing can be written.'
}

/** @param {Cluster} cluster */
function quarantine(cluster) {
  const without = voters(cluster).filter(m => runs(m) && m.role === 'quarantined')
  if (without.length === 0) return null
  return `${subject(without, 'lost its disk: it has', 'lost their disks: they have')} no vote until readmitted.`
}

/**
 * @param {Cluster} cluster
 * @param {Member} leader
 */
function repair(cluster, leader) {
  const differ = voters(cluster).filter(m => isRepaired(leader, m))
  if (differ.length === 0) return null
  const isShort = (/** @type {Member} */ { log }) =>
    log.length < leader.log.length &&
    (log.length === 0 || log.at(log.length)?.term === leader.log.at(log.length)?.term)
  if (differ.every(isShort))
    return `${subject(differ, 'lacks', 'lack')} entries: the leader goes back to the first of them.`
  const who =
    differ.length > 2
      ? `${capital(WORDS[differ.length])} logs differ`
      : subject(differ, 'has another log', 'have other logs')
  return `${who}: it goes back until they agree.`
}

/**
 * Describes the entry that the cluster works on: the first that is not committed, and not yet on
 * every disk.
 * @param {Cluster} cluster
 * @param {Member} leader
 */
function pending(cluster, leader) {
  const last = leader.log.length
  let index = leader.commit + 1
  while (index < last && (leader.log.at(index)?.noop || isEverywhere(cluster, leader, index))) index++
  const entry = leader.log.at(index)
  if (!entry) return null
  // Trims and changes of streams, offsets and groups are reported as no-ops, too.
  const isLater = leader.log.at(index - 1)?.term === entry.term
  if (entry.noop) return isLater ? 'It writes an entry.' : 'It writes its first entry.'
  if (entry.session) return 'A client begins its session.'
  const disks = holders(cluster, index, entry)
  const name = capital(entryName(entry))
  const nodes = voters(cluster).length
  if (disks < majority(cluster))
    return `${name} is on ${disks || 'none'} of ${nodes} disks; ${majority(cluster)} are needed.`
  if (entry.term < leader.term)
    return `${name} is on ${disks} disks, but of an older term: it does not count yet.`
  return `${name} is on ${disks} of ${nodes} disks.`
}

/**
 * @param {Cluster} cluster
 * @param {Member} leader
 * @param {number} index
 */
function isEverywhere(cluster, leader, index) {
  const entry = leader.log.at(index)
  return entry !== undefined && holders(cluster, index, entry) === voters(cluster).length
}

/**
 * Describes which nodes the leader cannot reach.
 * @param {Cluster} cluster
 * @param {Member} leader
 */
function partition(cluster, leader) {
  const side = sides(shownIds(cluster), cluster.cut).find(ids => ids.includes(leader.id)) ?? []
  const cutOff = cluster.members.filter(m => m.up && !side.includes(m.id))
  if (cutOff.length === 0) return null
  const reached = voters(cluster).filter(m => runs(m) && side.includes(m.id)).length
  return `${subject(cutOff, 'is', 'are')} cut off. ${reached} of ${voters(cluster).length} are enough.`
}

/**
 * Describes nodes that are down or paused.
 * @param {Cluster} cluster
 */
function missing(cluster) {
  const rest = `${voters(cluster).filter(runs).length} of ${voters(cluster).length} are enough.`
  const down = cluster.members.filter(m => !m.up && !m.isSilent)
  if (down.length > 0) return `${subject(down, 'is', 'are')} down. ${rest}`
  const silent = cluster.members.filter(m => m.isSilent)
  if (silent.length > 0) return `${subject(silent, 'does', 'do')} not answer. ${rest}`
  const paused = cluster.members.filter(m => m.paused)
  if (paused.length > 0) return `${subject(paused, 'is', 'are')} paused. ${rest}`
  return null
}

/** A node that is so many entries behind matters more than a slow disk. */
const FAR_BEHIND = 100

/**
 * Describes nodes that do not have all entries of the leader, if more than `allowed` are missing.
 * @param {Cluster} cluster
 * @param {Member} leader
 * @param {number} allowed
 */
function behind(cluster, leader, allowed) {
  const last = leader.log.length
  const late = cluster.members
    .filter(
      m => m.log.length !== last || m.durable < last || m.log.at(last)?.term !== leader.log.at(last)?.term,
    )
    .filter(m => allowed === 0 || last - m.durable > allowed)
  if (late.length === 0) return null
  const gap = last - late[0].durable
  if (late.length > 1 || gap <= 0) return `${subject(late, 'is', 'are')} not level yet.`
  return `n${late[0].id} is ${inGroups(gap)} ${gap === 1 ? 'entry' : 'entries'} behind.`
}

/** A disk is slow if a sync takes longer than this, in microseconds, and much longer than on the others. */
const SLOW_SYNC = 20_000

/** @param {Cluster} cluster */
function slowDisk(cluster) {
  const [slowest, next] = cluster.members.toSorted((a, b) => b.sync - a.sync)
  if (slowest.sync < SLOW_SYNC || slowest.sync < 1.8 * (next?.sync ?? 0)) return null
  return `n${slowest.id}’s disk is slow: ${inMilliseconds(slowest.sync)} for a sync.`
}

/** @param {Cluster} cluster */
const all = ({ members }) =>
  members.length === 2 ? 'Both' : `All ${WORDS[members.length] ?? members.length}`

/**
 * @param {Cluster} cluster
 * @param {Member} leader
 */
function agreement(cluster, leader) {
  const last = leader.log.length
  if (last === 0 || (last === 1 && leader.log.at(1)?.noop)) return 'Nothing is written yet.'
  return `${all(cluster)} hold the same ${last === 1 ? 'entry' : `${inGroups(last)} entries`}.`
}

/** The names of changes, by their words in a trace. @type {Record<string, string>} */
const CHANGES = {
  joins: 'arrival',
  learns: 'arrival',
  votes: 'promotion',
  new: 'replacement',
  out: 'removal',
}

/** @param {Entry} entry */
function entryName(entry) {
  if (entry.member) return `the ${CHANGES[entry.member[1]]} of n${entry.member[0]}`
  if (entry.streams) {
    const [[name, count], ...others] = entry.streams
    return quoted(name).replace(/”$/, ` ×${count}${others.length > 0 ? ' …' : ''}”`)
  }
  if (entry.readmit) return `the readmission of n${entry.readmit}`
  return entry.value === undefined ? 'an entry' : quoted(entry.value)
}

/**
 * Writes the name of an invariant as words: `StateMachineSafety` is "State machine safety".
 * @param {string} name
 */
const spaced = name => name.replace(/\B[A-Z]/g, letter => ` ${letter.toLowerCase()}`)

/** @param {string} text */
const capital = text => (/^n\d/.test(text) ? text : text.charAt(0).toUpperCase() + text.slice(1))

/**
 * Writes a number with a thin space before each group of three digits.
 * @param {number} number
 */
export const inGroups = number => String(number).replace(/\B(?=(\d{3})+$)/g, ' ')

/**
 * Writes a short time in milliseconds.
 * @param {number} microseconds
 */
export const inMilliseconds = microseconds =>
  `${(microseconds / 1000).toFixed(microseconds < 10_000 ? 1 : 0)} ms`
