/** What one can press on the board: nodes, links, messages, and the place for the next value. */
import { isCut, leaders, roleOf, shown } from '../shared/cluster.js'
import { pairs } from './board.js'
import { messageName } from './fields.js'
import { BEHIND_BAR, columnX, link } from './layout.js'
import { gestures, newcomer } from '../playback/script.js'
import { h } from '../vendor/preact.js'
/** @import { Cluster } from '../shared/cluster.js' */
/** @import { Layout } from './layout.js' */
/** @import { Flight } from '../playback/messages.js' */
/** @import { Spot } from './paused.js' */
/** @import { Fault } from '../playback/script.js' */

/**
 * What the hand holds: the selected node, a value that is being written for it, or a message at a moment.
 * @typedef {{node: number | null, isWriting: boolean, flight?: Flight, moment?: number}} Hand
 */

/**
 * `run` goes on with lines of the lab's language, `submit` with a value for a node. `write` opens the
 * field for a value: for this node if it leads, else for the leader. `inspect` pauses, and shows a message.
 * @typedef {{
 *   run(lines: string[], fault?: Fault): void, submit(value: string, node: number): void, hold(hand: Hand): void,
 *   write(node: number | null): void, inspect(flight: Flight): void,
 * }} HandActions
 */

/** The least side of what one presses with a finger, and of `+` behind a bar. */
const TOUCH = 44
const LEAST = 28

/** @type {Hand} */
export const EMPTY_HAND = { node: null, isWriting: false }

/**
 * Draws the buttons that lie over the drawing. Nodes are buttons only in a lab.
 * @param {Cluster} cluster
 * @param {Layout} place
 * @param {Hand} hand
 * @param {HandActions} actions
 * @param {{isLab: boolean, takesLines: boolean, isTercet: boolean, isAsking: boolean}} offer
 */
export function hands(cluster, place, hand, actions, { isLab, takesLines, isTercet, isAsking }) {
  return [
    (isLab ? shown(cluster) : []).map(member => {
      const side = Math.max(2 * place.radius, Math.min(TOUCH, place.rowHeight))
      const left = place.disc - side / 2
      const style = box(
        left,
        place.rows[member.id] - side / 2,
        Math.max(side, place.vote - place.disc - 20),
        side,
      )
      const isHeld = hand.node === member.id && !hand.isWriting
      return h('button', {
        key: member.id,
        class: 'disc',
        style,
        'aria-expanded': isHeld,
        'aria-label': `n${member.id}, ${roleOf(cluster, member)}`,
        onClick: () => actions.hold(isHeld ? EMPTY_HAND : { node: member.id, isWriting: false }),
      })
    }),
    // Below the choices of a question it would look like one of them.
    isLab && isTercet && !isAsking && !place.hidden.includes('script') && nextNode(cluster, place, actions),
    takesLines &&
      leaders(cluster).map(leader => nextValue(place, leader.id, leader.log.length + 1, hand, actions)),
    hand.node !== null &&
      place.ids.includes(hand.node) &&
      !hand.isWriting &&
      toolbar(cluster, place, hand.node, actions, isTercet),
  ]
}

/**
 * Draws a button over each message of a paused step.
 * @param {Spot[]} spots
 * @param {number} moment
 * @param {Hand} hand
 * @param {HandActions} actions
 */
export const messageHands = (spots, moment, hand, actions) =>
  spots.map(({ flights: [flight], x, y, radius }) => {
    const name = messageName(flight, moment)
    const reach = radius + 2
    return h('button', {
      key: `message ${flight.message.from} ${flight.message.to}`,
      style: box(x - reach, y - reach, 2 * reach, 2 * reach),
      title: name,
      'aria-label': name,
      'aria-expanded': flight === hand.flight,
      onClick: () => (flight === hand.flight ? actions.hold(EMPTY_HAND) : actions.inspect(flight)),
    })
  })

/**
 * Draws the button that adds a node, above the others.
 * @param {Cluster} cluster
 * @param {Layout} place
 * @param {HandActions} actions
 */
function nextNode(cluster, place, actions) {
  const node = newcomer(cluster)
  const width = place.size === 'hall' ? 76 : 64
  const style = {
    ...box(place.role - 12, place.top - (place.size === 'phone' ? 27 : 32), width, 24),
    fontSize: `${Math.max(13, place.small)}px`,
  }
  return (
    node &&
    h(
      'button',
      {
        key: 'newcomer',
        class: 'newcomer',
        style,
        'aria-label': `Add ${node}`,
        onClick: () => actions.run([`add ${node} nowait`]),
      },
      `add ${node}`,
    )
  )
}

/**
 * Draws `+` after a leader's log, or the field for a value.
 * @param {Layout} place
 * @param {number} node
 * @param {number} index
 * @param {Hand} hand
 * @param {HandActions} actions
 */
function nextValue(place, node, index, hand, actions) {
  const height = place.isBar ? Math.max(LEAST, place.cell.height) : place.cell.height
  const width = place.isBar ? height : place.cell.width
  const left = columnX(place, index) + (place.isBar ? BEHIND_BAR : 0)
  const top = place.rows[node] - height / 2
  const fontSize = `${height * 0.44}px`
  if (!hand.isWriting || hand.node !== node) {
    return h(
      'button',
      {
        key: `add ${node}`,
        class: 'add',
        style: { ...box(left, top, Math.min(width, height), height), fontSize },
        'aria-label': `Write a value through n${node}`,
        onClick: () => actions.write(node),
      },
      '+',
    )
  }
  return h('input', {
    key: `value ${node}`,
    style: { ...box(left, top, Math.max(width, 84), height), fontSize },
    autocomplete: 'off',
    spellcheck: false,
    'aria-label': `A value for n${node}`,
    ref: (/** @type {HTMLInputElement | null} */ input) => input?.focus(),
    onBlur: () => actions.hold(EMPTY_HAND),
    onKeyDown: (/** @type {KeyboardEvent & {currentTarget: HTMLInputElement}} */ event) => {
      const { value } = event.currentTarget
      if (event.key === 'Escape' || event.key === 'Enter') event.currentTarget.blur()
      if (event.key === 'Enter' && value !== '') actions.submit(value, node)
    },
  })
}

/**
 * Draws what one can do to a node.
 * @param {Cluster} cluster
 * @param {Layout} place
 * @param {number} node
 * @param {HandActions} actions
 * @param {boolean} isTercet
 */
function toolbar(cluster, place, node, actions, isTercet) {
  const [y, apart] = [place.rows[node], place.radius + 8]
  // The board cuts off what leaves it.
  const edge = y > place.height / 2 ? { bottom: `${place.height - y + apart}px` } : { top: `${y + apart}px` }
  const style = { left: `${place.disc - place.radius}px`, ...edge }
  return h(
    'div',
    { key: 'toolbar', role: 'toolbar', 'aria-label': `What to do to n${node}`, style },
    gestures(cluster, node, isTercet).map(({ name, key, lines }) =>
      h(
        'button',
        { key: name, onClick: () => actions.run(lines) },
        name,
        h('kbd', { 'aria-hidden': true }, key),
      ),
    ),
  )
}

/**
 * Draws the wide, unseen lines that cut or heal a link.
 * @param {Cluster} cluster
 * @param {Layout} place
 * @param {HandActions} actions
 */
export function linkHands(cluster, place, actions) {
  return pairs(place.ids).map(([a, b]) => {
    const cut = isCut(cluster.cut, a, b) || isCut(cluster.cut, b, a)
    return h(
      'path',
      {
        key: `${a} ${b}`,
        d: link(place, a, b).path,
        onClick: () => actions.run([cut ? 'heal' : `cut n${a} | n${b}`]),
      },
      h('title', null, cut ? 'heal all links' : `cut the link between n${a} and n${b}`),
    )
  })
}

/**
 * @param {number} left
 * @param {number} top
 * @param {number} width
 * @param {number} height
 */
const box = (left, top, width, height) => ({
  left: `${left}px`,
  top: `${top}px`,
  width: `${width}px`,
  height: `${height}px`,
})
