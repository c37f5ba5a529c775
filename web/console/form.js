/**
 * The dialog of every change: fields, then a question if the change destroys something, then the request.
 *
 * A request keeps its idempotency key until a field is edited, so sending it again doubles nothing.
 */
import { Component, h } from '../vendor/preact.js'
import { Failure } from './nodes.js'
import { PLAIN, button } from './parts.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Change, Nodes } from './nodes.js' */
/** @import { FieldEvent } from './parts.js' */
/** @import { Place } from './place.js' */

/** @typedef {Record<string, string>} Values */
/** What to say after a change, and where to go. @typedef {{said: ComponentChildren, place?: Place}} Result */
/**
 * A change with a `question` is sent only after the user has pressed `confirm`.
 * @typedef {{change: Change, question?: ComponentChildren, confirm?: string, result(answer: any): Result}} Plan
 */
/**
 * `plan` changes nothing, and throws a `Failure` if the values are wrong. A task without `fields` begins with its question.
 * @typedef {{
 *   title: string, submit: string, isDestructive?: boolean, values: Values, fields?(fields: Fields): ComponentChildren,
 *   plan(values: Values, nodes: Nodes, signal: AbortSignal): Plan | Promise<Plan>,
 * }} Task
 */

/** Draws the fields of a form. Each shows and sets the value with its name. */
export class Fields {
  /**
   * @param {Values} values
   * @param {(changes: Values) => void} set
   */
  constructor(values, set) {
    this.values = values
    this.set = set
  }

  /**
   * @param {string} name
   * @param {object} [attributes]
   */
  input(name, attributes, tag = 'input', /** @type {ComponentChildren} */ children = undefined) {
    const onInput = (/** @type {FieldEvent} */ event) => this.set({ [name]: event.currentTarget.value })
    return h(tag, { ...PLAIN, value: this.values[name] ?? '', onInput, ...attributes }, children)
  }

  /**
   * @param {string} name
   * @param {(string | number)[][]} options each a value and its text
   * @param {object} [attributes]
   */
  select(name, options, attributes) {
    return this.input(
      name,
      attributes,
      'select',
      options.map(([value, text]) => h('option', { value }, text)),
    )
  }

  /**
   * @param {string} name its value is empty unless the box is checked
   * @param {string} text
   */
  check(name, text) {
    const onChange = (/** @type {FieldEvent} */ event) =>
      this.set({ [name]: event.currentTarget.checked ? 'on' : '' })
    return h(
      'label',
      { class: 'check' },
      h('input', { type: 'checkbox', checked: !!this.values[name], onChange }),
      text,
    )
  }
}

/**
 * @param {ComponentChildren} text
 * @param {ComponentChildren} field
 */
export const labelled = (text, field) => h('label', null, h('span', null, text), field)

/**
 * @typedef {{task: Task, nodes: Nodes, close(): void, onResult(result: Result): void}} Props
 * @typedef {{values: Values, plan?: Plan & {key: string}, isBusy?: boolean, failure?: Failure, isUnknown?: boolean}} State
 * @extends {Component<Props, State>}
 */
export class Form extends Component {
  /** @type {State} */
  state = { values: this.props.task.values }

  componentDidMount() {
    if (!this.props.task.fields) this.#submit()
  }

  async #submit() {
    const { task, nodes, close, onResult } = this.props
    let { plan } = this.state
    // A change cannot be taken back, so closing the dialog does not end it.
    const { signal } = new AbortController()
    this.setState({ isBusy: true, failure: undefined })
    try {
      if (!plan) {
        plan = { ...(await task.plan(this.state.values, nodes, signal)), key: newKey() }
        this.setState({ plan })
        if (plan.question) return
      }
      const result = plan.result(await nodes.send(plan.change, plan.key, signal))
      onResult(this.#isOpen ? result : { said: result.said })
      if (this.#isOpen) close()
    } catch (error) {
      if (!(error instanceof Failure)) throw error
      const isUnknown = this.state.isUnknown || (!!plan && error.isUnknown)
      this.setState({ failure: error, isUnknown })
      if (plan && !this.#isOpen) onResult({ said: `${task.title}: ${verdict(error, isUnknown)}` })
    } finally {
      this.setState({ isBusy: false })
    }
  }

  /** @type {{current: HTMLFormElement | null}} */
  #form = { current: null }

  get #isOpen() {
    return !!this.#form.current?.closest('dialog[open]')
  }

  /** @param {Values} changes */
  #edit = changes =>
    this.setState(({ values }) => ({
      values: { ...values, ...changes },
      plan: undefined,
      failure: undefined,
      isUnknown: false,
    }))

  render() {
    const { task } = this.props
    const { values, plan, isBusy, failure, isUnknown = false } = this.state
    const onSubmit = (/** @type {Event} */ event) => {
      event.preventDefault()
      if (!isBusy) this.#submit()
    }
    const kind = task.isDestructive || plan?.question ? 'danger' : 'main'
    return h(
      'form',
      { class: 'console task', ref: this.#form, onSubmit },
      plan?.question
        ? h('div', { class: 'question', tabIndex: -1, ref: takeFocus }, plan.question)
        : h('fieldset', { disabled: isBusy }, task.fields?.(new Fields(values, this.#edit))),
      failure && h('p', { class: 'notice', role: 'alert' }, verdict(failure, isUnknown)),
      h(
        'div',
        { class: 'tools' },
        plan?.question && task.fields && button('Back', !isBusy && (() => this.#edit({}))),
        h(
          'button',
          { class: kind, 'aria-disabled': !!isBusy },
          isBusy ? 'Sending …' : isUnknown ? 'Send again' : (plan?.question && plan.confirm) || task.submit,
        ),
      ),
    )
  }
}

/**
 * @param {Failure} failure
 * @param {boolean} isUnknown
 */
function verdict({ message }, isUnknown) {
  const why = message.replace(/\.?$/, '.')
  if (!isUnknown) return `Nothing was changed: ${why}`
  return `The outcome is unknown: this may have taken effect, or may still. Within ten minutes, “Send again” does it once at most. The last answer: ${why}`
}

/**
 * A question takes the focus, so that it is read out, and a repeated Enter does not answer it.
 * @param {HTMLElement | null} element
 */
const takeFocus = element => element?.focus()

/** `randomUUID` is missing over plain HTTP. */
const newKey = () => `console-${crypto.getRandomValues(new Uint32Array(4)).join('-')}`
