/**
 * The still part of the board, as a function of a play and a moment.
 *
 * Read along, a row is the log that a node keeps. Read down, a column shows whether a majority agrees.
 */
import { CLIENT, answerWords, requestAt, requestWords } from '../playback/client.js'
import {
  holders,
  isCut,
  isKnown,
  isRepaired,
  leaders,
  majority,
  roleOf,
  runs,
  shown,
  sides,
  voters,
  votes,
} from '../shared/cluster.js'
import { BEHIND_BAR, between, columnX, link } from './layout.js'
import { ballot, circle, entryMark, group, path, person, termClass, text } from './marks.js'
import { clusterAt, remarkAt } from '../playback/play.js'
import { ownVoters } from '../playback/reasons.js'
import { inGroups, inMilliseconds } from '../playback/sentence.js'
import { fitted, textWidth } from './widths.js'
import { h } from '../vendor/preact.js'
/** @import { Cluster, Member } from '../shared/cluster.js' */
/** @import { Layout } from './layout.js' */
/** @import { Mark } from './marks.js' */
/** @import { Play } from '../playback/play.js' */

/**
 * Draws everything that only changes when the cluster does.
 * @param {Play} play
 * @param {number} moment
 * @param {Layout} place
 * @returns {Mark}
 */
export function board(play, moment, place) {
  const cluster = clusterAt(play, moment)
  const [leader] = leaders(cluster)
  return group(
    {},
    headers(place),
    links(cluster, place),
    shown(cluster).map(member => row(play, moment, place, cluster, leader, member)),
    place.client > 0 && client(play, moment, place),
    !place.hidden.includes('majority') && counts(cluster, place, leader),
    place.size !== 'phone' && place.last > 0 && legend(place),
    walls(place),
  )
}

/**
 * Draws the client with its last request and the answer. It comes with the first word about it.
 * @param {Play} play
 * @param {number} moment
 * @param {Layout} place
 */
function client(play, moment, place) {
  const request = requestAt(play, moment)
  if (!request && !play.steps.some(step => step.moment <= moment && step.say?.includes('client'))) return null
  const y = place.rows[CLIENT]
  const x = place.size === 'phone' ? place.role + 48 : hasVotes(place) ? place.vote - 16 : place.log
  const size = place.small + (place.size === 'phone' ? 0.5 : 1.5)
  const room = place.width - place.padding - x
  /** @type {(words: string, y: number, look: string) => Mark} */
  const line = (words, y, look) => {
    // The story has the reason, which follows the colon.
    const said = textWidth(words, size, true) > room ? words.replace(/(?<=”): .*/, '') : words
    return text(x, y, size, fitted(said, size, room, true), { class: look })
  }
  return group(
    { class: 'client' },
    circle(place.disc, y, place.client),
    person(place.disc, y - place.client * 0.14, place.client * 2.3),
    text(place.role, y + place.text * 0.33, place.text, 'client', { class: 'role' }),
    request && [
      line(requestWords(request), y - size * 0.3, request.answer ? 'soft' : 'remark'),
      request.answer
        ? line(answerWords(request.answer.item), y + size, 'remark')
        : line('waits for the answer', y + size, 'soft'),
    ],
  )
}

/** @param {Layout} place */
export function headers(place) {
  const y = place.top - (place.size === 'phone' ? 12 : 14)
  const { labels, isWide } = indexLabels(place)
  return group(
    { class: 'soft' },
    hasVotes(place) &&
      !place.hidden.includes('majority') &&
      text(place.vote, y, place.small, 'vote', { class: 'middle' }),
    place.first > 1 && !place.isBar && !isWide && text(place.log - 8, y, place.small, '…', { class: 'end' }),
    labels.map(({ index, x }) => text(x, y, place.small, index, { class: 'middle' })),
    place.isBar && text(place.log, y, place.small, inGroups(place.first)),
    place.isBar && text(logEnd(place), y, place.small, inGroups(place.last), { class: 'end' }),
    numberColumns(place).map(({ label, end }) => text(end, y, place.small - 0.5, label, { class: 'end' })),
  )
}

/**
 * Returns as many labels of columns as fit, counted from the last, and whether the first takes the place of the `…`.
 * @param {Layout} place
 */
function indexLabels(place) {
  const { last, cell, small } = place
  // The widest digit, so that the labels stay put while the log grows.
  const width = textWidth('0', small) * String(last).length
  // Two digits fit above the narrowest cell.
  const step = last < 100 ? 1 : Math.ceil((width + 4) / (cell.width + cell.gap))
  const shift = Math.min(0, place.width - width / 2 - columnMiddle(place, last))
  const isInside = (/** @type {number} */ x) => x - width / 2 > place.log - 6
  const labels = indexes(place)
    .map(index => ({ index, x: columnMiddle(place, index) + shift }))
    .filter(({ index, x }) => index === last || ((last - index) % step === 0 && isInside(x)))
  return { labels, isWide: labels.some(({ x }) => !isInside(x)) }
}

/**
 * Returns whether there is a column that shows for whom each node voted.
 * @param {Layout} place
 */
export const hasVotes = place => place.size !== 'phone' && !place.isBar

/** @param {Layout} place */
const indexes = place =>
  place.isBar
    ? []
    : Array.from({ length: Math.max(0, place.last - place.first + 1) }, (_, i) => place.first + i)

/**
 * @param {Layout} place
 * @param {number} index
 */
const columnMiddle = (place, index) => columnX(place, index) + place.cell.width / 2

/** @param {Layout} place */
function numberColumns(place) {
  let end = place.width - place.padding - place.numbers
  return place.columns.map(([label, width]) => ({ label, end: (end += width) }))
}

/**
 * Draws the lines between nodes: all of them up to three nodes, else those of leaders and cut ones.
 * @param {Cluster} cluster
 * @param {Layout} place
 */
function links(cluster, place) {
  const groups = sides(place.ids, cluster.cut)
  const leads = (/** @type {number} */ id) => leaders(cluster).some(leader => leader.id === id)
  return pairs(place.ids).map(([a, b]) => {
    const cut = isCut(cluster.cut, a, b) || isCut(cluster.cut, b, a)
    const together = groups.some(side => side.includes(a) && side.includes(b))
    const isGone = [a, b].some(id => roleOf(cluster, cluster.members[id - 1]) === 'removed')
    if (isGone || !together || !(cut || place.ids.length <= 3 || leads(a) || leads(b))) return null
    return path(link(place, a, b).path, { key: `${a} ${b}`, class: cut ? 'link cut' : 'link' })
  })
}

/**
 * @param {number[]} ids
 * @returns {[number, number][]}
 */
export function pairs(ids) {
  /** @type {[number, number][]} */
  const all = []
  for (const a of ids) for (const b of ids) if (a < b) all.push([a, b])
  return all
}

/**
 * @param {Play} play
 * @param {number} moment
 * @param {Layout} place
 * @param {Cluster} cluster
 * @param {Member | undefined} leader
 * @param {Member} member
 */
function row(play, moment, place, cluster, leader, member) {
  const y = place.rows[member.id]
  const showsNext = leader && isRepaired(leader, member) && !place.hidden.includes('next')
  const next = showsNext ? nextX(place, leader.peers[member.id].next) : null
  return group(
    { key: member.id },
    disc(place, cluster, member, y, hasTimer(play, cluster, member)),
    hasVotes(place) &&
      runs(member) &&
      member.voted !== null &&
      ballot(place.vote, y, between(13, place.radius * 0.6, 26), `n${member.voted}`, member.term),
    place.isBar ? bar(place, member, y) : log(place, cluster, member, y),
    next !== null && path(`M${next} ${y + place.cell.height / 2 + 3}l5 8h-10z`, { class: 'ink' }),
    place.size !== 'phone' &&
      remark(remarkAt(play, member.id, moment) ?? ownVoters(cluster, member), place, member, next),
    numbers(place, leader, member, y),
    place.isBar && place.numbers > 0 && place.rowHeight > 100 && syncs(play, moment, place, member, y),
  )
}

/**
 * @param {Layout} place
 * @param {Cluster} cluster
 * @param {Member} member
 * @param {number} y
 * @param {boolean} isTimed
 */
function disc(place, cluster, member, y, isTimed) {
  const role = roleOf(cluster, member)
  const { radius, disc: x } = place
  const isNarrow = place.size === 'phone'
  const isSilent = role === 'unknown' && !cluster.barrier
  const word = role === 'pre-candidate' ? 'pre-vote' : role === 'quarantined' && isNarrow ? 'no vote' : role
  return group(
    {
      class: `node ${role} ${termClass(member.term)}${isTimed && member.role === 'follower' ? ' timed' : ''}`,
    },
    circle(x, y, radius),
    text(x, y + radius * 0.3, radius * 0.86, `n${member.id}`, { class: 'name' }),
    text(place.role, y - (isNarrow ? 0 : 1), place.text, word, { class: 'role' }),
    text(
      place.role,
      y + place.text * 1.05,
      place.small,
      !isSilent ? `term ${member.term}` : isNarrow ? 'no answer' : 'does not answer',
      { class: 'soft' },
    ),
  )
}

/**
 * Returns whether a node waits for its election timer. One that a script has stopped reports no deadline.
 * @param {Play} play
 * @param {Cluster} cluster
 * @param {Member} member
 */
export function hasTimer(play, cluster, member) {
  if (!runs(member) || !ASKS_FOR_VOTES.includes(member.role)) return false
  return member.deadline !== null || (play.began === null && ASKS_FOR_VOTES.includes(roleOf(cluster, member)))
}

const ASKS_FOR_VOTES = ['follower', 'pre-candidate', 'candidate']

/**
 * @param {Layout} place
 * @param {Cluster} cluster
 * @param {Member} member
 * @param {number} y
 */
function log(place, cluster, member, y) {
  const { width, height } = place.cell
  return indexes(place).map(index => {
    const entry = member.log.at(index)
    if (!entry) return null
    const state = index <= member.commit ? 'committed' : index <= member.durable ? 'durable' : 'written'
    const box = { x: columnX(place, index), y, width, height }
    const broken = cluster.broken?.cells.some(([node, at]) => node === member.id && at === index)
    return group(
      { key: index, class: broken ? 'broken' : undefined },
      entryMark(entry, state, box, { off: !runs(member) }),
    )
  })
}

/**
 * Draws a log as a bar: filled up to the commit index, outlined up to what is on disk.
 * @param {Layout} place
 * @param {Member} member
 * @param {number} y
 */
function bar(place, member, y) {
  const { height } = place.cell
  const x = (/** @type {number} */ index) => columnX(place, between(place.first, index + 1, place.last + 1))
  const [committed, durable] = [x(member.commit), x(member.durable)]
  const behind = place.last - member.durable
  const label = `${inGroups(behind)} behind`
  const room = place.width - place.padding - place.numbers - durable - BEHIND_BAR
  return group(
    { class: `bar ${termClass(member.term)}${runs(member) ? '' : ' off'}` },
    h('rect', { x: place.log, y: y - height / 2, width: committed - place.log, height }),
    durable > committed &&
      h('rect', {
        x: committed,
        y: y - height / 2 + 1.25,
        width: Math.max(1, durable - committed - 1.25),
        height: height - 2.5,
        class: 'durable',
      }),
    behind > (place.last - place.first + 1) / 5 &&
      textWidth(label, 18, true) <= room &&
      text(durable + BEHIND_BAR, y + 6, 18, label, { class: 'bold' }),
  )
}

/**
 * Returns where the next index that the leader tries begins, if it is shown.
 * @param {Layout} place
 * @param {number} next
 */
const nextX = (place, next) =>
  next < place.first || next > place.last + 1 ? null : columnX(place, next) - place.cell.gap / 2

/**
 * Writes the reason that a node gave a moment ago: below its log, or behind it where rows are low.
 * @param {{long: string, short: string} | null} said
 * @param {Layout} place
 * @param {Member} member
 * @param {number | null} next where the mark of the next index stands, which must stay free
 */
function remark(said, place, member, next) {
  if (!said) return null
  const y = place.rows[member.id]
  if (place.rowHeight < 58) {
    if (place.isBar) return null
    const x = Math.max(columnX(place, member.log.length + 1), place.log) + 8
    const size = place.small + 0.5
    const room = place.width - place.padding - place.numbers - x
    return text(x, y + place.small * 0.35, size, fitted(said.short, size, room, true), { class: 'remark' })
  }
  const size = place.small + (place.size === 'hall' ? 5 : place.rowHeight > 90 ? 2 : 0.5)
  const below = place.small * (place.rowHeight > (place.size === 'hall' ? 125 : 90) ? 1.55 : 1.1)
  const end = place.width - place.padding
  const free =
    next === null
      ? [[place.log, end]]
      : [
          [place.log, next - 8],
          [next + 12, end],
        ]
  for (const words of [said.long, said.short])
    for (const [x, until] of free)
      if (x + textWidth(words, size, true) <= until)
        return text(x, y + place.cell.height / 2 + below, size, words, { class: 'remark' })
  return null
}

/**
 * @param {Layout} place
 * @param {Member | undefined} leader
 * @param {Member} member
 * @param {number} y
 */
function numbers(place, leader, member, y) {
  const progress = member === leader ? undefined : leader?.peers[member.id]
  const grouped = (/** @type {number | undefined} */ value) => value !== undefined && inGroups(value)
  /** @type {Record<string, string | false>} */
  const values = {
    commit: isKnown(member) && grouped(member.commit),
    'on disk': isKnown(member) && grouped(member.durable),
    match: grouped(progress?.match),
    next: grouped(progress?.next),
    behind: grouped(Math.max(0, place.last - member.durable)),
    sync: member.sync > 0 && inMilliseconds(member.sync),
  }
  return numberColumns(place).map(({ label, end }) => {
    const value = values[label]
    return value && text(end, y + 5, 15, value, { class: runs(member) ? 'end strong' : 'end strong faint' })
  })
}

/** How many syncs are shown, how wide each is, and how high the longest, in pixels. */
const SYNCS = 64
const SYNC_WIDTH = 2
const SYNC_HEIGHT = 26

/** A sync that takes as long as this, or longer, has the full height, in microseconds. */
const LONGEST_SYNC = 80_000

/**
 * Draws how long the last syncs took, one bar for each report.
 * @param {Play} play
 * @param {number} moment
 * @param {Layout} place
 * @param {Member} member
 * @param {number} y
 */
function syncs(play, moment, place, member, y) {
  const all = play.syncs[member.id - 1]
  const end = all.findLastIndex(report => report.moment <= moment) + 1
  const latest = all.slice(Math.max(0, end - SYNCS), end)
  const left = place.width - place.padding - latest.length * SYNC_WIDTH
  const bars = latest.map(({ sync }, i) => {
    const height = between(1, (sync / LONGEST_SYNC) * SYNC_HEIGHT, SYNC_HEIGHT)
    return `M${left + (i + 0.5) * SYNC_WIDTH} ${y + 46}v${-height}`
  })
  return path(bars.join(''), { class: 'syncs', 'stroke-width': SYNC_WIDTH })
}

/**
 * Writes what a majority is, and how many voters hold each entry.
 * @param {Cluster} cluster
 * @param {Layout} place
 * @param {Member | undefined} leader
 */
function counts(cluster, place, leader) {
  const isPhone = place.size === 'phone'
  const y = place.height - (isPhone ? 12 : 14)
  const size = place.small + (isPhone ? 1 : 2)
  const needed = majority(cluster)
  const start = isPhone ? place.padding : place.role
  const count = (/** @type {number} */ x, /** @type {number} */ nodes) =>
    text(x, y, size, nodes, { class: nodes < needed ? 'middle soft' : 'middle bold' })
  const elected = cluster.members
    .filter(m => runs(m) && (m.role === 'leader' || m.role === 'candidate'))
    .sort((a, b) => b.term - a.term || votes(cluster, b) - votes(cluster, a))[0]
  return group(
    {},
    path(`M${start} ${y - size * 1.35}H${logEnd(place)}`, { class: 'rule' }),
    text(start, y, place.small, `majority: ${needed} of ${voters(cluster).length}`, { class: 'soft' }),
    elected && hasVotes(place) && count(place.vote, votes(cluster, elected)),
    indexes(place).map(index => {
      const entry = leader?.log.at(index) ?? cluster.members.map(m => m.log.at(index)).find(Boolean)
      return entry && count(columnMiddle(place, index), holders(cluster, index, entry))
    }),
  )
}

/** @param {Layout} place */
const logEnd = place =>
  Math.max(columnX(place, Math.max(place.last, place.first)) + place.cell.width, place.log)

const LEGEND = /** @type {const} */ ([
  ['committed', 'committed: final'],
  ['durable', 'on its disk'],
  ['written', 'written'],
])

/**
 * Explains the three states of an entry, as far as there is room.
 * @param {Layout} place
 */
function legend(place) {
  const y = place.height - 14
  const side = place.size === 'hall' ? 18 : 14
  let x = place.width - place.padding
  return LEGEND.map(([state, label]) => {
    const end = x
    x -= textWidth(label, place.small) + side + 6
    if (x < logEnd(place) + 12) return null
    const left = x
    x -= 20
    return group(
      { class: `sample ${state}` },
      h('rect', { x: left + 1, y: y - side + 2, width: side - 2, height: side - 2, rx: 2.5 }),
      text(end, y, place.small, label, { class: 'end soft' }),
    )
  })
}

/**
 * Draws where a partition separates the rows.
 * @param {Layout} place
 */
function walls(place) {
  const label = place.size === 'phone' ? 'no connection' : 'no message gets through'
  const size = place.small + 1
  const end = place.log + textWidth(label, size, true)
  return place.walls.map(y =>
    group(
      { class: 'wall', opacity: place.moved },
      path(`M${place.padding} ${y}H${place.log - 8}M${end + 10} ${y}H${place.width - place.padding}`),
      text(place.log, y + size * 0.35, size, label),
    ),
  )
}
