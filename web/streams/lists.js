/** The lists of topics and of groups. */
import { h } from '../vendor/preact.js'
import { NO_GROUPS, topicsOf } from './api.js'
import { counted, grouped, recordCount, retention, size, sum, totalSize } from './format.js'
import {
  PLAIN,
  button,
  commands,
  groupLink,
  lag,
  lagging,
  partly,
  link,
  notices,
  rate,
  stateOf,
  table,
  topicLink,
} from './parts.js'
import { ofStream } from './place.js'
import { createTopic } from './settings.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Group } from './api.js' */
/** @import { FieldEvent } from './parts.js' */
/** @import { ViewActions, ViewState } from './view.js' */

/** How many groups the row of a topic names, and how many topics that of a group. */
const NAMED = 2

const OLD_TOPICS =
  'These nodes run an older release. So each partition has a row of its own, and groups and changes need an upgrade.'

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function topicsScreen(state, actions) {
  const { place, topics: list, totals, rates } = state
  const isWhole = list && !list.more && !list.isOld && !place.prefix && !place.after
  const sums = [
    isWhole && counted(list.topics.length, 'topic'),
    totals?.has('streams') && counted(totals.get('streams') ?? 0, 'partition'),
    totals?.has('streams_bytes') && size(totals.get('streams_bytes') ?? 0),
  ]
  return screen(
    state,
    actions,
    [
      h('h1', null, 'Topics', h('small', null, sums.filter(Boolean).join(' · '))),
      commands(state, [['Create topic', 'operate', () => actions.ask(createTopic()), 'main']]),
    ],
    list?.isOld && OLD_TOPICS,
    list?.topics.length === 0
      ? nothing(state, 'topics')
      : table(
          'Topics',
          [
            ['Name'],
            ['Partitions', 'number'],
            ['Records', 'number'],
            ['Size', 'number'],
            ['Rate', 'number'],
            ['Retention', 'words'],
            ['Groups'],
          ],
          (list?.topics ?? []).map(topic => [
            topic.name,
            list?.isOld ? link(ofStream(topic.name), topic.name) : topicLink(topic.name),
            list?.isOld ? '–' : topic.partitions.length,
            recordCount(topic.partitions),
            totalSize(topic.partitions),
            rate(topic.partitions.map(stream => rates.of(stream))),
            retention(topic.partitions[0]),
            lagging(topic, NAMED),
          ]),
        ),
  )
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function groupsScreen(state, actions) {
  const { place, groups: list } = state
  const isWhole = list && !list.more && !list.isOld && !place.prefix && !place.after
  const heading = h('h1', null, 'Groups', h('small', null, isWhole && counted(list.groups.length, 'group')))
  return screen(state, actions, heading, false, groupList(state))
}

/**
 * Draws a page of all groups, or of those of the open topic with their lag in it.
 * @param {ViewState} state
 */
export function groupList(state) {
  const { place, groups: list } = state
  if (list?.isOld) return h('p', { class: 'nothing' }, NO_GROUPS)
  if (list?.groups.length === 0) return nothing(state, 'groups')
  const topics = (/** @type {Group} */ group) => {
    const all = topicsOf(group)
    const named = all.slice(0, NAMED).map(name => h('span', { class: 'item' }, topicLink(name)))
    return all.length === 0 ? '–' : [named, all.length > NAMED && `and ${grouped(all.length - NAMED)} more`]
  }
  const lagHere = (/** @type {Group} */ { offsets }) =>
    sum(offsets, one => (one.topic === place.name && one.lag) || 0)
  return table(
    'Groups',
    [
      ['Name'],
      ['State'],
      ['Members', 'number'],
      ['Topics', 'words'],
      [place.name ? 'Lag in this topic' : 'Lag', 'number'],
    ],
    (list?.groups ?? []).map(group => [
      group.name,
      groupLink(group.name),
      stateOf(group),
      group.kafka ? grouped(group.members.length) : '–',
      topics(group),
      group.offsets.some(one => one.next_seq)
        ? [lag(place.name ? lagHere(group) : group.lag), partly(group, place.name)]
        : '–',
    ]),
  )
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function pager({ place, topics, groups }, actions) {
  const more = (topics ?? groups)?.more
  const buttons = [
    button('← Previous', !!place.after && actions.previous),
    button('Next →', more && actions.next),
  ]
  return (place.after || more) && h('div', { class: 'group pager' }, buttons)
}

/**
 * @param {ViewState} state
 * @param {string} things
 */
function nothing({ place: { after, prefix, name } }, things) {
  const none = name ? 'No group reads this topic.' : `There are no ${things} yet.`
  return h(
    'p',
    { class: 'nothing' },
    after ? `There are no more ${things}.` : prefix ? `No name begins with “${prefix}”.` : none,
  )
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 * @param {ComponentChildren} header
 * @param {ComponentChildren} notice
 * @param {ComponentChildren} list
 */
function screen(state, actions, header, notice, list) {
  const { place, failure, topics, groups } = state
  const filter = h('input', {
    ...PLAIN,
    type: 'search',
    value: place.prefix ?? '',
    placeholder: 'Name begins with …',
    'aria-label': 'The beginning of the names',
    // The name of a group may have spaces.
    onInput: (/** @type {FieldEvent} */ { currentTarget: { value } }) =>
      actions.go({ screen: place.screen, prefix: place.screen === 'topics' ? value.trim() : value }, true),
  })
  return h(
    'div',
    { class: 'sheet', key: place.screen },
    h('header', { class: 'tools' }, header),
    notices(
      state,
      failure && [failure.message, (topics ?? groups) && ' This is the last list that was read.'],
      notice,
    ),
    h('div', { class: 'tools filter' }, filter, pager(state, actions)),
    list,
  )
}
