/** What nodes report and scripts do, in sentences that need no knowledge of their logs' notation. */
import { CLIENT } from './client.js'
import { tableOf } from '../shared/cluster.js'
import { quoted, wordsOf } from '../shared/words.js'
/** @import { Cluster } from '../shared/cluster.js' */
/** @import { EventItem, MessageItem, StepItem } from '../shared/trace.js' */

/**
 * Writes `4@2` as "entry 4 of term 2".
 * @param {string} text
 */
export const spelledOut = text => text.replace(/(?:entry )?\b(\d+)@(\d+)\b/g, 'entry $1 of term $2')

/** @type {Record<string, string>} */
const PAPER_NAMES = {
  Vote: 'RequestVote',
  VoteReply: 'RequestVote reply',
  Append: 'AppendEntries',
  AppendReply: 'AppendEntries reply',
}

/** @param {number} id */
const nameOf = id => (id === CLIENT ? 'the client' : `n${id}`)

/**
 * Returns the kind of a message, and its way.
 * @param {MessageItem} message
 */
export const messageTitle = ({ type, from, to }) =>
  `${PAPER_NAMES[type] ?? type} from ${nameOf(from)} to ${nameOf(to)}`

/**
 * Returns whether a node has never had a vote with its disk.
 * @param {Cluster} cluster
 * @param {number} id
 */
export function isNew(cluster, id) {
  const { voters, vacant = [] } = tableOf(cluster)
  return !voters.includes(id) || vacant.includes(id)
}

/**
 * Nodes report in the style of a log. These rules make predicates of those lines, and apply in turn.
 * @type {[RegExp, string][]}
 */
const REWORDED = [
  [/^(pre-candidate|candidate|follower) in/, 'becomes a $1 in'],
  [/^leader in term/, 'becomes the leader of term'],
  [/^quarantined in/, 'is quarantined in'],
  [/^no leader heard from .*/, 'has heard no leader for too long: its election timer fires'],
  [/^heard from no majority: steps down.*/, 'hears no majority, and steps down'],
  [/^giving up leadership .*/, 'steps down, because its disk is stalled'],
  [/^stepping down/, 'steps down'],
  [/^lost the connection/, 'loses the connection'],
  [/^gave up/, 'gives up'],
  [/^dropped a message of/, 'drops a message from'],
  [/^appended/, 'appends'],
  [/^vote denied for (n\d+)/, 'denies $1 its vote'],
  [/the vote of this term went to/, 'it has voted for'],
  [
    /the candidate's log is not up-to-date, the voter's ends at/,
    'its own log is more up to date, ending with',
  ],
  [/the candidate's term is behind/, 'that term is over'],
  [/(n\d+) leads and was heard from/, 'it still hears the leader $1'],
  [/the voter asks for itself/, 'it asks for votes itself'],
  [
    /^refused entries of (n\d+): this log does not hold (.*) \(it ends at 0\)/,
    'refuses entries from $1: it lacks $2, as its log is empty',
  ],
  [/^refused entries of (n\d+): this log does not hold/, 'refuses entries from $1: it lacks'],
  [/ \(it ends at (\d+)\)/, ', as its log ends at entry $1'],
  [/ \(it has term (\d+) there.*/, ', and has one of term $1 there'],
  [/^backtracking next index for (n\d+) from/, 'backtracks for $1 from entry'],
  [/^cut entr/, 'deletes its entr'],
  [/^committed up to/, 'commits the log up to entry'],
  [/^heartbeat interval is now ([\d.]+)/, 'now sends a heartbeat every $1 '],
  [/^heartbeat interval is as usual/, 'has the usual heartbeat interval again'],
  [/^((?:re)?admitted): this disk fills the node's slot now/, 'is $1 with its new disk'],
  [/it had acknowledged up to/, 'it had confirmed the log up to entry'],
  [/^this node /, ''],
  [/this node has/, 'it has'],
  [
    /^the log ended in a write .*/,
    'finds a torn write at the end of its log, which it had never acknowledged',
  ],
  [/^the disk is full/, 'has a full disk'],
  [/^there is space on the disk/, 'has space on its disk'],
  [/^(?=(n\d+|the|a|entry) )/, 'notes that '],
]

/**
 * Returns what the story says behind the name of the node.
 * @param {EventItem} item
 * @param {Cluster} cluster the cluster after the event
 */
export function wording({ event, node, fields, text }, cluster) {
  if (event === 'stderr') return text
  const about = fields.peer === undefined ? node : Number(String(fields.peer).slice(1))
  const line = spelledOut(text)
    // Nobody can tell disks by their numbers.
    .replace(/ \(was \d+\)| as [\da-f]{8}$| \([\da-f]{8}\)/, '')
    .replace(new RegExp(`^n${node} `), '')
  const plain = REWORDED.reduce((words, [from, to]) => words.replace(from, to), line)
  if (isNew(cluster, about)) return plain.replace(/readmi(?=tted|ssion)/g, 'admi')
  // To the leader, a disk that has lost any file is another disk.
  return plain.replace('comes with another disk', 'has lost data')
}

/** What the steps of the first lessons do. The others only wait or check. @type {[RegExp, string][]} */
const DEEDS = [
  [/^elect (n\d).*/, '$1 starts an election.'],
  [/^crash (n\d).*/, '$1 crashes.'],
  [/^restart (n\d).*/, '$1 starts again.'],
  [/^wipe (n\d) log.*/, 'The log of $1 is deleted.'],
  [/^cut (n\d) \|.*/, '$1 is cut off from the others.'],
  [/^heal.*/, 'The network works again.'],
  [/^thaw all.*/, 'The election timers run from now on.'],
  [/^hold (n\d)->(n\d).*/, 'The network holds back the messages from $1 to $2.'],
  [/^release.*/, 'The network delivers the messages that it has held back.'],
  [/^deliver .*/, 'The network delivers one message that it has held back.'],
  [/^delay (n\d)->(n\d) ([1-9]\d*)ms$/, 'A message from $1 to $2 will take $3 ms longer.'],
]

/**
 * Returns a step as a sentence, for readers who have not met the script. It is empty if nothing is done.
 * @param {StepItem} step
 */
export function deedOf({ text }) {
  const line = text.trim().replace(/^(first \S+ of |background )+/, '')
  if (line.startsWith('submit '))
    return `The client submits ${wordsOf(line.slice('submit '.length)).values.map(quoted).join(', ')}.`
  const rule = DEEDS.find(([pattern]) => pattern.test(line))
  return rule ? line.replace(...rule) : ''
}
