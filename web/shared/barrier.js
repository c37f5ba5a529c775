/** What keeps this page from a cluster that may be well, and what the user can do about it. */
import { withCode } from './errors.js'
import { Component, h } from '../vendor/preact.js'
/** @import { Visit } from '../live/visit.js' */

/**
 * The kind is also the word in the bar. `why` has the words of a node.
 * @typedef {{kind: keyof typeof HEADINGS, why?: string}} Barrier
 */

/** Of several barriers, the first in this order tells the most. */
export const HEADINGS = {
  'token refused': 'The token is refused.',
  'may not read': 'This token may not read.',
  'needs token': 'The other nodes need your token.',
  'not served': 'The nodes do not show the cluster.',
  'page ended': 'The program that serves this page does not answer.',
  connecting: 'Connecting with the new token …',
}

/**
 * Returns the barrier that tells the most, if there is any.
 * @param {(Barrier | null | undefined)[]} barriers
 * @returns {Barrier | undefined}
 */
export function foremost(barriers) {
  const inOrder = Object.keys(HEADINGS).map(kind => barriers.find(barrier => barrier?.kind === kind))
  return inOrder.find(Boolean) ?? undefined
}

/**
 * Says why there is a barrier, and what to do. Code stands between backticks.
 * @param {Barrier} barrier
 * @param {boolean} isOfNode whether a node serves the page, and not a program with its own token
 */
export function advice({ kind, why = '' }, isOfNode) {
  const said = `A node says: ${why.replace(/\.?$/, '.')}`
  switch (kind) {
    case 'token refused':
      if (isOfNode) return `${said} Enter a new token.`
      return `${said} Start \`tercet page\` again with a new token, and open the address that it prints.`
    case 'may not read':
      return 'The web UI needs the permission `read`, or `monitor` for the nodes alone. `tercet token --may read` makes such a token.'
    case 'needs token':
      return 'The browser sends your password only to the node of this page.'
    case 'not served':
      return said
    case 'page ended':
      return 'The nodes may still run. Start the program again, and open the address that it prints.'
    case 'connecting':
      return ''
  }
}

/**
 * Draws the advice, and the field for a token if one would help.
 * @param {Barrier} barrier
 * @param {Visit} visit
 */
export function remedy(barrier, visit) {
  const takesToken = visit.isOfNode && ['token refused', 'may not read', 'needs token'].includes(barrier.kind)
  return [h('p', null, withCode(advice(barrier, visit.isOfNode))), takesToken && h(TokenForm, { visit })]
}

/**
 * Draws a barrier as a notice of the console.
 * @param {Barrier | undefined} barrier
 * @param {Visit} visit
 */
export const barrierNotice = (barrier, visit) =>
  barrier &&
  h('div', { class: 'notice barrier' }, h('b', null, HEADINGS[barrier.kind]), remedy(barrier, visit))

/** @typedef {{visit: Visit}} Props */
/** @typedef {{isBusy?: boolean, failure?: string}} State */

/**
 * Takes a token, and says what the nodes answer to this very token.
 * @extends {Component<Props, State>}
 */
class TokenForm extends Component {
  /** @param {Event & {currentTarget: HTMLFormElement}} event */
  async #submit(event) {
    event.preventDefault()
    if (this.state.isBusy) return
    const text = event.currentTarget.querySelector('input')?.value ?? ''
    this.setState({ isBusy: true, failure: undefined })
    try {
      await this.props.visit.signIn(text)
    } catch (error) {
      this.setState({ failure: /** @type {Error} */ (error).message })
    }
    this.setState({ isBusy: false })
  }

  render() {
    const { isBusy, failure } = this.state
    const field = {
      type: 'password',
      required: true,
      autocomplete: 'off',
      placeholder: 'Token',
      'aria-label': 'The token',
    }
    return [
      h(
        'form',
        { class: 'token', onSubmit: this.#submit.bind(this) },
        h('input', field),
        h('button', null, isBusy ? 'Asking …' : 'Use for all nodes'),
      ),
      failure && h('p', { role: 'alert' }, withCode(failure)),
    ]
  }
}
