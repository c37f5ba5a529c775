/** The marks of the drawing: small functions that return elements of SVG. */
import { h } from '../vendor/preact.js'
import { CELL_PADDING, between, face } from './layout.js'
import { fitted, textWidth } from './widths.js'
/** @import { ComponentChildren, VNode } from 'preact' */
/** @import { Request } from '../playback/client.js' */
/** @import { Entry, MessageItem } from '../shared/trace.js' */

/** @typedef {VNode<any>} Mark */
/** @typedef {Record<string, unknown>} Props */

/**
 * @param {number} x
 * @param {number} y
 * @param {number} size
 * @param {ComponentChildren} content
 * @param {Props} [props]
 */
export const text = (x, y, size, content, props) => h('text', { x, y, 'font-size': size, ...props }, content)

/**
 * @param {number} x
 * @param {number} y
 * @param {number} r
 * @param {Props} [props]
 */
export const circle = (x, y, r, props) => h('circle', { cx: x, cy: y, r, ...props })

/**
 * @param {string} d
 * @param {Props} [props]
 */
export const path = (d, props) => h('path', { d, ...props })

/**
 * @param {Props} props
 * @param {ComponentChildren[]} children
 */
export const group = (props, ...children) => h('g', props, ...children)

/**
 * Returns the class that gives a mark the colour of a term: there are six.
 * @param {number} term
 */
export const termClass = term => `t${term && ((term - 1) % 6) + 1}`

/**
 * An entry, with its middle at (0, y).
 * Dashed: written. Outlined: on this node's disk. Filled: this node knows that it is committed.
 * @param {Entry} entry
 * @param {'written' | 'durable' | 'committed'} state
 * @param {{x: number, y: number, width: number, height: number}} box `x` is the left edge
 * @param {{off?: boolean, plain?: boolean}} options `off`: its node is down; `plain`: without its term
 * @returns {Mark}
 */
export function entryMark(entry, state, { x, y, width, height }, { off = false, plain = false } = {}) {
  const edge = state === 'committed' ? 0 : 1.25
  const value = face(entry)
  const hasTerm = !plain && height > 30 && value !== '' && (entry.value ?? entry.readmit) !== undefined
  const size = Math.min(
    height * (value.length > 2 && height > 40 ? 0.34 : 0.5),
    Math.max(10, (width - CELL_PADDING) / textWidth(value, 1, true)),
  )
  const middle = x + width / 2
  const lowered = entry.value !== undefined && height > 30 ? height * 0.04 : 0
  return group(
    {
      class: `entry ${state} ${termClass(entry.term)}${off ? ' off' : ''}${entry.damaged ? ' damaged' : ''}`,
    },
    h('rect', {
      x: x + edge,
      y: y - height / 2 + edge,
      width: width - 2 * edge,
      height: height - 2 * edge,
      rx: Math.min(7, height * 0.14),
    }),
    entry.member
      ? change(entry.member, { x: middle, y, width, height })
      : entry.streams
        ? records(entry.streams, { x: middle, y, width, height })
        : entry.session
          ? person(middle, y, Math.min(width, height))
          : value === ''
            ? path(`M${middle - height * 0.14} ${y}h${height * 0.28}`, { class: 'dash' })
            : text(
                middle,
                y + size * 0.35 + lowered,
                size,
                fitted(value, size, width - CELL_PADDING + 2, true),
                {
                  class: 'value',
                },
              ),
    (hasTerm ||
      ((entry.member || entry.streams) && Math.min(width, height) > 46 && !plain) ||
      ((entry.noop || entry.session) && height > 30 && !plain)) &&
      text(x + height * 0.1 + 1, y - height * 0.23, between(9, height * 0.22, 15), entry.term, {
        class: 'number',
      }),
  )
}

/**
 * Writes a change of a member in two lines: the node, and what becomes of it.
 * @param {[number, string]} member
 * @param {{x: number, y: number, width: number, height: number}} box `x` is the middle
 */
function change([node, word], { x, y, width, height }) {
  const size = (/** @type {string} */ line, /** @type {number} */ share) =>
    Math.min(Math.max(10.5, height * share), (width - 6) / textWidth(line, 1, true))
  const [large, small] = [size(`n${node}`, 0.32), size(word, 0.25)]
  const first = y + (height > 46 ? height * 0.06 : -1)
  return [
    text(x, first, large, `n${node}`, { class: 'value' }),
    text(x, first + small, small, word, { class: 'value' }),
  ]
}

/**
 * Writes the records of streams in two lines: the first stream, and its count. A `+` stands for the others.
 * @param {[string, number][]} streams
 * @param {{x: number, y: number, width: number, height: number}} box `x` is the middle
 */
function records([[name, count], ...others], { x, y, width, height }) {
  const lines = [name, `×${count}${others.length > 0 ? ' +' : ''}`]
  const widest = Math.max(...lines.map(line => textWidth(line, 1, true)))
  const size = Math.max(10, Math.min(height * 0.27, (width - 8) / widest))
  const first = y + (height > 46 ? height * 0.08 : -1)
  return lines.map((line, i) =>
    text(x, first + i * size * 1.05, size, fitted(line, size, width - 4, true), { class: 'value' }),
  )
}

/**
 * A head and shoulders: a word would look like a value.
 * @param {number} x
 * @param {number} y
 * @param {number} size
 */
export function person(x, y, size) {
  const r = size * 0.1
  const head = `M${x} ${y + r * 0.3}a${r} ${r} 0 1 1 0.1 0z`
  return path(`${head}M${x - 2 * r} ${y + 2.6 * r}a${2 * r} ${1.8 * r} 0 0 1 ${4 * r} 0z`, {
    class: 'person',
  })
}

/**
 * A follower's answer to entries: a tick, or a cross if it refuses them.
 * @param {number} x
 * @param {number} y
 * @param {number} r
 * @param {boolean} isOk
 */
export const receiptMark = (x, y, r, isOk) =>
  group(
    { class: isOk ? 'receipt yes' : 'receipt' },
    circle(x, y, r),
    path(isOk ? `M${x - 5} ${y}l4 4l7 -8` : `M${x - 4} ${y - 4}l8 8m0 -8l-8 8`),
  )

/**
 * A cross where a message was lost.
 * @param {number} x
 * @param {number} y
 * @param {number} size
 */
export const cross = (x, y, size) =>
  path(`M${x - size} ${y - size}l${2 * size} ${2 * size}m0 ${-2 * size}l${-2 * size} ${2 * size}`, {
    class: 'cross',
  })

/**
 * The name of a node that got a vote, or that asks for one.
 * @param {number} x
 * @param {number} y
 * @param {number} r
 * @param {string} label
 * @param {number} term
 * @param {string} [kind]
 */
export const ballot = (x, y, r, label, term, kind = '') =>
  group(
    { class: `ballot ${termClass(term)} ${kind}` },
    circle(x, y, r),
    text(x, y + r * 0.33, r * 0.93, label, { class: 'middle' }),
  )

/**
 * A candidate's request, or the answer to it.
 * @param {number} x
 * @param {number} y
 * @param {number} r
 * @param {MessageItem} message
 */
export function voteMark(x, y, r, { type, from, term, ok }) {
  const isReply = type.endsWith('Reply')
  const label = !isReply ? `n${from}` : ok ? '✓' : '✕'
  return ballot(x, y, r, label, term, isReply && ok ? 'yes' : type === 'PreVote' ? 'flying pre' : 'flying')
}

/**
 * The client's request, or the answer to it. It has no term, and so no colour.
 * @param {number} x
 * @param {number} y
 * @param {number} r
 * @param {Pick<MessageItem, 'type'>} message
 * @param {Pick<Request, 'value' | 'answer'>} request
 */
export function callMark(x, y, r, { type }, { value = '?', answer }) {
  const label = type === 'Request' ? value : answer?.item.state === 'refused' ? 'no' : 'ok'
  const size = Math.max(9, Math.min(r * 1.1, (1.7 * r) / textWidth(label, 1, true)))
  return group(
    { class: 'call' },
    h('rect', { x: x - r, y: y - r, width: 2 * r, height: 2 * r, rx: r * 0.5 }),
    text(x, y + size * 0.33, size, fitted(label, size, 2 * r, true), { class: 'middle bold' }),
  )
}
