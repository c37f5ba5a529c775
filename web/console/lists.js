/** The lists of topics, groups, queues and clients. */
import { h } from '../vendor/preact.js'
import { topicsOf } from './api.js'
import { clientTable, missingClients } from './clients.js'
import { counted, grouped, recordCount, retention, size, sum, visible } from './format.js'
import {
  PLAIN,
  button,
  commands,
  groupLink,
  hasLag,
  lag,
  lagAge,
  lagging,
  partly,
  link,
  notices,
  rate,
  shortened,
  stateOf,
  table,
  tokenNotice,
  topicLink,
  topicSize,
} from './parts.js'
import { topicLinks } from './queue.js'
import { createTopic } from './settings.js'
import { clusterStatus } from './survey.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Group } from './api.js' */
/** @import { FieldEvent } from './parts.js' */
/** @import { ViewActions, ViewState } from './view.js' */

/** How many groups the row of a topic names, and how many topics that of a group. */
const NAMED = 2

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function topicsScreen(state, actions) {
  const { place, topics: list, rates } = state
  const { totals } = clusterStatus(state) ?? {}
  const sums = totals && [
    counted(totals.topics, 'topic'),
    counted(totals.streams, 'partition'),
    size(totals.bytes),
  ]
  return screen(
    state,
    actions,
    [
      h('h1', null, 'Topics', h('small', null, sums?.join(' · '))),
      commands(state, [['Create topic', 'operate', () => actions.ask(createTopic()), 'main']]),
    ],
    list?.topics.length === 0
      ? nothing(state, 'topics')
      : table(
          'Topics',
          [
            ['Name', '', 'name'],
            ['Partitions', 'number'],
            ['Records', 'number', 'records'],
            ['Size', 'number', 'bytes'],
            ['Rate', 'number'],
            ['Retention', 'words'],
            ['Groups with offsets'],
          ],
          (list?.topics ?? []).map(topic => [
            topic.name,
            topicLink(topic.name),
            topic.partitions.length,
            recordCount(topic.partitions),
            topicSize(topic),
            rate(topic.partitions.map(stream => rates.of(stream))),
            retention(topic.partitions),
            lagging(topic, NAMED),
          ]),
          place,
        ),
  )
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function groupsScreen(state, actions) {
  const { place, groups: list } = state
  const isWhole = list && !list.more && !(place.prefix || place.contains || place.after || place.skip)
  const heading = h('h1', null, 'Groups', h('small', null, isWhole && counted(list.groups.length, 'group')))
  return screen(state, actions, heading, groupList(state))
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export const queuesScreen = (state, actions) =>
  screen(state, actions, h('h1', null, 'Queues'), queueList(state))

/**
 * Draws a page of all queues, or of those of the open topic.
 * @param {ViewState} state
 */
export function queueList(state) {
  if (state.queues?.queues.length === 0) return nothing(state, 'queues')
  return table(
    'Queues',
    [
      ['Name', '', 'name'],
      ['Topic', 'words'],
      ['Waiting', 'number', 'waiting'],
      ['Held', 'number'],
      ['Dead', 'number', 'dead'],
      ['Oldest job', 'number', 'age'],
    ],
    (state.queues?.queues ?? []).map(queue => [
      queue.name,
      [
        link({ screen: 'queue', name: queue.name }, shortened(queue.name)),
        queue.obstacle && [' ', h('span', { class: 'state behind' }, 'blocked')],
      ],
      topicLinks(queue),
      lag(queue.waiting),
      grouped(queue.held),
      lag(queue.dead),
      lagAge(queue.oldest_age_ms),
    ]),
    state.place,
  )
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export const clientsScreen = (state, actions) =>
  screen(state, actions, h('h1', null, 'Clients'), clientList(state))

/**
 * Draws a page of all clients, or of those of the open topic.
 * @param {ViewState} state
 */
export function clientList(state) {
  const { place, clients: list } = state
  const missing = missingClients(list)
  return [
    missing && h('p', { class: 'notice' }, missing),
    tokenNotice(state, list?.missing ?? []),
    list?.clients.length !== 0
      ? clientTable(list?.clients ?? [], place)
      : missing
        ? h('p', { class: 'nothing' }, 'The other nodes have no clients to show.')
        : nothing(state, 'clients'),
  ]
}

/**
 * Draws a page of all groups, or of those of the open topic with their lag in it.
 * @param {ViewState} state
 */
export function groupList(state) {
  const { place, groups: list } = state
  if (list?.groups.length === 0) return nothing(state, 'groups')
  const topics = (/** @type {Group} */ group) => {
    const all = topicsOf(group)
    const named = all.slice(0, NAMED).map(name => h('span', { class: 'item' }, topicLink(name)))
    return all.length === 0 ? '–' : [named, all.length > NAMED && `and ${grouped(all.length - NAMED)} more`]
  }
  const lagHere = (/** @type {Group} */ { offsets }) =>
    sum(offsets, one => (one.topic === place.name && one.lag) || 0)
  const ageHere = (/** @type {Group} */ { offsets }) =>
    offsets.flatMap(one => (one.topic === place.name ? (one.lag_age_ms ?? []) : [])).sort((a, b) => b - a)[0]
  return table(
    'Groups',
    [
      ['Name', '', 'name'],
      ['State'],
      ['Members', 'number'],
      ['Topics', 'words'],
      [place.name ? 'Lag in this topic' : 'Lag', 'number', 'lag'],
      ['Oldest unread', 'number', 'age'],
    ],
    (list?.groups ?? []).map(group => [
      group.name,
      groupLink(group.name),
      stateOf(group),
      group.kafka ? grouped(group.members.length) : '–',
      topics(group),
      group.offsets.some(hasLag)
        ? [lag(place.name ? lagHere(group) : group.lag), partly(group, place.name)]
        : partly(group, place.name) || '–',
      lagAge(place.name ? ageHere(group) : group.lag_age_ms),
    ]),
    // The nodes sort by the lag in all topics.
    place.name ? undefined : place,
  )
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function pager({ place, topics, groups, queues, clients }, actions) {
  const more = (topics ?? groups ?? queues ?? clients)?.more
  const isLater = !!(place.after || place.skip)
  const buttons = [button('← Previous', isLater && actions.previous), button('Next →', more && actions.next)]
  return (isLater || more) && h('div', { class: 'group pager' }, buttons)
}

/**
 * @param {ViewState} state
 * @param {string} things
 */
function nothing({ place: { after, skip, prefix, contains, name } }, things) {
  const text =
    ((after || skip) && `There are no more ${things}.`) ||
    (contains && `No name contains “${visible(contains, true)}”.`) ||
    (prefix && `No name begins with “${visible(prefix, true)}”.`) ||
    (name ? `This topic has no ${things}.` : `There are no ${things} yet.`)
  return h('p', { class: 'nothing' }, text)
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 * @param {ComponentChildren} header
 * @param {ComponentChildren} list
 */
function screen(state, actions, header, list) {
  const { place, failure, topics, groups, queues, clients } = state
  const filter = h('input', {
    ...PLAIN,
    type: 'search',
    value: place.contains ?? place.prefix ?? '',
    placeholder: place.screen === 'clients' ? 'Name, host or topic contains …' : 'Name contains …',
    'aria-label': 'A part of the names',
    // The name of a group may have spaces.
    onInput: (/** @type {FieldEvent} */ { currentTarget: { value } }) =>
      actions.go(
        {
          screen: place.screen,
          contains: place.screen === 'topics' ? value.trim() : value,
          sort: place.sort,
        },
        true,
      ),
  })
  return h(
    'div',
    { class: 'sheet', key: place.screen },
    h('header', { class: 'tools' }, header),
    notices(
      state,
      failure && [
        failure.message,
        (topics ?? groups ?? queues ?? clients) && ' This is the last list that was read.',
      ],
    ),
    h('div', { class: 'tools filter' }, filter, pager(state, actions)),
    list,
  )
}
