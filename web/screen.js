/**
 * Puts the page on the screen. The still part is drawn when something changed, the flying part in
 * each frame.
 */
import { board } from './board.js'
import { lastUpTo } from './clock.js'
import { flights } from './flights.js'
import { bar, clock, controls, now } from './frame.js'
import { hands, linkHands } from './hands.js'
import { lanePlace, lanes, xAt } from './lanes.js'
import { ROWS_MOVE, boardHeight, layout } from './layout.js'
import { clusterAt, isBusy, remarkAt } from './play.js'
import { LivePlayer } from './player.js'
import { sentence } from './sentence.js'
import { story } from './story.js'
import { table } from './table.js'
import { render } from './vendor/preact.js'
/** @import { BarActions, BarState } from './frame.js' */
/** @import { Hand, HandActions } from './hands.js' */
/** @import { LanePlace } from './lanes.js' */
/** @import { Layout, Size } from './layout.js' */
/** @import { Play } from './play.js' */
/** @import { Player } from './player.js' */
/** @import { StoryActions, StoryState } from './story.js' */

/**
 * All that is shown. `version` is another number after each change that is not the player's.
 * @typedef {BarState & StoryState & {
 *   player: Player, hand: Hand, canUndo: boolean, isHall: boolean, version: number,
 * }} PageState
 */

/** @typedef {BarActions & HandActions & StoryActions & {undo(): void, help(): void}} Actions */

/** How often the still part is drawn in a second while more is written than one can read. */
const FAST_FRAMES = 10

/** How often the sentence is spoken at most, in milliseconds. */
const SPOKEN_EVERY = 1000

export class Screen {
  /** @type {Layout | null} */
  #place = null
  /** @type {LanePlace | null} */
  #lanes = null
  #drawn = ''
  /** @type {Play | null} */
  #drawnOf = null
  #moment = -1
  /** @type {Play | null} */
  #lanesOf = null
  #spoken = 0
  #isFollowing = true
  #isStoryNew = false
  #reducedMotion = matchMedia('(prefers-reduced-motion: reduce)')
  #width = 0
  #height = 0
  #lanesWidth = 0
  #lanesKey = ''

  constructor() {
    const observer = new ResizeObserver(() => this.#measure())
    observer.observe(element('board'))
    observer.observe(element('lanes'))
    this.#measure()
    const list = element('story')
    for (const event of ['wheel', 'touchmove'])
      list.addEventListener(
        event,
        () => {
          this.#isFollowing = false
        },
        { passive: true },
      )
  }

  #measure() {
    this.#width = element('board').clientWidth
    this.#height = element('board').clientHeight
    this.#lanesWidth = element('lanes').clientWidth
    this.#drawn = ''
  }

  /** From now on, the story scrolls by itself again. */
  follow() {
    this.#isFollowing = true
  }

  /**
   * Returns the moment at a place of the time lanes.
   * @param {Player} player
   * @param {number} x in pixels, from the left of the window
   */
  momentAt({ play }, x) {
    const { left, width, view } = this.#lanes ?? lanePlace(play, 'desk', 1)
    const start = element('lanes').getBoundingClientRect().left + left
    return view.from + ((x - start) / (width - left)) * (view.to - view.from)
  }

  /**
   * @param {PageState} state
   * @param {Actions} actions
   * @param {number} time of the browser, in milliseconds
   */
  draw(state, actions, time) {
    // Only now does the browser know where the lines stand that were drawn last.
    if (this.#isStoryNew && this.#isFollowing) followStory()
    this.#isStoryNew = false
    const { player } = state
    const { play, moment } = player
    const still = this.#reducedMotion.matches
    const size = sizeOf(innerWidth, state.isHall)
    const cluster = clusterAt(play, moment)
    const cut = play.cuts.findLast(change => change.moment <= moment)
    const rowsMove = cut && moment - cut.moment < ROWS_MOVE ? moment : ''
    const isFast = player.isPlaying && isBusy(play, moment)
    const key = [
      state.version,
      player.current,
      play.moments[0],
      isFast ? Math.floor(moment * FAST_FRAMES) : lastUpTo(play.moments, moment),
      rowsMove,
      ...cluster.members.map(({ id }) => remarkAt(play, id, moment)?.moment),
      size,
      player.isPlaying,
      player.speed,
      player.question() !== undefined,
      player.answered() !== undefined,
      player instanceof LivePlayer && `${player.isNow} ${player.window}`,
    ].join(' ')
    const isChanged = key !== this.#drawn || play !== this.#drawnOf
    if (isChanged) {
      this.#drawn = key
      this.#drawnOf = play
      document.body.dataset.size = size
      document.documentElement.dataset.theme = state.theme
      const height = size === 'phone' ? boardHeight(cluster) : this.#height
      element('board').style.height = size === 'phone' ? `${height}px` : ''
      this.#place = layout(play, cluster, moment, { size, width: this.#width, height, still })
      this.#drawStill(state, actions, this.#place)
    }
    this.#drawLanes(player, size)
    if (this.#place && (isChanged || moment !== this.#moment)) {
      this.#moment = moment
      render(flights(play, moment, this.#place, still), element('moving'))
      this.#drawHead(player)
    } else if (player instanceof LivePlayer) this.#drawHead(player)
    this.#speak(sentence(cluster, isBusy(play, moment)).join(' '), time)
  }

  /**
   * @param {PageState} state
   * @param {Actions} actions
   * @param {Layout} place
   */
  #drawStill(state, actions, place) {
    const { player, hand } = state
    const cluster = clusterAt(player.play, player.moment)
    render(bar(state, actions), element('bar'))
    render(now(player, place.size), element('now'))
    render(table(cluster), element('table'))
    render(state.isLab && linkHands(cluster, place, actions), element('links'))
    render(board(player.play, player.moment, place), element('still'))
    render(hands(cluster, place, hand, actions, state.isLab), element('hands'))
    render(
      controls(player, { undo: state.canUndo ? actions.undo : null, help: actions.help }),
      element('controls'),
    )
    render(story(state, actions, place.size), element('story'))
    this.#isStoryNew = true
  }

  /**
   * @param {Player} player
   * @param {Size} size
   */
  #drawLanes(player, size) {
    const { play } = player
    const box = element('lanes')
    const width = this.#lanesWidth
    const view = player instanceof LivePlayer ? player.view() : { from: 0, to: play.end }
    // Lanes that move less than a pixel need not be drawn again.
    const step = (view.to - view.from) / width
    const key = [size, width, view.to - view.from, Math.floor(view.from / step)].join(' ')
    if (play === this.#lanesOf && key === this.#lanesKey) return
    this.#lanesOf = play
    this.#lanesKey = key
    this.#lanes = lanePlace(play, size, width, view)
    box.style.height = `${this.#lanes.height}px`
    render(lanes(play, this.#lanes), element('spans'))
  }

  /** @param {Player} player */
  #drawHead({ play, moment }) {
    if (!this.#lanes) return
    const { height } = this.#lanes
    element('head').setAttribute('transform', `translate(${xAt(this.#lanes, moment)} 0)`)
    element('head').children[0].setAttribute('d', `M0 0V${height - 2}`)
    element('head').children[1].setAttribute('cy', String(height))
    const slider = element('lanes')
    const text = clock(play, moment)
    slider.setAttribute('aria-valuemin', this.#lanes.view.from.toFixed(1))
    slider.setAttribute('aria-valuemax', play.end.toFixed(1))
    slider.setAttribute('aria-valuenow', moment.toFixed(1))
    slider.setAttribute('aria-valuetext', text)
    const shown = document.querySelector('#controls .clock')
    if (shown) shown.textContent = text
  }

  /**
   * Tells screen readers the sentence, but not more often than one can listen.
   * @param {string} text
   * @param {number} time
   */
  #speak(text, time) {
    if (time - this.#spoken < SPOKEN_EVERY || element('spoken').textContent === text) return
    this.#spoken = time
    element('spoken').textContent = text
  }
}

/**
 * @param {number} width
 * @param {boolean} isHall
 * @returns {Size}
 */
const sizeOf = (width, isHall) => (width < 700 ? 'phone' : width < 1180 || isHall ? 'hall' : 'desk')

/** Scrolls the story so that the running line stands a little below its middle. */
function followStory() {
  const list = document.querySelector('.steps')
  const current = document.querySelector('.step.current')
  if (!(list instanceof HTMLElement && current instanceof HTMLElement)) return
  list.scrollTop = current.offsetTop - list.offsetTop + current.offsetHeight - list.clientHeight * 0.62
}

/**
 * Returns an element of index.html.
 * @param {string} id
 */
export function element(id) {
  const found = document.getElementById(id)
  if (!found) throw new Error(`index.html has no element #${id}`)
  return found
}
