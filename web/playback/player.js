/**
 * What is played, and where: the ways that a script went, a moment, and the answers that were given.
 */
import { stage, stepAt } from './play.js'
import { stopsOf } from './stops.js'
/** @import { Play, Question } from './play.js' */
/** @import { Live } from '../live/live.js' */
/** @import { AskItem, StepItem, Trace } from '../shared/trace.js' */

/**
 * One way that things went: a branch of a scenario, or one that began with a gesture (`isOwn`).
 * `hasLines` says that the user has done more than drop, delay or deliver messages.
 * @typedef {{
 *   name: string, script: string, head: string, seed: number, isOwn: boolean, play: Play, hasLines?: boolean,
 * }} Way
 */

/** How long an answer without a reason stays, in seconds. One with a reason waits for the reader. */
const ANSWER = 1.5

/**
 * Returns the ways of a trace: one for each branch of its script.
 * @param {Trace} trace
 * @param {string} script
 * @param {boolean} isOwn
 * @returns {Way[]}
 */
export function waysOf({ branches, head, seed }, script, isOwn) {
  if (branches.length === 0 || branches.some(({ items }) => items.length === 0))
    throw new Error('The trace has no run in it.')
  return branches.map(branch => {
    const play = stage(branch, { everySecond: isOwn })
    return { name: branch.name, script, head, seed, isOwn, play }
  })
}

/** Returns a player for a page that has nothing to play. */
export function blankPlayer() {
  const play = stage({ name: '', nodes: 1, time: 0, items: [{ kind: 'step', at: 0, text: '', ok: true }] })
  return new Player([{ name: '', script: '', head: '', seed: 1, isOwn: false, play }])
}

/** Plays one of several ways. */
export class Player {
  /** @type {Way[]} */
  ways
  current = 0
  moment = 0
  speed = 1
  isPlaying = true
  /** The answers by question; null where one went on without an answer. @type {Map<AskItem, string | null>} */
  answers = new Map()
  #rest = 0
  /** The names of the branches that were left at their last step. @type {Set<string>} */
  #played = new Set()

  /** @param {Way[]} ways none for live nodes */
  constructor(ways) {
    this.ways = ways
  }

  get way() {
    return this.ways[this.current]
  }

  get play() {
    return this.way.play
  }

  /**
   * Lets time pass, up to the next question. It stops where an invariant is broken.
   * @param {number} seconds
   */
  tick(seconds) {
    if (!this.isPlaying || this.question()) return
    if (this.#rest > 0) {
      this.#rest -= seconds
      return
    }
    const target = Math.min(this.play.end, this.moment + seconds * this.speed)
    const question = this.play.questions.find(
      q => q.moment >= this.moment && q.moment <= target && !this.answers.has(q.item),
    )
    const broken = this.play.broken.find(moment => moment > this.moment && moment <= target)
    this.moment = Math.min(question?.moment ?? target, broken ?? target)
    if (this.moment === broken || (this.isOver && (!this.way.isOwn || this.failure()))) this.isPlaying = false
  }

  get isOver() {
    return this.moment >= this.play.end
  }

  /** Whether the run stands at a question, its answer, or a failure. */
  get isHalted() {
    return (this.question() ?? this.answered() ?? this.failure()) !== undefined
  }

  /** Returns the question that waits for an answer now. */
  question() {
    return this.play.questions.find(q => q.moment === this.moment && !this.answers.has(q.item))
  }

  /**
   * Returns the question that was just answered, while its answer is shown.
   * @returns {Question | undefined}
   */
  answered() {
    return this.#rest > 0 ? this.play.questions.find(q => q.moment === this.moment) : undefined
  }

  /** Returns the next question that has no answer yet. Nothing behind it may be shown. */
  pending() {
    return this.play.questions.find(q => q.moment >= this.moment && !this.answers.has(q.item))
  }

  /**
   * Returns the step that has failed, when all that it caused has been shown.
   * @returns {StepItem | undefined}
   */
  failure() {
    const last = this.play.steps.at(-1)?.item
    const isShown = this.play.began === null && this.moment >= (this.play.moments.at(-1) ?? 0)
    // A wrong answer that changes nothing has no item after the mark of its input.
    const isBefore = this.moment === this.play.mistake?.moment
    return isShown && !isBefore && last?.ok === false ? last : undefined
  }

  /** Returns the mistake of a program, if the run has stopped right before it. */
  mistake() {
    const { mistake } = this.play
    return !this.isPlaying && mistake?.moment === this.moment ? mistake : undefined
  }

  /** @param {string} choice */
  answer(choice) {
    const question = this.question()
    if (!question) return
    this.answers.set(question.item, choice)
    this.#rest = question.item.because ? Infinity : ANSWER
    this.isPlaying = true
  }

  /**
   * Goes to a moment. Questions before it are passed over; those after it are asked again.
   * @param {number} moment
   */
  seek(moment) {
    this.#rest = 0
    this.moment = Math.max(0, Math.min(moment, this.play.end))
    for (const { moment: asked, item } of this.play.questions) {
      if (asked < this.moment && !this.answers.has(item)) this.answers.set(item, null)
      else if (asked >= this.moment) this.answers.delete(item)
    }
  }

  /**
   * Stops, and goes to the next event or message, or to the one before.
   * @param {1 | -1} direction
   */
  step(direction) {
    this.isPlaying = false
    const stops = stopsOf(this.play)
    if (direction === -1 && this.failure() && this.play.mistake) return this.seek(this.play.mistake.moment)
    // A failure is shown from the last item on, and a step back must leave it.
    if (direction === -1 && this.failure()) this.moment = this.play.moments.at(-1) ?? 0
    this.seek(
      direction === 1
        ? (stops.find(moment => moment > this.moment) ?? this.play.end)
        : (stops.findLast(moment => moment < this.moment) ?? 0),
    )
  }

  /** Plays, or stops. It goes on after an answer, and at the end it begins again. */
  toggle() {
    if (this.answered()) {
      this.#rest = 0
      this.isPlaying = true
    } else if (this.isOver) {
      this.seek(0)
      this.isPlaying = true
    } else this.isPlaying = !this.isPlaying
  }

  pause() {
    this.isPlaying = false
  }

  changeSpeed() {
    this.speed = this.speed === 1 ? 0.5 : this.speed === 0.5 ? 2 : 1
  }

  /** Returns the number of another branch of the script that was not played to its end, or -1. */
  unplayed() {
    const { ways, current } = this
    if (ways.length < 2 || this.way.isOwn) return -1
    const open = ways.map((way, i) => i !== current && !way.isOwn && !this.#played.has(way.name))
    return open.includes(true, current) ? open.indexOf(true, current) : open.indexOf(true)
  }

  /**
   * Changes to another way, where the two part.
   * @param {number} index
   */
  choose(index) {
    const from = this.play
    if (stepAt(from, this.moment) === from.steps.length - 1) this.#played.add(this.way.name)
    this.current = index
    const parting = this.play.steps.findIndex((step, i) => step.item.text !== from.steps[i]?.item.text)
    const moment = parting < 0 ? this.play.end : this.play.steps[parting].moment
    this.seek(Math.min(this.moment, moment))
    this.isPlaying = true
  }
}

/** How much of the time the lanes of a live play can show, in seconds. */
const WINDOWS = [15, 60, 600]

/** Plays what live nodes report: now, or what was before while the cluster goes on. */
export class LivePlayer extends Player {
  #live
  isNow = true
  window = WINDOWS[0]

  /** @param {Live} live */
  constructor(live) {
    super([])
    this.#live = live
  }

  get play() {
    return this.#live.play
  }

  /** @param {number} seconds */
  tick(seconds) {
    if (this.isPlaying && !this.isNow) this.moment += seconds * this.speed
    if (this.isNow || this.moment >= this.play.end) this.goToNow()
    this.moment = Math.max(this.moment, this.play.moments[0])
  }

  goToNow() {
    this.isNow = this.isPlaying = true
    this.moment = this.play.end
  }

  /**
   * Looks back at a moment. The end of the lanes is now.
   * @param {number} moment
   */
  seek(moment) {
    super.seek(moment)
    this.isNow = false
    if (this.moment > this.play.end - this.window / 100) this.goToNow()
  }

  toggle() {
    this.isPlaying = !this.isPlaying
    this.isNow = false
  }

  pause() {
    this.isPlaying = this.isNow = false
  }

  changeWindow() {
    this.window = WINDOWS[(WINDOWS.indexOf(this.window) + 1) % WINDOWS.length]
  }

  /** Returns what the lanes show: the last time, or the time around the moment that is looked at. */
  view() {
    const from = Math.min(this.play.end - this.window, this.moment - this.window / 10)
    return { from, to: from + this.window }
  }
}
