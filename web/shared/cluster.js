/**
 * The state of a cluster, as its nodes report it, and the one function that changes it.
 *
 * A cluster never changes: `reduce` returns another one, or the same if nothing changed.
 * Live nodes and the simulator differ only in where the items come from.
 */
import { Log } from './log.js'
/** @import { AwayItem, BrokenItem, Entry, EventItem, Item, LinkItem, Progress, Role, StateItem, Table } from './trace.js' */

/**
 * A node. While it is down, its fields are those that were last known.
 * - `durable`: the last index on its disk; `commit`: the last that it knows to be committed
 * - `deadline`: when it will ask for votes; it was set at `armed`
 * - `refused`: the term in which it refused entries of the leader, until it accepts some
 * - `away`: it does not answer; `isSilent`: nothing shows that it is down, so it may hang or be out of reach
 * - `sync`: how long its disk takes for a sync, in microseconds, with the last ones counting most; 0 if
 *   it does not say so
 * - `health`: the diagnosis of a live node, unless it is "healthy"
 * @typedef {{
 *   id: number, up: boolean, paused: boolean, role: Role, term: number, voted: number | null,
 *   leader: number | null, commit: number, durable: number, deadline: number | null,
 *   armed: number, peers: Record<string, Progress>, log: Log, refused: number, away: boolean,
 *   isSilent: boolean, sync: number, table?: Table, health?: StateItem['health'],
 * }} Member
 */

/**
 * `members` has a node for each number, also for those that have not come yet or are gone.
 * `cut` has the links that let no message through,
 * as sender and receiver. `silentSince` is the time of day at which the last live node fell silent.
 * With a `barrier`, that silence says nothing of the nodes.
 * @typedef {{
 *   members: Member[], cut: [number, number][], broken: BrokenItem | null, silentSince: string | null,
 *   barrier?: import('./barrier.js').Barrier,
 * }} Cluster
 */

/**
 * Returns a cluster of which nothing is known yet.
 * @param {number} nodes
 * @returns {Cluster}
 */
export function newCluster(nodes) {
  const members = Array.from(
    { length: nodes },
    (_, i) =>
      /** @type {Member} */ ({
        id: i + 1,
        up: false,
        paused: false,
        role: 'follower',
        term: 0,
        voted: null,
        leader: null,
        commit: 0,
        durable: 0,
        deadline: null,
        armed: 0,
        peers: {},
        log: new Log(),
        refused: 0,
        away: false,
        isSilent: false,
        sync: 0,
      }),
  )
  return { members, cut: [], broken: null, silentSince: null }
}

/**
 * Returns a cluster with room for so many nodes.
 * @param {Cluster} cluster
 * @param {number} nodes
 */
export const widened = (cluster, nodes) => ({
  ...cluster,
  members: newCluster(nodes).members.map((empty, i) => cluster.members[i] ?? empty),
})

/**
 * Returns the cluster after an item.
 * @param {Cluster} cluster
 * @param {Item} item
 * @returns {Cluster}
 */
export function reduce(cluster, item) {
  switch (item.kind) {
    case 'state': {
      const { barrier: _barrier, ...heard } = withMember(cluster, item.node, old => changed(old, item))
      return { ...heard, silentSince: null }
    }
    case 'link':
      return { ...cluster, cut: cutBy(cluster.cut, item) }
    case 'broken':
      return { ...cluster, broken: item }
    case 'away':
      return withMember(cluster, item.node, old => absent(old, item))
    case 'silence': {
      const members = cluster.members.map(unheard)
      return { ...cluster, members, silentSince: item.since, barrier: item.barrier }
    }
    case 'event': {
      const isLevel = item.event === 'append_accepted' && cluster.members[item.node - 1].refused > 0
      const change = isLevel ? { refused: 0 } : changeBy(item)
      return change ? withMember(cluster, item.node, old => ({ ...old, ...change })) : cluster
    }
    default:
      return cluster
  }
}

/**
 * Returns a live node that does not answer. Only a machine that refuses the connection shows that it is down.
 * @param {Member} member
 * @param {AwayItem} away
 * @returns {Member}
 */
function absent(member, { why }) {
  if (/connection refused/i.test(why))
    return { ...member, up: false, paused: false, away: true, isSilent: false }
  return member.paused ? member : unheard(member)
}

/**
 * Returns a live node of which nothing is heard. If it was down, it still is.
 * @param {Member} member
 * @returns {Member}
 */
function unheard(member) {
  const isDown = !member.up && !member.isSilent && (member.away || isKnown(member))
  return { ...member, up: false, away: true, isSilent: !isDown }
}

/**
 * @param {Cluster['cut']} cut
 * @param {LinkItem} item
 */
const cutBy = (cut, { node, cut: now }) =>
  node === undefined ? now : [...cut.filter(([from]) => from !== node), ...now]

/** What the lab reports of a node, which cannot do so itself. @type {Record<string, () => Partial<Member>>} */
const LAB_CHANGES = {
  crashed: () => ({ up: false, paused: false, isSilent: false }),
  paused: () => ({ paused: true }),
  resumed: () => ({ paused: false }),
  wiped: () => ({ log: new Log(), commit: 0, durable: 0 }),
}

/** The roles that live nodes take. @type {Record<string, Role>} */
const ROLE_AFTER = {
  became_follower: 'follower',
  stepped_down: 'follower',
  became_pre_candidate: 'pre-candidate',
  became_candidate: 'candidate',
  became_leader: 'leader',
  became_quarantined: 'quarantined',
}

/**
 * Returns what an event changes. States of a live node come at most every 100 ms, and an election is
 * shorter: its events show it.
 * @param {EventItem} item
 * @returns {Partial<Member> | null}
 */
function changeBy({ event, node, term, fields, seq }) {
  if (event === 'append_rejected') return { refused: term }
  if (Object.hasOwn(LAB_CHANGES, event)) return LAB_CHANGES[event]()
  if (seq === undefined) return null
  const role = ROLE_AFTER[event]
  if (role) return { role, term, ...(role === 'candidate' && { voted: node }) }
  if (event === 'vote_granted') return { term, voted: Number(String(fields.to).slice(1)) }
  return null
}

/**
 * @param {Cluster} cluster
 * @param {number} id
 * @param {(old: Member) => Member} change
 */
function withMember(cluster, id, change) {
  const members = cluster.members.slice()
  members[id - 1] = change(members[id - 1])
  return { ...cluster, members }
}

/**
 * @param {Member} old
 * @param {StateItem} item
 * @returns {Member}
 */
function changed(old, item) {
  const { kind: _kind, at, node: _node, first, from, log, ...fields } = item
  return {
    ...old,
    ...fields,
    away: false,
    isSilent: false,
    health: item.health,
    sync: item.sync && old.sync ? old.sync + (item.sync - old.sync) / 4 : (item.sync ?? old.sync),
    armed: item.deadline === old.deadline ? old.armed : at,
    log: (from === undefined ? old.log : old.log.replaced(from, log ?? [])).trimmed(first ?? 1),
  }
}

/**
 * Returns whether a node has ever said anything.
 * @param {Member} member
 */
export const isKnown = member => member.up || member.term > 0

/** @param {Member} member */
export const runs = member => member.up && !member.paused

/**
 * Returns the members by the log of a node. Logs can differ in this, and each node counts by its own.
 * Without a node, the leader decides, or else a candidate, or else the newest log.
 * @param {Cluster} cluster
 * @param {Member} [counter]
 * @returns {Table}
 */
export function tableOf(cluster, counter = leaders(cluster)[0]) {
  if (counter?.table) return counter.table
  const weight = (/** @type {Member} */ m) => (!m.up ? 0 : m.role === 'candidate' ? 2 : 1)
  const lastTerm = (/** @type {Member} */ { log }) => log.at(log.length)?.term ?? 0
  const [newest] = cluster.members
    .filter(m => m.table)
    .sort((a, b) => weight(b) - weight(a) || lastTerm(b) - lastTerm(a) || b.log.length - a.log.length)
  return newest?.table ?? { voters: cluster.members.map(m => m.id) }
}

/** Returns the numbers of all members. @param {Table} table */
export const slots = ({ voters, joining = [], learners = [] }) => [...voters, ...joining, ...learners]

/**
 * @param {Cluster} cluster
 * @param {number} id
 */
export const isMember = (cluster, id) => slots(tableOf(cluster)).includes(id)

/**
 * Returns the nodes that have a row: the members, and all others that were seen.
 * @param {Cluster} cluster
 */
export const shown = cluster => cluster.members.filter(m => isKnown(m) || isMember(cluster, m.id))

/** @param {Cluster} cluster */
export const shownIds = cluster => shown(cluster).map(m => m.id)

/**
 * @param {Cluster} cluster
 * @param {Member} [counter]
 */
export function voters(cluster, counter) {
  const table = tableOf(cluster, counter)
  return cluster.members.filter(m => table.voters.includes(m.id))
}

/**
 * @param {Cluster} cluster
 * @param {Member} [counter]
 */
export const majority = (cluster, counter) => Math.floor(voters(cluster, counter).length / 2) + 1

/**
 * Returns the word that stands beside a node.
 * @param {Cluster} cluster
 * @param {Member} member
 */
export function roleOf(cluster, { id, up, isSilent, paused, role, leader, table }) {
  if (!up && !isMember(cluster, id)) return 'removed'
  if (!up) return cluster.barrier || isSilent ? 'unknown' : 'down'
  if (paused) return 'paused'
  if (role === 'leader' || role === 'candidate' || role === 'pre-candidate') return role
  // A node that does not follow the leader may have a vote of which the leader knows nothing.
  const isApart = leader !== leaders(cluster)[0]?.id && role === 'follower'
  const { joining, learners } = isApart && table ? table : tableOf(cluster)
  if (joining?.includes(id)) return 'joining'
  if (learners?.includes(id)) return 'learner'
  return isMember(cluster, id) ? role : 'outside'
}

/**
 * Returns all running nodes that lead, those of later terms first.
 * @param {Cluster} cluster
 */
export function leaders(cluster) {
  return cluster.members.filter(m => runs(m) && m.role === 'leader').sort((a, b) => b.term - a.term)
}

/**
 * Returns how many voters have this entry at this index on disks that count.
 * @param {Cluster} cluster
 * @param {number} index
 * @param {Entry} entry
 */
export function holders(cluster, index, entry) {
  return voters(cluster).filter(
    m => m.role !== 'quarantined' && m.durable >= index && m.log.at(index)?.term === entry.term,
  ).length
}

/**
 * Returns how many of its voters voted for this one in its term.
 * @param {Cluster} cluster
 * @param {Member} candidate
 */
export function votes(cluster, candidate) {
  return voters(cluster, candidate).filter(m => m.voted === candidate.id && m.term === candidate.term).length
}

/**
 * Returns whether messages are lost on the way from one node to another.
 * @param {[number, number][]} cut
 * @param {number} from
 * @param {number} to
 */
export const isCut = (cut, from, to) => cut.some(link => link[0] === from && link[1] === to)

/**
 * Returns the sides of a partition: nodes between which no message can pass in either direction,
 * not even through others, are on different sides.
 * @param {number[]} ids
 * @param {[number, number][]} cut
 * @returns {number[][]}
 */
export function sides(ids, cut) {
  const left = new Set(ids)
  const all = []
  for (const first of left) {
    const side = [first]
    left.delete(first)
    for (const a of side) {
      for (const b of left) {
        if (isCut(cut, a, b) && isCut(cut, b, a)) continue
        side.push(b)
        left.delete(b)
      }
    }
    all.push(side.sort((a, b) => a - b))
  }
  return all
}

/**
 * Returns whether the leader still looks for the last entry that this node has, too.
 * @param {Member | undefined} leader
 * @param {Member} member
 */
export function isRepaired(leader, member) {
  const progress = leader?.peers[member.id]
  return (
    progress !== undefined &&
    runs(member) &&
    member.refused === leader?.term &&
    progress.match < progress.next - 1
  )
}
