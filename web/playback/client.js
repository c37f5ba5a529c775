/**
 * The client of a script. A trace has only its answers, so its requests are read from the steps.
 */
import { leaders } from '../shared/cluster.js'
import { quoted, wordsOf } from '../shared/words.js'
/** @import { Cluster } from '../shared/cluster.js' */
/** @import { Flight } from './messages.js' */
/** @import { Play } from './play.js' */
/** @import { AnswerItem, StepItem } from '../shared/trace.js' */

/** The number of the client, among those of nodes. */
export const CLIENT = 0

/** How long a request or an answer flies, in seconds. */
export const CALL = 0.6

/**
 * What the client asks of the node `to`, from a moment on. A read has no value.
 * @typedef {{
 *   moment: number, at: number, to: number, value?: string, answer?: {moment: number, item: AnswerItem},
 * }} Request
 */

/**
 * Returns what a step asks for, one request after the other, or nothing if it is not the client's.
 * @param {StepItem} step
 * @param {Map<string, string[]>} named the values of earlier steps, by their `as=`
 */
function asked(step, named) {
  const [, background, verb, rest] =
    /^\s*(?:first .*? of )*(background +)?(submit|retry|read)\b(.*)/.exec(step.text) ?? []
  if (!verb) return null
  const { values, options } = wordsOf(rest)
  const option = (/** @type {string} */ key) => options.find(word => word.startsWith(key))?.slice(key.length)
  if (verb === 'submit') named.set(option('as=') ?? '', values)
  return {
    values:
      verb === 'read' ? [undefined] : verb === 'retry' ? [...(named.get(values[0]) ?? [])] : [...values],
    via: Number(/^n(\d)$/.exec(option('via=') ?? '')?.[1]),
    waits: !options.includes('nowait'),
    goesOn: background !== undefined,
  }
}

/**
 * Returns the requests of a play, in order.
 * @param {Pick<Play, 'items' | 'moments' | 'states'>} play
 * @returns {Request[]}
 */
export function requestsOf({ items, moments, states }) {
  /** @type {Request[]} */
  const requests = []
  const named = new Map()
  /** @type {(NonNullable<ReturnType<typeof asked>> & {last?: Request})[]} */
  let clients = []
  items.forEach((item, i) => {
    let moment = moments[i]
    if (item.kind === 'step')
      clients = clients
        .filter(client => client.goesOn && client.values.length > 0)
        .concat(asked(item, named) ?? [])
    else if (item.kind === 'answer') {
      const request = requests.findLast(({ value, answer }) => value === item.value && !answer)
      if (request) request.answer = { moment, item }
      // The client has found no leader to ask.
      else clients.find(({ values }) => values[0] === item.value)?.values.shift()
      moment = (moment + (moments[i + 1] ?? moment)) / 2
    }
    for (const client of clients) {
      const to = client.via || leaderOf(states[i])
      if (!to || (client.last && !client.last.answer)) continue
      for (const value of client.values.splice(0, client.waits ? 1 : Infinity))
        requests.push((client.last = { moment, at: item.at, to, value }))
    }
  })
  return requests
}

/** @param {Cluster} cluster */
const leaderOf = cluster => leaders(cluster).at(0)?.id

/**
 * Returns the flights of a request and of its answer. An outcome that is unknown is no message.
 * @param {Request} request
 * @param {(moment: number) => Cluster} clusterAt
 * @param {(moment: number) => number} nextAfter returns when the next thing is shown
 * @returns {Flight[]}
 */
export function callsOf(request, clusterAt, nextAfter) {
  const { moment, at, to, answer } = request
  /** @type {(leaves: number, type: string, from: number, to: number) => Flight} */
  const call = (leaves, type, from, to) => {
    const lands = Math.min(leaves + CALL, nextAfter(leaves))
    const message = { kind: /** @type {const} */ ('message'), at, from, to, term: 0, type }
    return { message, leaves, lands, ends: lands, waits: 0, matters: true, request }
  }
  const sent = call(moment, 'Request', CLIENT, to)
  if (!answer || answer.item.state === 'unknown') return [sent]
  const cluster = clusterAt(answer.moment)
  // A follower has redirected a write to the leader.
  const isRedirected = request.value !== undefined && cluster.members[to - 1].role !== 'leader'
  const from = (isRedirected && answer.item.state === 'ok' && leaderOf(cluster)) || to
  return [sent, call(answer.moment, 'Answer', from, CLIENT)]
}

/**
 * Returns the request that was sent or answered last, with its answer if that has come.
 * @param {Play} play
 * @param {number} moment
 * @returns {Request | undefined}
 */
export function requestAt({ requests }, moment) {
  const latest = (/** @type {Request} */ request) => request.answer?.moment ?? request.moment
  return requests
    .filter(request => request.moment <= moment)
    .map(request => (latest(request) <= moment ? request : { ...request, answer: undefined }))
    .sort((a, b) => latest(a) - latest(b))
    .at(-1)
}

/**
 * Returns what the client does, as the rest of a sentence.
 * @param {Request} request
 */
export const requestWords = ({ to, value }) =>
  value === undefined ? `asks n${to} for the values` : `asks n${to} to append ${quoted(value)}`

/**
 * Returns what the client learns, as the rest of a sentence.
 * @param {AnswerItem} answer
 */
export function answerWords({ value, values = [], state, text }) {
  if (value === undefined && state === 'ok') return `reads ${values.map(quoted).join(', ') || 'no value'}`
  const what = value === undefined ? 'the read' : quoted(value)
  if (state === 'ok') return `gets ok: ${what} is committed`
  const why = text.replace(`${state}: `, '').replace('DiskFull', 'the disk is full')
  const outcome = state === 'refused' ? `gets a refusal for ${what}` : `does not know the outcome of ${what}`
  return why === state ? outcome : `${outcome}: ${why}`
}
