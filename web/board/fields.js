/** A message in words, and its fields by their names in Figure 2 of the Raft paper. */
import { CLIENT, answerWords, requestWords } from '../playback/client.js'
import { face } from './layout.js'
import { clusterAt } from '../playback/play.js'
import { isHeld } from '../playback/stops.js'
import { messageTitle } from '../playback/wording.js'
import { quoted } from '../shared/words.js'
/** @import { Flight } from '../playback/messages.js' */
/** @import { Play } from '../playback/play.js' */
/** @import { Entry, MessageItem } from '../shared/trace.js' */

/** How many entries of a message are named. */
const NAMED = 4

/** What the fields mean whose names do not say it. @type {Record<string, string>} */
export const GLOSSES = {
  prevLogIndex: 'the entry before the new ones',
  prevLogTerm: 'its term',
  leaderCommit: 'committed up to here',
  lastLogIndex: 'the candidate’s last entry',
  lastLogTerm: 'its term',
  matchIndex: 'the logs agree up to here',
}

/** @type {Record<string, string>} */
const DENIALS = {
  'old-term': 'that term is over',
  'old-log': 'its own log is more up to date',
  'already-voted': 'it has voted for another node',
  'leader-alive': 'it still hears the leader',
  rival: 'it asks for votes itself',
}

/** @type {Record<string, string>} */
const LOSSES = {
  cut: 'the link is cut',
  dropped: 'the network drops it',
  down: 'the receiver is down, or restarts meanwhile',
  reset: 'there is no connection',
}

/**
 * Returns the kind of a message, its way, and whether it is held or lost.
 * @param {Flight} flight
 * @param {number} moment
 */
export function messageName(flight, moment) {
  const { lost } = flight.message
  const fate = isHeld(flight, moment) ? ', held' : lost === undefined ? '' : ', lost'
  return messageTitle(flight.message) + fate
}

/**
 * Returns the first entries of a message, as far as its sender's log is known.
 * @param {Play} play
 * @param {Flight} flight
 * @returns {Entry[]}
 */
export function entriesOf(play, { message: { from, prev = 0, entries = 0 }, leaves }) {
  const entryAt = (/** @type {number} */ i) => clusterAt(play, leaves).members[from - 1].log.at(prev + 1 + i)
  return Array.from({ length: Math.min(entries, NAMED) }, (_, i) => entryAt(i) ?? []).flat()
}

/**
 * Says what a message means, and why it does not arrive.
 * @param {Flight} flight
 * @param {number} moment
 * @returns {[string, string]}
 */
export function meaning(flight, moment) {
  const { message, request } = flight
  if (request) {
    const answer = message.to === CLIENT && request.answer
    return [`The client ${answer ? answerWords(answer.item) : requestWords(request)}.`, '']
  }
  const why = !isHeld(flight, moment) && loss(message)
  return [`n${message.from} ${deed(message)}.`, why ? `It is lost: ${why}.` : '']
}

/**
 * @param {MessageItem} message
 * @returns {string | undefined}
 */
function loss({ why = '', held, released }) {
  // A held message waits at its sender, and goes with it.
  return why === 'down' && held !== undefined && released === undefined ? 'its sender crashes' : LOSSES[why]
}

/**
 * Says why a node refuses entries or a heartbeat. A program of the user may refuse without a reason.
 * @param {MessageItem} reply
 */
function refusal({ to, term, reason, prev }) {
  if (reason === 'old-term') return `refuses: n${to}’s term is over, and it is term ${term} now`
  if (reason === 'too-short') return `refuses: it lacks n${to}’s entry ${prev}`
  if (reason === 'other-term') return `refuses: its entry ${prev} is of another term than n${to}’s`
  return `refuses the request of n${to}`
}

/** @param {MessageItem} message */
function deed(message) {
  const { type, to: receiver, term, ok, reason = '', prev, entries, last } = message
  const to = `n${receiver}`
  const why = DENIALS[reason] ? `: ${DENIALS[reason]}` : ''
  switch (type) {
    case 'Vote':
      return `asks ${to} for its vote in term ${term}`
    case 'PreVote':
      return `asks whether ${to} would vote for it in term ${term}`
    case 'VoteReply':
      return ok ? `votes for ${to}` : `denies ${to} its vote${why}`
    case 'PreVoteReply':
      return ok ? `would vote for ${to}` : `would not vote for ${to}${why}`
    case 'Append': {
      const after = prev ? `after entry ${prev}` : 'at the start of its log'
      if (entries) return `asks ${to} to append ${entries === 1 ? 'an entry' : `${entries} entries`} ${after}`
      return `tells ${to} that it leads${prev ? `, and asks whether ${to} has its entry ${prev}` : ''}`
    }
    case 'AppendReply':
    case 'LearnerReply':
      if (ok === false) return refusal(message)
      return last ? `has ${to}’s log on disk up to entry ${last}` : `confirms that it hears ${to}`
    case 'Heartbeat':
      return `tells ${to} that it still leads, and what is committed`
    case 'HeartbeatReply':
      return ok === false ? refusal(message) : `confirms that it hears ${to}`
    case 'TimeoutNow':
      return `tells ${to} to start an election at once`
    case 'ReadIndex':
      return `asks ${to} for the index at which it may read`
    case 'ReadIndexReply':
      return ok === false ? `cannot confirm the read of ${to}` : `tells ${to} the index at which it may read`
    case 'Rejoin':
      return `asks ${to} to admit its disk`
    case 'Head':
      return `tells ${to} where the trimmed log begins`
    case 'Fetch':
      return `asks ${to} for a copy of a damaged entry`
    case 'FetchReply':
      return `tells ${to} what it has of the damaged entry`
    case 'Form':
      return `asks ${to} whether the cluster exists already`
    default:
      return `sends ${to} a message of the kind ${type}`
  }
}

/**
 * Returns the names and values of the fields that a message has.
 * @param {Play} play
 * @param {Flight} flight
 * @returns {[string, string][]}
 */
export function fieldsOf(play, flight) {
  const { message, request } = flight
  const { type, term, ok, prev, prev_term, entries, last, last_term, commit } = message
  const named = entriesOf(play, flight).map(entry =>
    entry.value === undefined ? face(entry) || 'no-op' : quoted(entry.value),
  )
  if (named.length < (entries ?? 0)) named.push(`… ${entries} in all`)
  const isVote = type.includes('Vote')
  const fields = request
    ? { value: request.value, outcome: message.to === CLIENT ? request.answer?.item.state : undefined }
    : {
        term,
        [isVote ? 'voteGranted' : 'success']: ok,
        prevLogIndex: prev,
        prevLogTerm: prev_term,
        entries: entries === undefined ? undefined : `[${named.join(', ')}]`,
        [isVote ? 'lastLogIndex' : 'matchIndex']: last,
        lastLogTerm: last_term,
        leaderCommit: commit,
      }
  return Object.entries(fields).flatMap(([name, value]) =>
    value === undefined ? [] : [/** @type {[string, string]} */ ([name, String(value)])],
  )
}
