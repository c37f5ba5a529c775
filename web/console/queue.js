/** One queue: its jobs, its settings, what holds it up, and its partitions. */
import { h } from '../vendor/preact.js'
import { duration, grouped, offset } from './format.js'
import { escaped, figures, lag, lagAge, link, notices, shortened, table, topicLink } from './parts.js'
/** @import { Queue } from './api.js' */
/** @import { ViewState } from './view.js' */

/** @param {Queue} queue */
export const topicLinks = ({ topics }) => topics.map(name => h('span', { class: 'item' }, topicLink(name)))

/** @param {ViewState} state */
export function queueScreen(state) {
  const { place, queue, failure, lists } = state
  return h(
    'div',
    { class: 'sheet', key: 'queue' },
    h(
      'header',
      { class: 'tools' },
      h('h1', null, link(lists.queues, 'Queues'), h('span', null, ' / '), shortened(place.name ?? '')),
    ),
    queue &&
      figures({
        Topic: topicLinks(queue),
        Waiting: grouped(queue.waiting),
        Held: grouped(queue.held),
        Dead: grouped(queue.dead),
        'Oldest job': lagAge(queue.oldest_age_ms),
        Accepted: grouped(queue.accepted),
        Redelivered: grouped(queue.redelivered),
        Lost: queue.lost > 0 && grouped(queue.lost),
      }),
    notices(
      state,
      failure?.reason === 'NOT_FOUND' ? 'There is no such queue.' : failure?.message,
      queue?.obstacle && ['Blocked: ', escaped(queue.obstacle)],
    ),
    queue && [
      h('section', null, h('h2', null, 'Settings'), settings(queue)),
      h('section', null, h('h2', null, 'Partitions'), partitions(queue)),
    ],
  )
}

/** @param {Queue} queue */
const settings = ({ name, settings }) =>
  figures({
    Lease: duration(settings.lease_ms),
    'Max deliveries': grouped(settings.max_deliveries),
    'Retry delay': duration(settings.retry_delay_ms),
    'Max pending': grouped(settings.max_pending),
    'Dead letters': settings.dead_letters
      ? link({ screen: 'topic', name: settings.dead_letters, letters: name }, settings.dead_letters)
      : h('i', null, 'none'),
  })

/** @param {Queue} queue */
const partitions = queue =>
  table(
    'Partitions',
    [
      ['Partition'],
      ['Waiting', 'number'],
      ['Held', 'number'],
      ['Oldest job', 'number'],
      ['Age', 'number'],
      ['Next offset', 'number'],
      ['End offset', 'number'],
    ],
    queue.partitions.map(({ topic: name, partition, oldest_seq: seq, ...one }) => [
      one.stream,
      link({ screen: 'topic', name, partition }, one.stream),
      lag(one.waiting),
      grouped(one.held),
      seq
        ? link({ screen: 'topic', name, partition, record: [partition, seq] }, `offset ${offset(seq)}`)
        : '–',
      lagAge(one.oldest_age_ms),
      offset(one.next_seq),
      offset(one.end_seq),
    ]),
  )
