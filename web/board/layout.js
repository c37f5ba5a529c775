/**
 * Where things are on the board: a row for each node, a column for each index.
 */
import { CLIENT } from '../playback/client.js'
import { leaders, runs, shownIds, sides } from '../shared/cluster.js'
import { isBusy } from '../playback/play.js'
import { textWidth } from './widths.js'
/** @import { Cluster } from '../shared/cluster.js' */
/** @import { Detail } from '../course/details.js' */
/** @import { Play } from '../playback/play.js' */
/** @import { Entry } from '../shared/trace.js' */

/** @typedef {'desk' | 'hall' | 'phone'} Size */

/** A column of numbers at the right: its label and its width. @typedef {[string, number]} Column */

/**
 * All lengths are in pixels.
 * - `ids`: the nodes that have a row
 * - `rowHeight` is the room that each node has, `gap` the room between two sides of a partition
 * - `disc`, `role`, `vote`: where these begin or, for discs and votes, have their centre
 * - `cell`: the size of an entry, and the room between two
 * - `first`, `last`: the indexes of the columns that are shown
 * - `isBar`: a log is one bar, and `cell.width` the width of one index, which may be less than a pixel
 * - `rows`: the centre of each node's row by its number, now; `settled`: when nothing moves any more
 * - `walls`: where messages between two sides stop
 * - `client`: the radius of the client, whose row is above the others, or 0 if it has none
 * @typedef {{
 *   size: Size, ids: number[], width: number, height: number, top: number, padding: number,
 *   rowHeight: number, radius: number, disc: number, bulge: number, role: number, vote: number,
 *   log: number, cell: {width: number, height: number, gap: number}, first: number, last: number, isBar: boolean,
 *   text: number, small: number, columns: Column[], numbers: number,
 *   rows: number[], settled: number[], walls: number[], moved: number, client: number, hidden: Detail[],
 * }} Layout
 */

const ROOM = {
  desk: { padding: 32, top: 32, bottom: 41, gap: 40, row: 176, role: 112, vote: 64, text: 18, small: 14 },
  hall: { padding: 28, top: 34, bottom: 40, gap: 40, row: 190, role: 146, vote: 70, text: 23, small: 17 },
  phone: { padding: 16, top: 26, bottom: 30, gap: 26, row: 92, role: 74, vote: 0, text: 15, small: 12.5 },
}

/** The height of the client's row, and the least height that it must leave to each of the others. */
const CLIENT_ROW = { desk: 58, hall: 70, phone: 50 }
const BESIDE_CLIENT = 50

/** The details that columns of numbers belong to. @type {Record<string, Detail>} */
export const DETAIL_OF = { commit: 'commit', 'on disk': 'commit', match: 'next', next: 'next' }

/** The least height of a row. A board that is too low for it scrolls. */
export const LOWEST_ROW = 40

/** The least width of a board with columns of numbers. */
const WITH_NUMBERS = 820

/** The columns are as wide as their labels need. */
const COLUMN_SCALE = { desk: 1, hall: 1.2, phone: 0.72 }

/** The radius of a vote that flies at the left of the discs, where there is no column for votes. */
export const BESIDE_DISC = 10

/** @type {Column[]} */
const NUMBERS = [
  ['commit', 56],
  ['on disk', 56],
  ['match', 50],
  ['next', 44],
]

/** The same for long logs; the last column stands beside bars. @type {Column[]} */
const LONG_NUMBERS = [
  ['commit', 66],
  ['on disk', 66],
  ['match', 62],
  ['next', 62],
  ['behind', 58],
]

/** @type {Column} */
const SYNC = ['sync', 66]

/** How many indexes a bar can stand for. */
const SCALES = [500, 1000, 2000, 5000, 10_000, 20_000, 50_000]

/** How long rows take to move apart, in seconds. */
export const ROWS_MOVE = 0.6

/**
 * `still`: rows jump. `hidden`: what is left out. `taught`: what is shown even without room for all numbers.
 * @typedef {{size: Size, width: number, height: number, still: boolean, hidden?: Detail[], taught?: Detail}} View
 */

/**
 * @param {Play} play
 * @param {Cluster} cluster
 * @param {number} moment
 * @param {View} view
 * @returns {Layout}
 */
export function layout(play, cluster, moment, view) {
  const { size, width, height, hidden = [], taught } = view
  const ids = shownIds(cluster)
  const nodes = ids.length
  const { padding, text, small } = ROOM[size]
  const above = clientRow(play, cluster, view)
  const top = ROOM[size].top + above
  const rows = rowPlaces(play, cluster, moment, { ...view, top })
  rows.rows[CLIENT] = rows.settled[CLIENT] = above * 0.42
  const { rowHeight } = rows
  const nodePlace = nodePlaces(nodes, rowHeight, size)
  /** @type {(list: Column[]) => Column[]} */
  const columnsOf = list => {
    const known = list.filter(([label]) => !hidden.includes(DETAIL_OF[label]))
    if (size === 'desk' && width >= WITH_NUMBERS)
      return cluster.members.some(m => m.sync > 0) ? [...known, SYNC] : known
    return known
      .filter(([label]) => taught && DETAIL_OF[label] === taught && label !== 'on disk')
      .map(([label, wide]) => [label, wide * COLUMN_SCALE[size]])
  }
  const roomFor = (/** @type {Column[]} */ list) =>
    width - padding - nodePlace.log - (list.length > 0 ? widthOf(list) + (size === 'phone' ? 4 : 18) : 0)
  let columns = columnsOf(
    cluster.members.some(m => m.log.length >= 1000) ? LONG_NUMBERS.slice(0, 4) : NUMBERS,
  )
  const tallest = cellHeight(rowHeight, nodes, size)
  let cells = isBusy(play, moment) ? null : logColumns(cluster, roomFor(columns), tallest, size)
  if (!cells) {
    columns = columnsOf(LONG_NUMBERS)
    nodePlace.log -= ROOM[size].vote
    cells = barColumns(cluster, roomFor(columns), between(16, rowHeight * 0.3, 48))
  }
  return {
    size,
    ids,
    width,
    height,
    top,
    padding,
    hidden,
    client: Math.min(above * 0.36, nodePlace.radius),
    columns,
    numbers: widthOf(columns),
    ...rows,
    ...nodePlace,
    ...cells,
    text: size === 'hall' ? between(17, rowHeight * 0.3, text) : Math.min(text, rowHeight * 0.34),
    small: size === 'hall' ? between(14, rowHeight * 0.24, small) : Math.min(small, rowHeight * 0.28),
  }
}

/**
 * Returns the height of the client's row: 0 if the play has no client, or the nodes need the room.
 * @param {Play} play
 * @param {Cluster} cluster
 * @param {View} view
 */
function clientRow({ requests }, cluster, { size, height }) {
  const ids = shownIds(cluster)
  // One partition more or less must not make the client come and go.
  const gaps = gapOf(ids.length, size) * Math.max(1, sides(ids, cluster.cut).length - 1)
  const left = height - ROOM[size].top - ROOM[size].bottom - gaps - ids.length * BESIDE_CLIENT
  return requests.length > 0 && left >= CLIENT_ROW[size] ? CLIENT_ROW[size] : 0
}

/** @param {Column[]} columns */
const widthOf = columns => columns.reduce((sum, [, width]) => sum + width, 0)

/**
 * Returns where the rows are now: they move apart where a partition begins.
 * @param {Play} play
 * @param {Cluster} cluster
 * @param {number} moment
 * @param {View & {top: number}} view
 */
function rowPlaces({ cuts }, cluster, moment, view) {
  const ids = shownIds(cluster)
  const { rows: settled, ...place } = rowsOf(ids, cluster.cut, view)
  const cut = cuts.findLast(change => change.moment <= moment)
  const moved = cut && !view.still ? easeOut((moment - cut.moment) / ROWS_MOVE) : 1
  const before = cut && moved < 1 ? rowsOf(ids, cut.before, view).rows : settled
  const rows = settled.map((y, id) => before[id] + (y - before[id]) * moved)
  return { ...place, rows, settled, moved }
}

/**
 * Returns where rows stand under these cuts: they share the height that partitions leave.
 * @param {number[]} ids
 * @param {Cluster['cut']} cut
 * @param {View & {top: number}} view
 */
function rowsOf(ids, cut, { size, height, top }) {
  const { bottom, row } = ROOM[size]
  const gap = gapOf(ids.length, size)
  const groups = sides(ids, cut)
  const rowHeight = Math.min(row, (height - top - bottom - gap * (groups.length - 1)) / ids.length)
  const centre =
    size === 'phone' ? 0.5 : size === 'hall' ? 0.44 : rowHeight > 110 ? 0.48 : rowHeight < 66 ? 0.4 : 0.46
  const rows = [0]
  const walls = []
  let y = top
  for (const group of groups) {
    if (y > top) {
      walls.push(y + gap / 2 - 4)
      y += gap
    }
    for (const id of group) {
      rows[id] = y + rowHeight * centre
      y += rowHeight
    }
  }
  return { rowHeight, rows, walls }
}

/**
 * Returns where a row has its disc, its role, its vote and its log.
 * @param {number} nodes
 * @param {number} rowHeight
 * @param {Size} size
 */
function nodePlaces(nodes, rowHeight, size) {
  const { padding, role: roleWidth, vote: voteWidth } = ROOM[size]
  const radius = between(
    15,
    rowHeight * (size === 'hall' ? 0.3 : nodes > 3 ? 0.27 : 0.22),
    size === 'hall' ? 46 : 34,
  )
  const bulge = size === 'phone' ? 6 : nodes > 5 ? 9 : nodes > 4 ? 13 : 15
  const disc = Math.max(padding + (nodes > 2 ? bulge * (nodes - 1) : 0), 2 * BESIDE_DISC + 4) + radius
  const role = disc + radius + (size === 'phone' ? 8 : 14)
  const vote = role + roleWidth + voteWidth / 2 - 8
  return { radius, bulge, disc, role, vote, log: role + roleWidth + voteWidth + (size === 'phone' ? 0 : 8) }
}

/**
 * Returns the room between two sides of a partition.
 * @param {number} nodes
 * @param {Size} size
 */
const gapOf = (nodes, size) => (nodes > 5 && size !== 'phone' ? 30 : ROOM[size].gap)

/**
 * Returns the height of the drawing: the room that there is, unless its rows would be too low.
 * @param {Cluster} cluster
 * @param {Size} size
 * @param {number | null} room null where the whole page scrolls, and gives what is needed
 */
export function boardHeight(cluster, size, room, hasClient = false) {
  const ids = shownIds(cluster)
  const { top, bottom } = ROOM[size]
  const row = room !== null ? LOWEST_ROW : ids.length < 5 ? 84 : 58
  const gaps = gapOf(ids.length, size) * (sides(ids, cluster.cut).length - 1)
  const client = hasClient && room === null ? CLIENT_ROW[size] : 0
  return Math.max(room ?? 0, client + top + bottom + ids.length * row + gaps)
}

/**
 * @param {number} rowHeight
 * @param {number} nodes
 * @param {Size} size
 */
function cellHeight(rowHeight, nodes, size) {
  const share = size === 'hall' ? 0.66 : nodes > 5 ? 0.57 : nodes > 3 ? 0.62 : 0.5
  return between(24, rowHeight * share, size === 'hall' ? 104 : 78)
}

/** The least width of a cell, and the least size of the letters in it. */
const SMALLEST_CELL = {
  desk: { narrowest: 28, letters: 11.5 },
  hall: { narrowest: 40, letters: 17 },
  phone: { narrowest: 15, letters: 10.5 },
}

/** The room beside a value in its cell. */
export const CELL_PADDING = 10

/**
 * Returns the size of the cells, and the indexes that fit: the end of the logs is shown.
 * One more cell is kept free for the next value. Returns null if the part that differs does not fit.
 * @param {Cluster} cluster
 * @param {number} room
 * @param {number} height
 * @param {Size} size
 */
function logColumns(cluster, room, height, size) {
  const last = Math.max(...cluster.members.map(m => m.log.length))
  const needed = Math.max(last, 1, ...leaders(cluster).map(({ log }) => log.length + 1))
  const value = widestValue(cluster, last)
  const wanted = between(size === 'phone' ? 5 : 6, needed, 60)
  let width = between(height, (value * 0.42 + 0.34) * height, height * 2)
  let gap = between(4, height * 0.13, 9)
  let fit = Math.floor((room + gap) / (width + gap))
  if (fit < wanted) {
    const { narrowest, letters } = SMALLEST_CELL[size]
    gap = size === 'phone' ? 2 : 5
    const least = Math.max(narrowest, value * letters + CELL_PADDING)
    fit = between(1, Math.floor((room + gap) / (least + gap)), wanted)
    width = Math.max(narrowest, (room + gap) / fit - gap)
    height = Math.min(height, Math.max(width, 30))
  }
  const differing = last - Math.min(...cluster.members.map(m => (runs(m) ? m.log.length : last)))
  if (differing > fit) return null
  const known = Math.min(last, ...cluster.members.filter(m => m.log.length > 0).map(m => m.log.first))
  const first = Math.max(1, needed - fit + 1, known)
  return { cell: { width, height, gap }, first, last, isBar: false }
}

/** The room between a bar and what stands behind it, in pixels. */
export const BEHIND_BAR = 12

/**
 * Makes each log a bar, all on one scale. A square is kept free for the next value.
 * @param {Cluster} cluster
 * @param {number} width
 * @param {number} height
 */
function barColumns({ members }, width, height) {
  const last = Math.max(...members.map(m => m.log.length))
  const differing = last - Math.min(...members.map(m => (runs(m) ? m.durable : last)))
  const room = Math.max(1, width - height - BEHIND_BAR)
  const scale = SCALES.find(indexes => indexes > differing * 1.2) ?? last
  const first = Math.max(1, last - scale + 1)
  return { cell: { width: room / (last - first + 1), height, gap: 0 }, first, last, isBar: true }
}

/** Values that are wider than this are cut short, in font sizes. */
const WIDEST_VALUE = 4.3

/**
 * Returns the width of the widest of the last eight values, in font sizes.
 * @param {Cluster} cluster
 * @param {number} last
 */
function widestValue(cluster, last) {
  let widest = 0
  for (const { log } of cluster.members)
    for (let i = Math.max(1, last - 7); i <= log.length; i++) widest = Math.max(widest, faceWidth(log.at(i)))
  return Math.min(widest, WIDEST_VALUE)
}

/**
 * Returns the width of what is written on an entry, in font sizes. Changes and streams have two lines of smaller letters.
 * @param {Entry | undefined} entry
 */
function faceWidth(entry) {
  const word = entry?.member?.[1] ?? entry?.streams?.[0][0]
  return word ? 0.8 * textWidth(word, 1, true) : textWidth(face(entry), 1, true)
}

/**
 * Returns what is written on an entry.
 * @param {Entry | undefined} entry
 */
export function face(entry) {
  if (!entry || entry.noop || entry.session) return ''
  if (entry.member) return `n${entry.member[0]} ${entry.member[1]}`
  if (entry.streams) return entry.streams.map(([name, count]) => `${name} ×${count}`).join(', ')
  if (entry.readmit) return `+n${entry.readmit}`
  if (entry.value?.trim() === '') return `“${entry.value}”`
  return entry.value ?? String(entry.term)
}

/**
 * Returns where the column of an index begins.
 * @param {Layout} place
 * @param {number} index
 */
export const columnX = (place, index) =>
  place.log + (index - place.first) * (place.cell.width + place.cell.gap)

/**
 * The line between two nodes: straight between neighbours, else a curve at the left.
 * `at` returns the point at a part of the way.
 * @param {Layout} place
 * @param {number} from
 * @param {number} to
 * @param {number} [further] how much further left it runs
 */
export function link(place, from, to, further = 0) {
  const [start, end] = [place.rows[from], place.rows[to]]
  const rows = Math.abs(place.settled[from] - place.settled[to]) / place.rowHeight
  const [low, high] = [from, to].map(id => place.settled[id]).sort((a, b) => a - b)
  const passes = place.ids.some(id => low < place.settled[id] && place.settled[id] < high)
  const bend = further + (passes ? place.bulge * (rows - 1) * 1.33 + place.radius * 1.1 : 0)
  const x = place.disc
  const [near, far] = [start + (end - start) * 0.2, start + (end - start) * 0.8]
  return {
    path:
      bend === 0
        ? `M${x} ${start}L${x} ${end}`
        : `M${x} ${start}C${x - bend} ${near} ${x - bend} ${far} ${x} ${end}`,
    /** @param {number} part */
    at(part) {
      const rest = 1 - part
      const [a, b, c, d] = [rest ** 3, 3 * rest ** 2 * part, 3 * rest * part ** 2, part ** 3]
      return { x: x - (b + c) * bend, y: a * start + b * near + c * far + d * end }
    },
  }
}

/**
 * @param {number} low
 * @param {number} value
 * @param {number} high
 */
export const between = (low, value, high) => Math.max(low, Math.min(value, high))

/** @param {number} part */
const easeOut = part => (part >= 1 ? 1 : 1 - (1 - Math.max(0, part)) ** 3)
