/**
 * Puts the page on the screen. The still part is drawn when something changed, the flying part in
 * each frame.
 */
import { board } from '../board/board.js'
import { CLIENT } from '../playback/client.js'
import { lastUpTo } from '../playback/clock.js'
import { hiddenDetails, isFirstLesson, taughtDetail } from '../course/details.js'
import { dialog } from '../shared/dialogs.js'
import { flights, timers } from '../board/flights.js'
import { banner, bar, clock, controls } from './frame.js'
import { hands, linkHands, messageHands } from '../board/hands.js'
import { headline } from './headline.js'
import { lanePlace, lanes, xAt } from '../board/lanes.js'
import { ROWS_MOVE, boardHeight, layout } from '../board/layout.js'
import { pausedFlights, spotsOf } from '../board/paused.js'
import { clusterAt, isBusy, lacksStates, remarkAt } from '../playback/play.js'
import { LivePlayer } from '../playback/player.js'
import { flying, ownFlights } from '../playback/stops.js'
import { story } from './story.js'
import { table } from '../board/table.js'
import { render } from '../vendor/preact.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { BarActions, BarState } from './frame.js' */
/** @import { Hand, HandActions } from '../board/hands.js' */
/** @import { HeadlineActions, HeadlineState } from './headline.js' */
/** @import { LanePlace } from '../board/lanes.js' */
/** @import { Layout, Size } from '../board/layout.js' */
/** @import { Flight } from '../playback/messages.js' */
/** @import { Play } from '../playback/play.js' */
/** @import { Player } from '../playback/player.js' */
/** @import { StoryActions, StoryState } from './story.js' */

/**
 * All that is shown. `version` is another number after each change that is not the player's.
 * `program` is the command that runs as every node, or empty for Tercet's own nodes.
 * @typedef {BarState & HeadlineState & StoryState & {hand: Hand, program: string, showsDetails: boolean, isRunning: boolean, version: number}} PageState
 */

/**
 * @typedef {BarActions & HandActions & HeadlineActions & StoryActions & {
 *   help(): void, legend(): void, type(): void, fail(message: string): void, openFile(file: File): void,
 *   runAgain(): void, toggleDetails(): void,
 * }} Actions
 */

/** The least width of a board with a column for the votes. */
const WITH_VOTES = 640

/** Windows in which the whole page scrolls, and those with little height, as page.css has them. */
const UPRIGHT_PHONE = '(max-width: 559px), (max-width: 699px) and (orientation: portrait)'
const LOW = '(max-height: 620px)'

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
  #uprightPhone = matchMedia(UPRIGHT_PHONE)
  #low = matchMedia(LOW)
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
    if (state.showsStreams) return this.#drawBarAlone(state, actions)
    // Only now does the browser know where the lines stand that were drawn last.
    if (this.#isStoryNew && this.#isFollowing) followStory()
    this.#isStoryNew = false
    const { player } = state
    const { play, moment } = player
    const still = this.#reducedMotion.matches || !player.isPlaying || player.isHalted
    const hidden = hiddenDetails(state)
    /** @type {Size} */
    const size = this.#width < WITH_VOTES ? 'phone' : state.isHall ? 'hall' : 'desk'
    const isAsking = (player.question() ?? player.answered()) !== undefined
    const cluster = clusterAt(play, moment)
    const cut = play.cuts.findLast(change => change.moment <= moment)
    const rowsMove = !still && cut && moment - cut.moment < ROWS_MOVE ? moment : ''
    const isFast = player.isPlaying && isBusy(play, moment)
    const key = [
      state.version,
      player.current,
      play.moments[0],
      isFast ? Math.floor(moment * FAST_FRAMES) : lastUpTo(play.moments, moment),
      rowsMove,
      // The client sends its next value between two items.
      play.requests.findLastIndex(request => request.moment <= moment),
      ...cluster.members.map(({ id }) => remarkAt(play, id, moment)?.moment),
      size,
      player.isPlaying,
      player.speed,
      state.program && player.isOver,
      player.question() !== undefined,
      player.answered() !== undefined,
      player.pending()?.moment,
      player.mistake() !== undefined,
      state.visit?.verdict,
      player instanceof LivePlayer && `${player.isNow} ${player.window}`,
    ].join(' ')
    const isChanged = key !== this.#drawn || play !== this.#drawnOf
    if (isChanged) {
      this.#drawn = key
      this.#drawnOf = play
      dress(state)
      const room = this.#uprightPhone.matches ? null : this.#height
      const height = boardHeight(cluster, size, room, play.requests.length > 0)
      element('sheet').style.height = `${height}px`
      element('board').classList.toggle('scrolls', height > this.#height && !this.#uprightPhone.matches)
      element('sheet').hidden = lacksStates(play, moment)
      const view = { size, width: this.#width, height, still, hidden, taught: taughtDetail(state) }
      this.#place = layout(play, cluster, moment, view)
      this.#drawStill(state, actions, this.#place, isAsking)
    }
    this.#drawLanes(player, this.#low.matches ? 'phone' : size, !hidden.includes('script'))
    if (this.#place && (isChanged || moment !== this.#moment)) {
      this.#moment = moment
      drawMoving(state, actions, this.#place, still)
      this.#drawHead(player)
    } else if (player instanceof LivePlayer) this.#drawHead(player)
    this.#speak(document.querySelector('#now h1')?.textContent ?? '', time)
  }

  /**
   * The console draws itself.
   * @param {PageState} state
   * @param {Actions} actions
   */
  #drawBarAlone(state, actions) {
    const key = `streams ${state.version} ${state.visit?.verdict}`
    if (key === this.#drawn) return
    this.#drawn = key
    dress(state)
    render(bar(state, actions), element('bar'))
  }

  /**
   * @param {PageState} state
   * @param {Actions} actions
   * @param {Layout} place
   * @param {boolean} isAsking
   */
  #drawStill(state, actions, place, isAsking) {
    const { player, hand, isLab, takesLines } = state
    const cluster = clusterAt(player.play, player.moment)
    render(bar(state, actions), element('bar'))
    render(banner(state, actions.runAgain), element('banner'))
    render(headline(state, actions), element('now'))
    render(table(cluster, place.hidden), element('table'))
    render(isLab && linkHands(cluster, place, actions), element('links'))
    render(board(player.play, player.moment, place), element('still'))
    const offer = { isLab, takesLines, isTercet: state.program === '', isAsking }
    render(hands(cluster, place, hand, actions, offer), element('hands'))
    const undo = state.canUndo ? actions.undo : null
    const details = isFirstLesson(state) ? state.showsDetails : null
    render(controls(state, { ...actions, undo }, details), element('controls'))
    render(story(state, actions, place.size), element('story'))
    this.#isStoryNew = true
  }

  /**
   * @param {Player} player
   * @param {Size} size
   * @param {boolean} hasScript
   */
  #drawLanes(player, size, hasScript) {
    const { play } = player
    const box = element('lanes')
    const width = this.#lanesWidth
    const view = player instanceof LivePlayer ? player.view() : { from: 0, to: play.end }
    // Lanes that move less than a pixel need not be drawn again.
    const step = (view.to - view.from) / width
    const until = player.pending()?.moment
    const key = [size, width, until, hasScript, view.to - view.from, Math.floor(view.from / step)].join(' ')
    if (width === 0 || (play === this.#lanesOf && key === this.#lanesKey)) return
    this.#lanesOf = play
    this.#lanesKey = key
    this.#lanes = lanePlace(play, size, width, view)
    box.style.height = `${this.#lanes.height}px`
    render(lanes(play, this.#lanes, until, hasScript), element('spans'))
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
 * Draws the timers, and the messages: in flight, or standing `still` with a button on each.
 * @param {PageState} state
 * @param {Actions} actions
 * @param {Layout} place
 * @param {boolean} still
 */
function drawMoving({ player, hand }, actions, place, still) {
  const { play, moment } = player
  const hasRows = (/** @type {Flight} */ { message: { from, to } }) =>
    [from, to].every(id => place.ids.includes(id) || (id === CLIENT && place.client > 0))
  const shown = (still ? ownFlights(player, hand.flight) : flying(play, moment)).filter(hasRows)
  const spots = still ? spotsOf(shown, place, hand.flight) : []
  const messages = still
    ? pausedFlights(play, moment, place, spots, hand.flight)
    : flights(play, moment, place, shown, actions.inspect)
  render([timers(play, moment, place), messages], element('moving'))
  render(messageHands(spots, moment, hand, actions), element('messages'))
}

/** @param {PageState} state */
function dress({ isHall, isBlank, showsStreams, theme, visit }) {
  document.body.classList.toggle('hall', isHall && !showsStreams)
  document.body.classList.toggle('blank', isBlank || visit?.hasBoard === false)
  document.documentElement.dataset.theme = theme
}

/** Scrolls the story so that the running line stands a little below its middle, and a failure is in view. */
function followStory() {
  const list = document.querySelector('.steps')
  const current = document.querySelector('.step.current')
  if (!(list instanceof HTMLElement && current instanceof HTMLElement)) return
  const bottom = current.offsetTop + current.offsetHeight
  const failure = list.querySelector('.failed')?.clientHeight ?? 0
  const above = Math.max(24, Math.min(list.clientHeight * 0.7, list.clientHeight - failure - 16))
  list.scrollTop = bottom - list.offsetTop - above
}

const dialogElement = () => /** @type {HTMLDialogElement} */ (element('dialog'))

/**
 * @param {string} heading
 * @param {ComponentChildren} content
 */
export function showDialog(heading, content) {
  closeDialog()
  render(null, dialogElement())
  render(dialog(heading, content, closeDialog), dialogElement())
  dialogElement().showModal()
}

export const closeDialog = () => dialogElement().close()

export const hasDialog = () => dialogElement().open

/**
 * Returns an element of index.html.
 * @param {string} id
 */
export function element(id) {
  const found = document.getElementById(id)
  if (!found) throw new Error(`index.html has no element #${id}`)
  return found
}
