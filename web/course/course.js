/** The menu: the scenarios as a course in chapters, with a search and a mark for each played lesson. */
import { LIVE, OWN } from '../page/frame.js'
import { store, stored } from '../shared/storage.js'
import { Component, h } from '../vendor/preact.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { BarState } from '../page/frame.js' */
/** @import { Scenario } from '../playback/source.js' */

/**
 * A scenario, with the number of its chapter and what that teaches. A user's own file has neither.
 * @typedef {Scenario & {chapter?: number, teaches?: string}} Lesson
 */

/** @typedef {{open(name: string): void, openFile(file: File): void}} MenuActions */

const KEY = 'played'

/**
 * Returns the names of the played lessons. They are read anew, because another tab may have added some.
 * @returns {string[]}
 */
export function played() {
  try {
    return JSON.parse(stored(KEY) ?? '[]').filter(isText)
  } catch {
    return []
  }
}

const isText = (/** @type {unknown} */ value) => typeof value === 'string'

/** @param {string[]} names */
const save = names => store(KEY, JSON.stringify(names))

/** The player whose end was seen last. @type {object | null} */
let ended = null

/**
 * Marks the lesson whose run stands at its end. It is called in every frame, and acts once for each run.
 * @param {{player: object, chosen: string, scenarios: Lesson[]}} state
 */
export function markPlayed({ player, chosen, scenarios }) {
  if (player === ended) return
  ended = player
  if (scenarios.some(({ name }) => name === chosen)) save([...new Set(played()).add(chosen)])
}

/**
 * Returns the lessons that are still to be played, from the one after `chosen` round to the one before it.
 * @param {Lesson[]} lessons
 * @param {string} chosen
 * @param {string[]} marks
 */
export function ahead(lessons, chosen, marks) {
  const at = lessons.findIndex(({ name }) => name === chosen) + 1
  const round = [...lessons.slice(at), ...lessons.slice(0, at)]
  return round.filter(({ name }) => name !== chosen && !marks.includes(name))
}

/** Without hyphens, “prevote” finds “pre-vote”. @param {string} text */
const plain = text => text.toLowerCase().replaceAll('-', '')

/**
 * Returns the lessons that have all words of a query: first by their title or name, then by their chapter
 * or citation, then by their own words. `excerpt` shows the match, unless the title or the chapter does.
 * @param {Lesson[]} lessons
 * @param {string} query
 */
export function search(lessons, query) {
  // The letter of an item would be found in any text.
  const words = plain(query).split(/(?<!\bitem)\s+|\s+(?![a-f]\b)/)
  const count = (/** @type {string} */ text) => words.filter(word => plain(text).includes(word)).length
  const hits = lessons.map(lesson => {
    const { title, name, theme, text } = lesson
    const cites = quoted(text, 'cite')
    const sentences = quoted(text, 'say|ask|because').flatMap(said => said.split(/(?<=[.?]) /))
    const places = [[title, name], [theme], cites, sentences]
    const rank = places.findIndex((_, i) => count(places.slice(0, i + 1).join()) === words.length)
    const excerpt = rank > 1 ? places[rank].toSorted((a, b) => count(b) - count(a))[0] : ''
    return { lesson, rank, excerpt }
  })
  return hits.filter(({ rank }) => rank >= 0).sort((a, b) => a.rank - b.rank)
}

/**
 * Returns the texts that follow these keywords in a script.
 * @param {string} script
 * @param {string} keywords
 */
const quoted = (script, keywords) =>
  [...script.matchAll(RegExp(`\\b(?:${keywords}) +"((?:[^"\\\\]|\\\\.)*)"`, 'g'))].map(([, text]) =>
    text.replace(/\\(.)/g, '$1'),
  )

/** @param {Lesson} lesson */
const chapterOf = ({ chapter, theme }) => (chapter ? `Chapter ${chapter}: ${theme}` : theme)

/**
 * Lets the arrow keys go from the search field through the list.
 * @param {KeyboardEvent & {currentTarget: HTMLElement, target: HTMLElement}} event
 */
function onArrow(event) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key]
  if (!step) return
  event.preventDefault()
  /** @type {NodeListOf<HTMLElement>} */
  const stops = event.currentTarget.querySelectorAll('input, summary, [open] button, .hits button')
  stops[[...stops].indexOf(event.target) + step]?.focus()
}

/**
 * Scrolls to the open chapters once the dialog is shown, unless that would hide the next lesson.
 * @param {HTMLElement | null} course
 */
function reveal(course) {
  requestAnimationFrame(() => {
    const side = course?.firstElementChild
    if (side && getComputedStyle(side).position === 'sticky')
      course.querySelector('[open]')?.scrollIntoView({ block: 'nearest' })
  })
}

/** @typedef {{bar: BarState, actions: MenuActions}} Props */

/** `cleared` has the marks that Undo brings back. @typedef {{query: string, cleared: string[] | null}} State */

/** @extends {Component<Props, State>} */
class Menu extends Component {
  /** @type {State} */
  state = { query: '', cleared: null }

  /** The two lessons whose chapters are open at first: the one that is shown, if any, and what follows. */
  near = [
    ...this.props.bar.scenarios.filter(({ name }) => name === this.props.bar.chosen),
    ...ahead(this.props.bar.scenarios, this.props.bar.chosen, played()),
  ].slice(0, 2)

  render() {
    if (this.props.bar.scenarios.length === 0) return h('div', { class: 'menu' }, this.own())
    const marks = played()
    return h(
      'div',
      { class: 'menu course', ref: reveal },
      h('div', { class: 'side' }, this.progress(marks), this.own()),
      this.lessons(marks),
    )
  }

  /** @param {string[]} marks */
  progress(marks) {
    const { bar, actions } = this.props
    const { cleared } = this.state
    const [next] = ahead(bar.scenarios, bar.chosen, marks)
    const done = bar.scenarios.filter(({ name }) => marks.includes(name)).length
    const all = bar.scenarios.length
    const toggle = () => {
      save(cleared ? [...cleared, ...played()] : [])
      this.setState({ cleared: cleared ? null : marks })
    }
    return h(
      'section',
      null,
      next &&
        h(
          'button',
          { class: 'next', onClick: () => actions.open(next.name) },
          h('small', null, 'Next lesson'),
          h('b', null, next.title || next.name),
          h('small', null, chapterOf(next)),
        ),
      h('progress', { value: done, max: all, 'aria-hidden': true }),
      h(
        'p',
        { class: 'total' },
        h('span', { role: 'status' }, `${done} of ${all} played`),
        (done > 0 || cleared) && h('button', { onClick: toggle }, cleared ? 'Undo' : 'Clear marks'),
      ),
    )
  }

  own() {
    const { bar, actions } = this.props
    const picker = h('input', {
      type: 'file',
      accept: '.lab,.trace',
      class: 'unseen',
      onChange: (/** @type {Event & {currentTarget: HTMLInputElement}} */ { currentTarget: { files } }) =>
        files?.[0] && actions.openFile(files[0]),
    })
    return h(
      'section',
      { class: 'own' },
      h('h3', null, 'Your own'),
      bar.hasLive && this.button(LIVE, 'The live cluster'),
      bar.scenarios.length > 0 && this.button(OWN, 'A simulated cluster'),
      h('label', null, picker, 'Open a .lab or .trace file …'),
    )
  }

  /** @param {string[]} marks */
  lessons(marks) {
    const { bar, actions } = this.props
    const query = this.state.query.trim()
    const hits = query ? search(bar.scenarios, query) : []
    const field = h('input', {
      type: 'search',
      placeholder: 'Search the lessons',
      'aria-label': 'Search the lessons',
      // On a phone, the keyboard would cover the course.
      autofocus: matchMedia('(pointer: fine)').matches,
      onInput: (/** @type {Event & {currentTarget: HTMLInputElement}} */ { currentTarget }) => {
        currentTarget.closest('dialog')?.scrollTo(0, 0)
        this.setState({ query: currentTarget.value })
      },
      onKeyDown: (/** @type {KeyboardEvent} */ event) => {
        if (event.key !== 'Enter' || !hits[0]) return
        // The key would also press the button that gets the focus back.
        event.preventDefault()
        actions.open(hits[0].lesson.name)
      },
    })
    const found = hits.length
      ? `${hits.length} ${hits.length > 1 ? 'lessons' : 'lesson'}`
      : `No lesson has “${query}”. Try fewer words, a topic such as “partition”, or a part of the paper such as “figure 8” or “§5.4”.`
    const themes = [...new Set(bar.scenarios.map(({ theme }) => theme))]
    return h(
      'section',
      { class: 'lessons', onKeyDown: onArrow },
      field,
      h('p', { role: 'status' }, query && found),
      query
        ? h(
            'ul',
            { class: 'hits' },
            hits.map(({ lesson, excerpt }) => this.lesson(lesson, marks, [chapterOf(lesson), excerpt])),
          )
        : themes.map(theme => this.chapter(theme, marks)),
    )
  }

  /**
   * @param {string} theme
   * @param {string[]} marks
   */
  chapter(theme, marks) {
    /** @type {Lesson[]} */
    const lessons = this.props.bar.scenarios.filter(lesson => lesson.theme === theme)
    const [{ chapter, teaches }] = lessons
    const done = lessons.filter(({ name }) => marks.includes(name)).length
    return h(
      'details',
      { key: theme, open: this.near.some(lesson => lesson.theme === theme) },
      h(
        'summary',
        { class: done === lessons.length ? 'played' : '' },
        h('span', { class: 'number' }, chapter),
        h('b', null, theme),
        h(
          'span',
          { class: 'count' },
          `${done} of ${lessons.length}`,
          h('span', { class: 'unseen' }, ' played'),
        ),
        h('small', null, teaches),
      ),
      h(
        'ul',
        null,
        lessons.map(lesson => this.lesson(lesson, marks)),
      ),
    )
  }

  /**
   * @param {Lesson} lesson
   * @param {string[]} marks
   * @param {string[]} remarks
   */
  lesson({ name, title }, marks, remarks = []) {
    const isPlayed = marks.includes(name)
    return h(
      'li',
      { key: name, class: isPlayed ? 'played' : '' },
      this.button(name, [
        title || name,
        isPlayed && h('span', { class: 'unseen' }, ' (played)'),
        remarks.map(remark => remark && h('small', null, remark)),
      ]),
    )
  }

  /**
   * @param {string} name
   * @param {ComponentChildren} label
   */
  button(name, label) {
    const { bar, actions } = this.props
    const onClick = () => actions.open(name)
    return h('button', { value: name, 'aria-current': name === bar.chosen, onClick }, label)
  }
}

/**
 * Lists all that can be shown.
 * @param {BarState} bar
 * @param {MenuActions} actions
 */
export const menu = (bar, actions) => h(Menu, { bar, actions })
