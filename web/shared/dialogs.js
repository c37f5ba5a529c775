/** What opens over the page: the help, the diagnosis, and a text to copy by hand. */
import { h } from '../vendor/preact.js'
/** @import { ComponentChildren } from 'preact' */

/**
 * @param {string} heading
 * @param {ComponentChildren} content
 * @param {() => void} close
 */
export const dialog = (heading, content, close) => [
  h('header', null, h('h2', { id: 'heading' }, heading), h('button', { onClick: close }, 'Close')),
  content,
]

/** What a row of the help needs: nothing, the lab, Tercet's own nodes, or both. */
const [ALWAYS, LAB, TERCET, BOTH] = [0, 1, 2, 3]

/** @type {[string, string, number][]} */
const LINES = [
  ['submit a b', 'append the values a and b', ALWAYS],
  ['read', 'read what is committed', TERCET],
  ['transfer to=n2', 'hand the leadership over', TERCET],
  ['elect n2', 'let the election timer of n2 fire', LAB],
  ['crash n1, restart n1', 'kill a node, start it again', LAB],
  ['cut n1 | n2 n3, heal', 'cut links, heal all', LAB],
  ['add n4, remove n4', 'change the members', BOTH],
  ['D n2, C x crash', 'an item of the lab sheet', BOTH],
  ['explain', 'say how the cluster is', ALWAYS],
]

/** @type {[string, string, number][]} */
const KEYS = [
  ['space', 'play or pause; go on after an answer', ALWAYS],
  ['← →', 'one event or message back or on', ALWAYS],
  ['y, n, 2 …', 'at a question: the choice that begins so', ALWAYS],
  ['n', 'a live cluster: now', TERCET],
  ['v', 'a live cluster: the console, or consensus', TERCET],
  ['1 – 7', 'choose a node; then:', LAB],
  ['c r p i w l', 'crash, restart, pause or resume, isolate, wipe, lead', LAB],
  ['a e x', 'add again or promote, replace, remove', BOTH],
  ['m', 'show a message, or the next one; then:', ALWAYS],
  ['x l', 'drop it; delay it, or deliver it if it is held', LAB],
  ['h', 'heal all links', LAB],
  ['s', 'submit a value', ALWAYS],
  ['/', 'type a line', ALWAYS],
  ['u', 'undo', LAB],
  ['f', 'lecture hall', ALWAYS],
  ['d', 'dark or light', ALWAYS],
]

/** @param {[string, string, ...unknown[]][]} rows what is typed or pressed, and what that does */
export const keyList = rows =>
  h(
    'dl',
    null,
    rows.map(([key, does]) => [h('dt', null, key), h('dd', null, does)]),
  )

/**
 * Lists the lines and the keys that work here.
 * @param {{isLab: boolean, program: string}} state
 */
export function help({ isLab, program }) {
  const has = (isLab ? LAB : 0) | (program ? 0 : TERCET)
  const list = (/** @type {string} */ name, /** @type {typeof KEYS} */ rows) => [
    h('h3', null, name),
    keyList(rows.filter(([, , needs]) => (needs & has) === needs)),
  ]
  return [list('Lines to type', LINES), list('Keys', KEYS)]
}

/**
 * @param {string} summary
 * @param {string[]} findings
 */
export const diagnosis = (summary, findings) =>
  h(
    'div',
    { class: 'diagnosis' },
    h('p', null, h('b', null, summary)),
    findings.map(finding => h('p', { key: finding }, finding)),
  )

/** @param {string} text */
export const byHand = text => [
  h('p', null, 'The browser does not let this page use the clipboard. Copy the text yourself.'),
  h('textarea', {
    readonly: true,
    autofocus: true,
    rows: 12,
    value: text,
    'aria-label': 'The text to copy',
    onFocus: (/** @type {Event & {currentTarget: HTMLTextAreaElement}} */ event) =>
      event.currentTarget.select(),
  }),
]
