/**
 * What happened to live nodes, as a script for simulated ones.
 *
 * Timers would elect other leaders in the simulator, so they are stopped, and the script elects those that were
 * seen. Crashes and restarts are those that were seen, too: not all of them come from a line.
 */
import { isCut, leaders, majority, reduce, runs, shownIds, voters } from '../shared/cluster.js'
import { command, withoutAnswers } from '../shared/words.js'
/** @import { Cluster } from '../shared/cluster.js' */
/** @import { DoneItem, Item } from '../shared/trace.js' */

/** The steps that are repeated as they were entered. */
const REPEATED =
  /^(let|submit|wipe|tear|pause|resume|isolate|cut|heal|hold|release|delay|drop|dup|transfer|elect|set|add|replace|remove)$/

/** How long after the election that it has caused a node may be found to hang, in microseconds. */
const NOTICED_WITHIN = 5e6

/** The longest pause between two lines, in milliseconds. Simulated nodes have come to rest by then. */
const LONGEST_PAUSE = 1000

/** The same while a leader without a majority still leads. The simulated one must not step down before it. */
const PAUSE_OF_LONE_LEADER = 20

/**
 * @param {Cluster} start the cluster before the first item
 * @param {Item[]} items in the order of their times
 * @param {string} profile
 */
export function replayOf(start, items, profile) {
  const replay = new Replay(start)
  for (const item of items) replay.add(item)
  const names = Array.from({ length: replay.founders }, (_, i) => `n${i + 1}`)
  return [
    'title "What happened to live nodes"',
    `cluster ${names.join(' ')} profile=${profile} timers=manual`,
    ...replay.lines,
    `run ${LONGEST_PAUSE}ms`,
    'end as-is',
    '',
  ].join('\n')
}

/**
 * Returns whether the leader cannot reach a majority, and has not noticed that yet.
 * @param {Cluster} cluster
 */
function hasLoneLeader(cluster) {
  const [leader] = leaders(cluster)
  if (!leader) return false
  const isLinked = (/** @type {number} */ id) =>
    !isCut(cluster.cut, leader.id, id) && !isCut(cluster.cut, id, leader.id)
  const reached = voters(cluster).filter(member => runs(member) && isLinked(member.id))
  return reached.length < majority(cluster)
}

class Replay {
  /** @type {string[]} */
  lines = []
  #cluster
  /** The number of nodes at the beginning, once a node has named the members. @type {number | undefined} */
  #founders
  /** The time of the last line. @type {number | undefined} */
  #time
  /** The longest pause before a line for the current item. */
  #longestPause = LONGEST_PAUSE
  /** The last term that had a leader. */
  #term = 0
  /** Its leader. */
  #leader = 0
  /** The leader before, and where and when it was replaced. @type {{node: number, line: number, at: number} | undefined} */
  #ousted
  /** The nodes that the script has crashed. @type {Set<number>} */
  #crashed = new Set()
  /** The nodes whose processes a change of members starts or ends. @type {Map<number, string>} */
  #changes = new Map()

  /** @param {Cluster} start */
  constructor(start) {
    this.#cluster = start
    const [leader] = leaders(start)
    if (leader) this.#noteLeader(leader.id, leader.term, undefined)
    for (const { id, away, paused } of start.members) {
      if (away) this.#noteCrash(id, undefined)
      if (paused) this.lines.push(`pause n${id}`)
    }
    for (const [from, to] of start.cut) this.lines.push(`cut n${from} -> n${to}`)
  }

  get founders() {
    return this.#founders ?? this.#cluster.members.length
  }

  /** @param {Item} item */
  add(item) {
    this.#longestPause = hasLoneLeader(this.#cluster) ? PAUSE_OF_LONE_LEADER : LONGEST_PAUSE
    this.#cluster = reduce(this.#cluster, item)
    if (item.kind === 'done') this.#noteStep(item)
    if (item.kind === 'away' || (item.kind === 'event' && item.event === 'crashed'))
      this.#noteCrash(item.node, item.at)
    if (item.kind === 'state') {
      if (item.table) this.#founders ??= Math.max(...shownIds(this.#cluster))
      this.#noteReport(item.node, item.at)
      if (item.leader) this.#noteLeader(item.leader, item.term, item.at)
    }
    // The lab's own events have no number. It tells of a start even if the node's own reports are gone.
    if (item.kind === 'event' && (item.seq !== undefined || item.event === 'started')) {
      this.#noteReport(item.node, item.at)
      if (item.event === 'became_leader') this.#noteLeader(item.node, item.term, item.at)
    }
  }

  /** @param {DoneItem} step */
  #noteStep(step) {
    const verb = command(step)
    if (!REPEATED.test(verb)) return
    const line = withoutAnswers(step.text)
    const member = /^(?:add|replace|remove) n(\d)/.exec(line)?.[1]
    if (member) this.#changes.set(Number(member), verb)
    if (verb === 'replace') this.#crashed.delete(Number(member))
    // A client that waits for a leader must not hold up the line that elects one.
    const waits = verb === 'submit' && !/ nowait\b[^"]*$/.test(line)
    this.#write(waits ? `background ${line}` : line, step.at)
  }

  /**
   * @param {number} node
   * @param {number | undefined} at
   */
  #noteCrash(node, at) {
    const isPaused = this.#cluster.members[node - 1].paused
    if (isPaused || this.#crashed.has(node) || this.#changes.has(node)) return
    this.#crashed.add(node)
    const ousted = this.#ousted
    const { isSilent, term } = this.#cluster.members[node - 1]
    const hasHung = ousted?.node === node && isSilent && term < this.#term && this.#cluster.cut.length === 0
    if (hasHung && Number(at) - ousted.at < NOTICED_WITHIN)
      this.lines.splice(ousted.line, 0, `crash n${node}`)
    else this.#write(`crash n${node}`, at)
  }

  /**
   * @param {number} node
   * @param {number} at
   */
  #noteReport(node, at) {
    if (this.#changes.get(node) !== 'remove') this.#changes.delete(node)
    if (this.#crashed.delete(node)) this.#write(`restart n${node}`, at)
  }

  /**
   * @param {number} node
   * @param {number} term
   * @param {number | undefined} at
   */
  #noteLeader(node, term, at) {
    if (term <= this.#term) return
    this.#term = term
    this.#ousted = at === undefined ? undefined : { node: this.#leader, line: this.lines.length, at }
    this.#leader = node
    const last = this.lines.at(-1) ?? ''
    if (last === 'transfer' || last === `transfer to=n${node}`)
      this.lines.splice(-1, 1, `transfer to=n${node}`, `wait leader = n${node}`)
    else if (last === `elect n${node}`) this.lines.splice(-1, 1, `elect n${node} win`)
    else if (last !== `elect n${node} win`) this.#write(`elect n${node} win`, at)
  }

  /**
   * @param {string} line
   * @param {number | undefined} at undefined for what was before the first item
   */
  #write(line, at) {
    if (at !== undefined && this.lines.length > 0) {
      const pause = Math.ceil((at - (this.#time ?? -Infinity)) / 1000)
      this.lines.push(`run ${Math.max(1, Math.min(pause, this.#longestPause))}ms`)
    }
    this.#time = at
    this.lines.push(line)
  }
}
