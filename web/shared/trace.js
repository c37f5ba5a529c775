/**
 * What a run reports, as data: the items of a trace, and how its text is read.
 *
 * A trace has one JSON object per line, in the order of time.
 * The simulator sends all of it at once; live nodes send the same items one by one.
 */

/**
 * An entry of a log. It holds a value, or it is a leader's first entry (`noop`), or it gives a
 * node its vote back (`readmit`), or a client says who it is (`session`), or it changes a `member`.
 * Or it has records of named `streams`: a name and a count for each of at most three.
 * An entry of a `given` log may have no value.
 * @typedef {{term: number, value?: string, streams?: [string, number][], noop?: boolean, readmit?: number, member?: [number, string], session?: boolean, damaged?: boolean}} Entry
 */

/** A live node that is `forming` waits for the others. @typedef {'forming' | 'follower' | 'pre-candidate' | 'candidate' | 'leader' | 'quarantined'} Role */

/**
 * What a leader knows about a follower: `match` is the last index that both have,
 * `next` the index that the leader sends next.
 * @typedef {{match: number, next: number}} Progress
 */

/**
 * The members, by the log of one node. `joining` nodes get a vote when they have the log, and `learners`
 * get none. `vacant` voters wait for a new disk.
 * @typedef {{voters: number[], joining?: number[], learners?: number[], vacant?: number[]}} Table
 */

/**
 * The state of a node after a change. If its log changed, `log` replaces everything from index
 * `from` on. A trimmed log begins with the index `first`. `sync` is the longest sync of its disk since the last state, in microseconds; only live
 * nodes report it.
 * @typedef {{
 *   kind: 'state', at: number, node: number, up: boolean, paused: boolean, role: Role,
 *   term: number, voted: number | null, leader: number | null, commit: number, durable: number,
 *   deadline: number | null, peers: Record<string, Progress>, first?: number, from?: number, log?: Entry[], sync?: number,
 *   table?: Table, health?: {level: number, text: string},
 * }} StateItem
 */

/**
 * A message, reported when it is sent, with all that becomes of it: it arrives, it is lost,
 * or it is held until the end of the run.
 * @typedef {{
 *   kind: 'message', at: number, from: number, to: number, term: number, type: string,
 *   ok?: boolean, reason?: string, prev?: number, prev_term?: number, entries?: number,
 *   last?: number, last_term?: number, commit?: number, arrives?: number, lost?: number, why?: string, held?: number,
 *   released?: number,
 * }} MessageItem
 */

/**
 * The links that are cut, as sender and receiver: all of them, or those on which `node` sends.
 * @typedef {{kind: 'link', at: number, node?: number, cut: [number, number][]}} LinkItem
 */

/**
 * A program of the user gets the input that it answers wrongly. If that is a message, `message` says how many
 * messages of the branch come before it.
 * @typedef {{kind: 'fault', at: number, node: number, input: string, message?: number}} FaultItem
 */

/** A step has succeeded on live nodes. `at` is when it began. @typedef {{kind: 'done', at: number, text: string}} DoneItem */

/** A live node does not answer. @typedef {{kind: 'away', at: number, node: number, why: string}} AwayItem */

/** So many items of a live node were lost. @typedef {{kind: 'gap', at: number, node: number, missed: number}} GapItem */

/**
 * This page hears nothing of live nodes: because of a `barrier`, or else because none answers. `since` is a
 * time of day.
 * @typedef {{kind: 'silence', at: number, since: string, barrier?: import('./barrier.js').Barrier}} SilenceItem
 */

/**
 * A line of the script begins. If it is not `ok`, it is the last, and `found` says what was there
 * instead of what it expects.
 * @typedef {{kind: 'step', at: number, line?: number, text: string, ok: boolean, found?: string}} StepItem
 */

/** @typedef {{kind: 'say', at: number, text: string}} SayItem */
/** @typedef {{kind: 'ask', at: number, question: string, options: string[], answer: string, because?: string}} AskItem */

/**
 * What a client was told.
 * @typedef {{
 *   kind: 'answer', at: number, value?: string, values?: string[],
 *   state: 'ok' | 'refused' | 'unknown', text: string,
 * }} AnswerItem
 */

/** A line that a step prints. @typedef {{kind: 'told', at: number, text: string}} ToldItem */

/**
 * An invariant of Raft is broken. `cells` are the entries that contradict each other, as node and
 * index.
 * @typedef {{
 *   kind: 'broken', at: number, invariant: string, text: string, cells: [number, number][],
 * }} BrokenItem
 */

/**
 * Something happened on a node. The kinds are those of the lab's language. Live nodes count them in
 * `seq`.
 * @typedef {{
 *   kind: 'event', event: string, at: number, node: number, term: number,
 *   fields: Record<string, string | number>, text: string, told?: boolean, seq?: number,
 * }} EventItem
 */

/**
 * @typedef {StateItem | MessageItem | LinkItem | StepItem | SayItem | AskItem | AnswerItem
 *   | ToldItem | BrokenItem | FaultItem | DoneItem | EventItem | AwayItem | GapItem | SilenceItem} Item
 */

/**
 * One straight line of a script: its steps before the fork, and one branch. `time` is when it ends.
 * @typedef {{name: string, nodes: number, time: number, items: Item[]}} Branch
 */

/**
 * An error in a script. `text` is the line, `column` counts its characters from 1.
 * @typedef {{line: number, column: number, found: string, message: string, suggestion?: string, text: string}} ScriptError
 */

/**
 * A run: `head` has the lines of the script before its first step. `program` is the command that ran as
 * every node, if that was not Tercet.
 * @typedef {{
 *   title: string, cite: string, seed: number, head: string, program?: string, branches: Branch[], errors: ScriptError[],
 * }} Trace
 */

const KINDS = new Set(
  'state message link step say ask answer told broken fault done away gap silence'.split(' '),
)

/**
 * Reads a trace. What comes after the end of a script, the final check, is left out unless it fails.
 * Links that are cut one by one, with nothing in between, are cut at once.
 * @param {string} text
 * @returns {Trace}
 */
export function parseTrace(text) {
  /** @type {Trace} */
  const trace = { title: '', cite: '', seed: 1, head: '', branches: [], errors: [] }
  /** Where the final check of each branch begins, and when. @type {Map<Branch, [number, number]>} */
  const ends = new Map()
  for (const line of text.split('\n')) {
    if (line.trim() === '') continue
    const item = JSON.parse(line)
    const branch = trace.branches.at(-1)
    if (item.kind === 'run') {
      const { title = '', cite = '', seed = 1, head = '', program } = item
      Object.assign(trace, { title, cite, seed, head }, program && { program })
    } else if (item.kind === 'error') trace.errors.push(item)
    else if (item.kind === 'branch')
      trace.branches.push({ name: item.name ?? '', nodes: item.nodes, time: 0, items: [] })
    else if (branch) {
      branch.time = item.at
      if (item.kind === 'link' && branch.items.at(-1)?.kind === 'link' && !ends.has(branch))
        branch.items.pop()
      if (item.kind !== 'end') branch.items.push(asItem(item))
      else if (!ends.has(branch)) ends.set(branch, [branch.items.length, item.at])
    }
  }
  for (const [branch, [length, time]] of ends)
    if (branch.items.slice(length).some(item => item.kind === 'step' && item.ok))
      Object.assign(branch, { time, items: branch.items.slice(0, length) })
  return trace
}

/**
 * Returns an error that has no place in a script.
 * @param {string} message
 * @returns {ScriptError}
 */
export const plainError = message => ({ line: 0, column: 1, found: '', text: '', message })

/**
 * Gives events on nodes, whose kinds are many, one kind of item.
 * @param {any} item
 * @returns {Item}
 */
export function asItem(item) {
  return KINDS.has(item.kind) ? item : { fields: {}, ...item, kind: 'event', event: item.kind }
}
