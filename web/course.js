/** The menu: the scenarios as a course. */
import { LIVE, OWN } from './frame.js'
import { h } from './vendor/preact.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { BarState } from './frame.js' */

/**
 * Lists all that can be shown, theme by theme.
 * @param {BarState} state
 * @param {{open(name: string): void, openFile(file: File): void}} actions
 */
export function menu({ scenarios, chosen, hasLive }, actions) {
  const themes = [...new Set(scenarios.map(scenario => scenario.theme))]
  const item = (/** @type {{name: string, title: string}} */ { name, title }) =>
    h(
      'button',
      { key: name, value: name, 'aria-current': name === chosen, onClick: () => actions.open(name) },
      title || name,
    )
  const section = (/** @type {string} */ name, /** @type {ComponentChildren} */ items) =>
    h('section', { key: name }, h('h3', null, name), items)
  const picker = h('input', {
    type: 'file',
    accept: '.lab,.trace',
    class: 'unseen',
    onChange: (/** @type {Event & {currentTarget: HTMLInputElement}} */ { currentTarget: { files } }) =>
      files?.[0] && actions.openFile(files[0]),
  })
  return h(
    'div',
    { class: 'columns menu' },
    section('Your own', [
      hasLive && item({ name: LIVE, title: 'The live cluster' }),
      scenarios.length > 0 && item({ name: OWN, title: 'A simulated cluster' }),
      h('label', null, picker, 'Open a .lab or .trace file …'),
    ]),
    themes.map(name => section(name, scenarios.filter(({ theme }) => theme === name).map(item))),
  )
}

/** @param {BarState} _state */
export function markPlayed(_state) {}
