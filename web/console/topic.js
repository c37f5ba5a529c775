/** One topic: its figures, and a tab each for its records, partitions, groups, queues and clients. */
import { h } from '../vendor/preact.js'
import { endOf } from './api.js'
import { offset, recordCount, retention, sequence, size } from './format.js'
import { clientList, groupList, pager, queueList } from './lists.js'
import { button, commands, figures, lagging, link, notices, rate, table, topicSize } from './parts.js'
import { toAddress } from './place.js'
import { produce } from './produce.js'
import { openRecord, recordNotices, recordsTab } from './records.js'
import { configureTopic, deleteTopic } from './settings.js'
/** @import { Topic } from './api.js' */
/** @import { Place } from './place.js' */
/** @import { ViewActions, ViewState } from './view.js' */

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function topicScreen(state, actions) {
  const { place, topic, rates } = state
  const open = openRecord(state)
  const tab = (/** @type {string} */ title, /** @type {Place['tab']} */ tab = undefined) =>
    h(
      'a',
      { href: toAddress({ screen: 'topic', name: place.name, tab }), 'aria-current': tab === place.tab },
      title,
    )
  return h(
    'div',
    { class: place.tab ? 'sheet' : open ? 'sheet browser has-detail' : 'sheet browser', key: 'topic' },
    h(
      'header',
      { class: 'tools' },
      h(
        'h1',
        null,
        h('a', { href: toAddress(state.lists.topics) }, 'Topics'),
        h('span', null, ' / '),
        place.name,
      ),
      topic && topicCommands(topic, state, actions),
    ),
    topic &&
      figures({
        Partitions: topic.partitions.length,
        Records: recordCount(topic.partitions),
        Size: topicSize(topic),
        Rate: rate(topic.partitions.map(stream => rates.of(stream))),
        Retention: retention(topic.partitions),
        'Groups with offsets':
          topic.partitions.some(stream => stream.consumers.length > 0) && lagging(topic, 2),
      }),
    h(
      'nav',
      { class: 'tabs', 'aria-label': 'Topic' },
      tab('Records'),
      tab('Partitions', 'partitions'),
      tab('Groups', 'groups'),
      tab('Queues', 'queues'),
      tab('Clients', 'clients'),
    ),
    notices(state, ...(failureOf(state, actions) ?? (place.tab ? [] : recordNotices(state, actions)))),
    !place.tab && recordsTab(state, actions, open),
    topic && place.tab === 'partitions' && partitions(topic, state),
    topic && place.tab === 'groups' && groupList(state),
    topic && place.tab === 'queues' && queueList(state),
    topic && place.tab === 'clients' && clientList(state),
    topic && place.tab && h('div', { class: 'tools' }, pager(state, actions)),
  )
}

/**
 * @param {Topic} topic
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function topicCommands(topic, state, actions) {
  /** @type {Parameters<typeof commands>[1]} */
  const all = [
    ['Produce', 'append', () => actions.ask(produce(topic, state)), 'main'],
    ['Configure', 'operate', () => actions.ask(configureTopic(topic))],
    ['Delete', 'operate', () => actions.ask(deleteTopic(topic))],
  ]
  // `default` has its retention from the configuration, and cannot be deleted.
  return commands(state, topic.name === 'default' ? all.slice(0, 1) : all)
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function failureOf({ place, excerpt, failure, readFailure }, actions) {
  const { reason = '', message = '' } = failure ?? readFailure ?? {}
  const kept = excerpt?.records.length ? ' These records were read before.' : ''
  const again = button('Read it anew', actions.reload)
  if (reason === 'NOT_FOUND' && place.letters && !excerpt)
    return ['This topic does not exist. The queue creates it when its next job dies.']
  if (reason === 'NOT_FOUND')
    return [excerpt ? `This topic has been deleted.${kept}` : 'There is no such topic.']
  if (reason === 'RECREATED') return [[`This topic has been deleted, and created again.${kept} `, again]]
  if (reason === 'WRONG_CLUSTER') return [[`The cluster has been recovered or restored.${kept} `, again]]
  return message ? [message] : null
}

/**
 * @param {Topic} topic
 * @param {ViewState} state
 */
const partitions = ({ name, partitions }, { rates }) =>
  table(
    'Partitions',
    [
      ['Partition'],
      ['Stream'],
      ['Start offset', 'number'],
      ['End offset', 'number'],
      ['Sequence numbers', 'number'],
      ['Records', 'number'],
      ['Size', 'number'],
      ['Rate', 'number'],
    ],
    partitions.map((stream, partition) => [
      partition,
      link({ screen: 'topic', name, partition }, `Partition ${partition}`),
      stream.name,
      offset(stream.first_seq),
      [offset(stream.next_seq), stream.stable_seq && h('small', null, ` (stable ${offset(endOf(stream))})`)],
      stream.first_seq < stream.next_seq
        ? `${sequence(stream.first_seq)} to ${sequence(stream.next_seq - 1)}`
        : '–',
      recordCount([stream]),
      size(stream.bytes),
      rate([rates.of(stream)]),
    ]),
  )
