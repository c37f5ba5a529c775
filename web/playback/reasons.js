/** What a node says about itself, where the picture alone does not show why it did something. */
import { isNew } from './wording.js'
/** @import { Cluster, Member } from '../shared/cluster.js' */
/** @import { EventItem } from '../shared/trace.js' */

/**
 * Returns the reason for an event in the words of its node, or null where the picture is enough.
 * `short` is for rows without room below them.
 * @param {EventItem} item
 * @param {Cluster} cluster the cluster after the event
 * @returns {{long: string, short: string} | null}
 */
export function reasonOf(item, cluster) {
  const { fields } = item
  const self = cluster.members[item.node - 1]
  switch (item.event) {
    case 'vote_denied':
    case 'pre_vote_denied': {
      const [short, detail] = denial(String(fields.reason), self, memberNamed(cluster, fields.to))
      return { long: `No vote for ${fields.to}: ${short}${detail}.`, short: `No: ${short}` }
    }
    case 'append_rejected': {
      const term = memberNamed(cluster, fields.leader)?.log.at(Number(fields.prev))?.term
      const own = self.log.at(Number(fields.prev))?.term
      if (own !== undefined && own !== term)
        return {
          long: `I cannot add that: my entry ${fields.prev} is of term ${own}${term ? `, not ${term}` : ''}.`,
          short: `No: my ${fields.prev} is of term ${own}`,
        }
      const ofTerm = term ? ` of term ${term}` : ''
      return {
        long: `I cannot add that: I have no entry ${fields.prev}${ofTerm}.`,
        short: `No: I have no entry ${fields.prev}`,
      }
    }
    case 'truncated':
      return truncation(Number(fields.from), Number(fields.to))
    case 'leader_lost':
      return plain(`I lost the connection to ${fields.leader}`)
    case 'election_timeout':
      return { long: 'I have heard no leader for too long.', short: 'I hear no leader' }
    case 'quorum_lost':
      return { long: 'I hear no majority: I step down.', short: 'I hear no majority' }
    case 'disk_stalled':
      return { long: 'My disk does not answer: I step down.', short: 'My disk does not answer' }
    case 'rejoin_asked':
      if (isNew(cluster, self.id)) return { long: 'I am new here. May I come in?', short: 'I am new here' }
      return { long: 'I lost my state. May I come back?', short: 'I lost my state' }
    case 'readmitted':
      return plain(isNew(cluster, self.id) ? 'I have the log, and no vote yet' : 'I have a vote again')
    case 'state_lost':
      if (isNew(cluster, Number(String(fields.peer).slice(1)))) return null
      return {
        long: `${fields.peer} has lost data: what it had confirmed does not count.`,
        short: `${fields.peer} has lost data`,
      }
    default:
      return null
  }
}

/**
 * Returns whom a node takes for the voters, for as long as the nodes differ in this.
 * @param {Cluster} cluster
 * @param {Member} member
 */
export function ownVoters({ members }, member) {
  const counts = (/** @type {Member} */ m) => m.up && m.role !== 'quarantined' && m.table !== undefined
  const names = (/** @type {Member} */ m) => m.table?.voters.map(id => `n${id}`).join(' ')
  if (!counts(member) || members.filter(counts).every(m => names(m) === names(member))) return null
  return { long: `By my log, the voters are ${names(member)}.`, short: `Voters: ${names(member)}` }
}

/** @param {string} text */
const plain = text => ({ long: `${text}.`, short: text })

/**
 * Returns the reason for a refused vote, and what more can be said about it.
 * @param {string} reason
 * @param {Member} self
 * @param {Member | undefined} candidate
 * @returns {[string, string]}
 */
function denial(reason, self, candidate) {
  switch (reason) {
    case 'old-log': {
      const mine = self.log.at(self.log.length)?.term
      const theirs = candidate?.log.at(candidate.log.length)?.term
      return mine === theirs
        ? ['my log is longer', `, it ends at ${self.log.length}`]
        : ['my log is newer', `, it ends with term ${mine}`]
    }
    case 'already-voted':
      return self.voted === null
        ? ['I voted already in this term', '']
        : [`I voted for n${self.voted}`, ' in this term']
    case 'leader-alive':
      return ['I still hear the leader', '']
    case 'old-term':
      return ['its term is over', '']
    default:
      return ['I ask for votes myself', '']
  }
}

/**
 * @param {number} from
 * @param {number} to
 */
function truncation(from, to) {
  return from === to
    ? { long: `I drop entry ${from}: the leader has another one there.`, short: `I drop entry ${from}` }
    : {
        long: `I drop entries ${from} to ${to}: the leader has others there.`,
        short: `I drop ${from} to ${to}`,
      }
}

/**
 * @param {Cluster} cluster
 * @param {string | number} name
 */
const memberNamed = (cluster, name) => cluster.members.find(member => `n${member.id}` === name)
