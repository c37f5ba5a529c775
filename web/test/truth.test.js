/** Each sentence about a message is checked against what the nodes did, in every lesson. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { entriesOf, meaning } from '../board/fields.js'
import { stage } from '../playback/play.js'
import { simulator } from '../playback/simulator.js'
import { simulatorBytes } from './module.js'

const source = await simulator(await simulatorBytes())

const REQUESTS = {
  AppendReply: ['Append', 'Head'],
  LearnerReply: ['Append', 'Head', 'Heartbeat'],
  HeartbeatReply: ['Heartbeat'],
}

const DENIALS = {
  'that term is over': 'old-term',
  'its own log is more up to date': 'old-log',
  'it has voted for another node': 'already-voted',
  'it still hears the leader': 'leader-alive',
  'it asks for votes itself': 'rival',
}

/** What a run shows of one message: the items before it, and who was down until it was lost. */
function evidence(play, message) {
  const before = play.items.slice(0, play.items.indexOf(message))
  const events = kind =>
    before.filter(item => item.kind === 'event' && item.node === message.from && item.event === kind)
  const requests = () =>
    before.filter(
      item =>
        REQUESTS[message.type]?.includes(item.type) &&
        item.from === message.to &&
        item.to === message.from &&
        item.arrives <= message.at,
    )
  const isDown = id =>
    play.states.some(
      ({ members }, i) =>
        !members[id - 1].up && play.items[i].at <= message.lost && !(play.items[i + 1]?.at < message.at),
    )
  return { events, requests, isDown, sender: play.states[before.length].members[message.from - 1] }
}

/** Each kind of sentence, and whether it is true of a message. */
const CLAIMS = [
  [
    /^asks n\d for its vote in term (\d+)$/,
    ({ events }, _, term) => events('became_candidate').some(event => event.term === Number(term)),
  ],
  [/^asks whether n\d would vote for it/, ({ events }) => events('became_pre_candidate').length > 0],
  [
    /^votes for (n\d)$/,
    ({ events }, { term }, to) => events('vote_granted').some(it => it.fields.to === to && it.term === term),
  ],
  [/^would vote for (n\d)$/, ({ events }, _, to) => events('pre_vote_granted').at(-1).fields.to === to],
  [
    /^denies (n\d) its vote: (.+)$/,
    ({ events }, _, to, why) =>
      events('vote_denied').findLast(it => it.fields.to === to).fields.reason === DENIALS[why],
  ],
  [
    /^would not vote for (n\d): (.+)$/,
    ({ events }, _, to, why) =>
      events('pre_vote_denied').findLast(it => it.fields.to === to).fields.reason === DENIALS[why],
  ],
  [
    /^(asks n\d to append|tells n\d that it (still )?leads|tells n\d where the trimmed|tells n\d to start)/,
    ({ events }, { term }) => events('became_leader').some(event => event.term === term),
  ],
  [
    /^refuses: n\d’s term is over, and it is term (\d+) now$/,
    ({ requests, sender }, { prev }, term) =>
      requests().findLast(it => it.type === 'Head' || it.prev === prev)?.term < Number(term) &&
      sender.term === Number(term),
  ],
  [
    /^refuses: it lacks n\d’s entry (\d+)$/,
    ({ events, requests }, { term }, index) =>
      requests().findLast(it => it.prev === Number(index)).term === term &&
      events('append_rejected').some(it => it.fields.prev === Number(index) && /it ends at/.test(it.text)),
  ],
  [
    /^refuses: its entry (\d+) is of another term/,
    ({ events }, _, index) =>
      events('append_rejected').some(it => it.fields.prev === Number(index) && /it has term/.test(it.text)),
  ],
  [/^has n\d’s log on disk up to entry (\d+)$/, ({ sender }, _, last) => sender.log.length >= Number(last)],
  [/^confirms that it hears/, ({ sender }, { term, to }) => sender.term === term && sender.leader === to],
  [/^tells n\d the index at which it may read$/, (_, { ok }) => ok === true],
  [/^cannot confirm the read/, (_, { ok }) => ok === false],
  [/^asks n\d to admit its disk$/, ({ sender }) => sender.role === 'quarantined'],
  [/^asks n\d for the index at which it may read$/, (_, { type }) => type === 'ReadIndex'],
  [/^asks n\d whether the cluster exists already$/, (_, { type }) => type === 'Form'],
  [/damaged entry$/, (_, { type }) => type.startsWith('Fetch')],
]

/** Each reason for a loss that names a node, and whether it is true. */
const LOSSES = {
  'It is lost: the receiver is down, or restarts meanwhile.': ({ isDown }, { to }) => isDown(to),
  'It is lost: its sender crashes.': ({ isDown }, { from }) => isDown(from),
}

/** Returns what is wrong with the words for a message, if anything. */
function untruth(play, message) {
  const flight = { message, leaves: play.clock.whenLeaving(message.at), waits: 0 }
  const [sentence, loss] = meaning(flight, flight.leaves)
  const deed = sentence.replace(/^n\d (.*)\.$/, '$1')
  const known = evidence(play, message)
  const [pattern, isTrue] = CLAIMS.find(([pattern]) => pattern.test(deed)) ?? []
  if (!pattern) return `nothing checks “${sentence}”`
  if (!isTrue(known, message, ...pattern.exec(deed).slice(1))) return sentence
  if (LOSSES[loss]?.(known, message) === false) return loss
  const foreign = entriesOf(play, flight).some(({ term }) => term > message.term || term < message.prev_term)
  return foreign ? 'its entries' : undefined
}

for (const { name, text } of await source.scenarios())
  test(`in ${name}, each message is described as it happened`, async () => {
    for (const branch of (await source.load(text)).branches) {
      const play = stage(branch)
      const messages = play.items.filter(item => item.kind === 'message')
      const wrong = messages.map(message => [untruth(play, message), message]).filter(([why]) => why)
      assert.equal(JSON.stringify(wrong.slice(0, 2)), '[]', branch.name)
    }
  })

test('a leader whose term is over is told so, and not that an entry is missing', async () => {
  const { text } = (await source.scenarios()).find(({ name }) => name === 'zombie-leader')
  const { items } = (await source.load(text)).branches[0]
  const healed = items.slice(items.findIndex(item => item.kind === 'step' && item.text.startsWith('heal')))
  const message = healed.find(item => item.kind === 'message' && item.from === 2 && item.ok === false)
  assert.equal(meaning({ message, waits: 0 }, 0)[0], 'n2 refuses: n1’s term is over, and it is term 2 now.')
})
