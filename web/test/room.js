/** Finds texts of a drawing that have too little room. */
import { textWidth } from '../board/widths.js'
/** @import { ComponentChildren, VNode } from 'preact' */

/** The room that a text, a cell or a disc takes. @typedef {{text?: string, left: number, right: number, top: number, bottom: number}} Box */

/** How far two boxes may overlap, in pixels. */
const TOLERANCE = 0.5

/** Classes of texts that page.css makes bold, and of those that stand around their `x`. */
const BOLD = /\b(bold|remark|name|value|strong|number)\b/
const MIDDLE = /\b(middle|name|value)\b/

/**
 * Returns what is wrong with the texts of a drawing: one leaves the drawing, lies over another one, or
 * crosses the edge of a cell or a disc.
 * @param {ComponentChildren} drawn
 * @param {number} width
 * @param {number} height
 */
export function crowded(drawn, width, height) {
  const boxes = boxesOf(drawn)
  const all = { left: 0, right: width, top: 0, bottom: height }
  return boxes.flatMap((box, i) => {
    if (!box.text) return []
    const others = boxes.filter((other, j) => (other.text ? j > i : !isInside(box, other)))
    const hit = others.find(other => overlaps(box, other))
    return [
      ...(isInside(box, all) ? [] : [`“${box.text}” leaves the drawing`]),
      ...(hit ? [`“${box.text}” lies over ${hit.text ? `“${hit.text}”` : 'an edge'}`] : []),
    ]
  })
}

/**
 * @param {ComponentChildren} drawn
 * @returns {Box[]}
 */
function boxesOf(drawn) {
  if (Array.isArray(drawn)) return drawn.flatMap(boxesOf)
  if (!drawn || typeof drawn !== 'object') return []
  const { type, props } = /** @type {VNode<Record<string, any>>} */ (drawn)
  const { x, y, width, height, cx, cy, r, class: look = '' } = props
  if (type === 'rect') return [{ left: x, right: x + width, top: y, bottom: y + height }]
  if (type === 'circle') return [{ left: cx - r, right: cx + r, top: cy - r, bottom: cy + r }]
  if (type !== 'text') return boxesOf(props.children)
  const size = props['font-size']
  const text = String(props.children)
  const length = textWidth(text, size, BOLD.test(look))
  const left = MIDDLE.test(look) ? x - length / 2 : /\bend\b/.test(look) ? x - length : x
  return [{ text, left, right: left + length, top: y - size * 0.7, bottom: y }]
}

/**
 * @param {Box} a
 * @param {Box} b
 */
const overlaps = (a, b) =>
  Math.min(a.right, b.right) - Math.max(a.left, b.left) > TOLERANCE &&
  Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top) > TOLERANCE

/**
 * @param {Box} a
 * @param {Box} b
 */
const isInside = (a, b) =>
  Math.min(a.left - b.left, b.right - a.right, a.top - b.top, b.bottom - a.bottom) >= -TOLERANCE
