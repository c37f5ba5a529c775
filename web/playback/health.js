/** Whether a cluster can commit, and what its nodes say about that: the page's side of `tercet explain`. */
import { isKnown, leaders, majority, runs, shownIds, sides, voters } from '../shared/cluster.js'
import { subject } from '../shared/words.js'
/** @import { Cluster, Member } from '../shared/cluster.js' */

/** The level of a diagnosis by which no record can be appended. */
export const NO_QUORUM = 3

/**
 * Returns why nothing can be committed, if no election will change that.
 * @param {Cluster} cluster
 * @returns {string | null}
 */
export function outage(cluster) {
  const all = leaders(cluster)
  if (all.length === 0) {
    // Each node counts the voters by its own log.
    const [first, ...others] = [undefined, ...cluster.members.filter(runs)].map(m => shortage(cluster, m))
    const hasBegun = cluster.members.some(m => m.term > 0)
    return hasBegun && first && others.every(Boolean) ? `Nobody leads, as ${first}.` : null
  }
  const reasons = all.map(leader => shortage(cluster, leader) ?? refusal(leader))
  return reasons.every(Boolean) ? `n${all[0].id} leads term ${all[0].term}, but ${reasons[0]}.` : null
}

/**
 * Returns whether enough nodes could elect a leader that can commit, but none has an election timer that runs.
 * @param {Cluster} cluster
 */
export function waitsForTimers(cluster) {
  const running = voters(cluster).filter(runs)
  if (running.some(m => m.deadline !== null) || leaders(cluster).some(m => !shortage(cluster, m)))
    return false
  return running.some(m => m.role !== 'leader' && !shortage(cluster, m))
}

/**
 * Returns why too few voters can work together: with the leader if `counter` leads, else anywhere.
 * @param {Cluster} cluster
 * @param {Member | undefined} counter the node whose log says who votes
 */
function shortage(cluster, counter) {
  const all = voters(cluster, counter)
  const needed = majority(cluster, counter)
  const able = all.filter(m => runs(m) && m.role !== 'quarantined')
  if (able.length < needed) return `${causes(all)}: ${needed} of ${all.length} are needed`
  const leads = counter?.role === 'leader'
  const reached = sides(shownIds(cluster), cluster.cut)
    .filter(side => !leads || side.includes(counter.id))
    .map(side => able.filter(m => side.includes(m.id)).length)
  const most = Math.max(...reached)
  if (most >= needed) return null
  return `${leads ? 'it reaches' : 'no side has more than'} ${most} of ${all.length} nodes: ${needed} are needed`
}

/** @param {Member[]} members */
function causes(members) {
  /** @type {[(m: Member) => boolean, string, string][]} */
  const kinds = [
    [m => !m.up && !m.isSilent, 'is down', 'are down'],
    [m => m.isSilent, 'does not answer', 'do not answer'],
    [m => m.up && m.paused, 'is paused', 'are paused'],
    [m => runs(m) && m.role === 'quarantined', 'has lost its state', 'have lost their state'],
  ]
  return kinds
    .filter(([fits]) => members.some(fits))
    .map(([fits, one, many]) => subject(members.filter(fits), one, many))
    .join(' and ')
}

/**
 * Returns why a leader takes no records by its own diagnosis. That may be from before its election.
 * @param {Member} leader
 */
function refusal({ health }) {
  if (health?.level !== NO_QUORUM || health.text.startsWith('no leader')) return null
  return health.text
    .replace(/^n\d+ leads term \d+, but (only )?/, (_, only) => only ?? 'it ')
    .replace(': nothing can be committed', '')
    .replace(/\.$/, '')
}

/**
 * Returns what the running nodes find wrong, the leader's finding first, unless `outage` says it.
 * @param {Cluster} cluster
 */
export function findings(cluster) {
  const why = outage(cluster)
  const said = [...leaders(cluster), ...cluster.members.filter(runs)].flatMap(member => {
    const { id, health } = member
    const refused = refusal(member)
    if (!health || (refused && why?.includes(refused))) return []
    return health.level === NO_QUORUM ? `n${id} says: ${health.text.replace(/\.$/, '')}.` : health.text
  })
  return [...new Set(said)]
}

/**
 * Returns the state of live nodes in the words of `tercet explain`.
 * @param {Cluster} cluster
 */
export function verdict(cluster) {
  if (cluster.barrier) return cluster.barrier.kind
  if (cluster.silentSince !== null || !cluster.members.some(isKnown)) return 'no answer'
  if (leaders(cluster).length === 0 || outage(cluster)) return 'no quorum'
  return findings(cluster).length > 0 || !voters(cluster).every(runs) ? 'degraded' : 'healthy'
}
