/** How fast the time of the cluster passes on the stage, and where the stage rests. */
import { CALL } from './client.js'
import { Clock } from './clock.js'
import { command } from '../shared/words.js'
/** @import { Cluster } from '../shared/cluster.js' */
/** @import { EventItem, Item, StepItem } from '../shared/trace.js' */

/** How many seconds the stage rests after an event. @type {Record<string, number>} */
const REST_AFTER_EVENT = {
  became_leader: 0.8,
  vote_denied: 1.2,
  truncated: 0.9,
  append_rejected: 0.8,
  readmitted: 0.9,
  crashed: 0.7,
  started: 0.6,
  pre_vote_denied: 0.5,
  readmit_appended: 0.5,
  leader_lost: 0.4,
  nextindex: 0.4,
  became_candidate: 0.3,
}

/** The client's request flies before its effect is shown. */
const OF_THE_CLIENT = /^(submit|background|retry|read)$/

/** How many seconds one has to read another line, together with its effect. @type {Record<string, number>} */
const REST_AFTER_STEP = {
  wipe: 0.9,
  elect: 0.4,
  cut: 0.2,
  isolate: 0.2,
  heal: 0.2,
  crash: 0.2,
  restart: 0.2,
  pause: 0.2,
  resume: 0.2,
}

/** The rest after links were cut or healed, after a question, and at the end. */
const REST_AFTER_CUT = 1
const REST_AFTER_QUESTION = 0.5
const REST_AT_END = 1.2

/** The state before a wrong answer needs a moment of its own. */
const REST_BEFORE_MISTAKE = 0.1

export class Pace {
  clock = new Clock()
  moment = 0
  #time = 0
  #stepBegan = 0
  #owed = 0

  /** A long step is played faster and faster: fifty refusals are one movement, not fifty stories. */
  #haste() {
    const seconds = this.moment - this.#stepBegan
    return seconds < 15 ? 1 : seconds < 25 ? 0.5 : 0.125
  }

  /**
   * Returns how long nothing was shown, in microseconds.
   * @param {number} time
   */
  idleTime(time) {
    return time - this.#time
  }

  /** @param {StepItem} step */
  beginStep(step) {
    this.#restForStep()
    this.advance(step.at)
    this.#stepBegan = this.moment
    this.#owed = REST_AFTER_STEP[command(step)] ?? 0
  }

  /** The rest for a line follows what it does at once, or the board would contradict it meanwhile. */
  #restForStep() {
    this.rest(this.#owed)
    this.#owed = 0
  }

  /** @param {number} time in microseconds */
  advance(time) {
    const gap = time - this.#time
    if (gap <= 0) return
    this.#restForStep()
    this.#time = time
    this.rest(gap <= 600 ? gap * 0.0021 : Math.min(1.25, 0.55 + 0.1 * Math.log2(gap / 600)))
  }

  /** @param {number} time in microseconds */
  end(time) {
    this.advance(time)
    this.rest(REST_AT_END)
  }

  /** @param {number} seconds */
  rest(seconds) {
    if (seconds === 0) return
    this.moment += seconds * this.#haste()
    this.clock.add(this.#time, this.moment)
  }
}

/**
 * Returns how many seconds one needs to take an item in.
 * @param {Item} item
 * @param {Cluster} cluster
 */
export function restAfter(item, cluster) {
  switch (item.kind) {
    case 'step':
      return OF_THE_CLIENT.test(command(item)) ? CALL : 0
    case 'say':
      return Math.max(2, Math.min(8, item.text.length / 20))
    case 'ask':
      return REST_AFTER_QUESTION
    case 'answer':
      // The next request may follow.
      return 2 * CALL
    case 'link':
      return REST_AFTER_CUT
    case 'fault':
      return REST_BEFORE_MISTAKE
    case 'event':
      return isLeadersCommit(item, cluster) ? 0.35 : (REST_AFTER_EVENT[item.event] ?? 0)
    default:
      return 0
  }
}

/**
 * @param {EventItem} item
 * @param {Cluster} cluster
 */
export const isLeadersCommit = (item, cluster) =>
  item.event === 'commit' && cluster.members[item.node - 1].role === 'leader'
