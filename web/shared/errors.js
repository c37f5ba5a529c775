/** What went wrong, for the story and the headline: a step that fails, and an error in a script. */
import { h } from '../vendor/preact.js'
/** @import { ScriptError, StepItem } from './trace.js' */

/**
 * Draws what stands between backticks as code.
 * @param {string} text
 */
export const withCode = text =>
  text.split(/`([^`]+)`/).map((part, i) => (i % 2 ? h('code', null, part) : part))

/**
 * Draws what a step has found: a sentence, and the lines below it as they are.
 * @param {StepItem} step
 */
export function failure(step) {
  const [first, ...rest] = (step.found ?? '').split('\n')
  return h(
    'div',
    { key: 'failed', class: 'failed' },
    h('b', null, '✕ ', withCode(first)),
    // JSON has no spaces at which a line could break.
    rest.map((text, i) =>
      h(
        'pre',
        { key: i },
        text.split(/(?<=,)/).flatMap(part => [part, h('wbr', null)]),
      ),
    ),
  )
}

/**
 * Draws an error in a script: the line, a caret below the place, and what to write instead.
 * @param {ScriptError} error
 * @param {number} key
 * @param {{correct?: () => void, hasLine?: boolean}} options `hasLine`: the number of the line is of use
 */
export function scriptError({ line, text, column, found, message, suggestion }, key, { correct, hasLine }) {
  const indent = text.length - text.trimStart().length
  // An error of the whole run stands at the beginning of the script, but is not about it.
  const hasPlace = text !== '' && (column > 1 || found !== '')
  const caret = ' '.repeat(Math.max(0, Math.min(column - 1, text.length) - indent))
  return h(
    'div',
    { key, class: 'error', role: 'alert' },
    hasPlace && h('pre', null, `${text.trim()}\n${caret}^`),
    h(
      'p',
      null,
      hasPlace && hasLine && `Line ${line}: `,
      /[.?]$|\n/.test(message) ? message : `${message}.`,
      suggestion && [
        ' Do you mean ',
        correct ? h('button', { type: 'button', onClick: correct }, suggestion) : `“${suggestion}”`,
        '?',
      ],
    ),
  )
}
