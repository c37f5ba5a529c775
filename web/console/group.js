/** One group: its state, its offsets and lag in each partition, and its members with their assignments. */
import { allows, lacksGroup } from '../shared/permissions.js'
import { h } from '../vendor/preact.js'
import { counted, duration, grouped, offset, sequence, sum } from './format.js'
import { deleteGroup, resetGroup, setOffset, skipRecord } from './offsets.js'
import {
  button,
  commands,
  figures,
  hasLag,
  isUnknown,
  lag,
  lagAge,
  link,
  notices,
  partly,
  shortened,
  stateOf,
  table,
  topicLink,
} from './parts.js'
import { ofStream, toAddress } from './place.js'
/** @import { Group, Member, Offset } from './api.js' */
/** @import { ViewActions, ViewState } from './view.js' */

const MISSING =
  'There is no such group. One that has neither offsets nor members is forgotten after ten minutes.'

const NO_OFFSETS =
  'This group has stored no offset, and it is not known what it has read. To let it go on after a record, reset its offsets in that topic, and then set the one of that partition.'

/**
 * @param {ViewState['place']} place
 * @returns {Group}
 */
const emptyGroup = ({ name = '' }) => ({ name, kafka: true, state: '', lag: 0, members: [], offsets: [] })

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function groupScreen(state, actions) {
  const { place, group, failure, permissions, visit } = state
  const members = group?.members.length ?? 0
  const isForeign = lacksGroup(permissions, place.name ?? '')
  const isMissing = failure?.reason === 'NOT_FOUND'
  const isMovable = members === 0 && !isForeign
  // A `tercet page` that may not operate does not tell the groups of its token.
  const namesFlag = isForeign && (visit.isOfNode || allows(permissions, 'operate'))
  const flag = h('code', null, '--group ', shortened(place.name ?? ''))
  const why = `Stop its ${counted(members, 'member')} to skip a record, or to reset or delete this group: the next commit would overwrite the offsets.`
  return h(
    'div',
    { class: 'sheet', key: 'group' },
    h(
      'header',
      { class: 'tools' },
      h(
        'h1',
        null,
        h('a', { href: toAddress(state.lists.groups) }, 'Groups'),
        h('span', null, ' / '),
        shortened(place.name ?? ''),
      ),
      isMissing &&
        commands(state, [
          ['Set offsets', 'operate', isMovable && (() => actions.ask(resetGroup(emptyGroup(place))))],
        ]),
      group &&
        commands(state, [
          ['Reset offsets', 'operate', isMovable && (() => actions.ask(resetGroup(group)))],
          ['Delete', 'operate', isMovable && (() => actions.ask(deleteGroup(group)))],
        ]),
      group &&
        namesFlag &&
        h('small', { class: 'needs' }, 'To change this group, the token needs ', flag, '.'),
      members > 0 && h('small', { class: 'needs' }, why),
    ),
    group &&
      figures({
        State: stateOf(group),
        'Total lag': group.offsets.some(hasLag) ? [grouped(group.lag), partly(group)] : partly(group) || '–',
        'Oldest unread': typeof group.lag_age_ms === 'number' && lagAge(group.lag_age_ms),
        Members: group.kafka && grouped(members),
        Protocol: !!group.group_protocol && group.group_protocol,
        Assignor: !!group.protocol && shortened(group.protocol),
        [group.group_protocol === 'consumer' ? 'Epoch' : 'Generation']:
          members > 0 && grouped(group.generation ?? 0),
        'Idle for': members === 0 && !!group.idle_ms && duration(group.idle_ms),
      }),
    notices(
      state,
      isMissing ? MISSING : failure?.message,
      group?.offsets.length === 0 && members === 0 && NO_OFFSETS,
    ),
    group &&
      [...new Set(group.offsets.map(one => one.topic))].map(topic => offsets(topic, group, state, actions)),
    group && members > 0 && h('section', null, h('h2', null, 'Members'), memberTable(group)),
  )
}

/**
 * @param {string} topic
 * @param {Group} group
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
function offsets(topic, group, state, actions) {
  const rows = group.offsets.filter(one => one.topic === topic)
  const owners = new Map(group.members.map(member => [member.id, member]))
  const committed = (/** @type {Offset} */ { partition, next_seq, began_seq, first_seq }) =>
    next_seq
      ? [
          link({ screen: 'topic', name: topic, partition, from: [next_seq] }, offset(next_seq)),
          next_seq < first_seq && h('b', null, ' trimmed'),
        ]
      : [
          h('i', null, 'none'),
          began_seq &&
            h(
              'small',
              null,
              ', began at ',
              link({ screen: 'topic', name: topic, partition, from: [began_seq] }, offset(began_seq)),
            ),
        ]
  const bar = (/** @type {Offset} */ { lag, first_seq, end_seq }) =>
    h(
      'span',
      { class: 'bar', title: 'The unread part of the partition', 'aria-hidden': true },
      h('span', { style: { width: `${(100 * (lag ?? 0)) / Math.max(1, end_seq - first_seq)}%` } }),
    )
  const owner = (/** @type {Member | undefined} */ member) =>
    member
      ? h(
          'span',
          { title: member.id },
          shortened(member.instance ?? member.client_id),
          h('small', null, ` …${member.id.slice(-6)}`),
        )
      : '–'
  const mayMove =
    group.members.length === 0 &&
    allows(state.permissions, 'operate') &&
    !lacksGroup(state.permissions, group.name)
  const moves = (/** @type {Offset} */ one) =>
    h(
      'div',
      { class: 'tools' },
      button('Set', mayMove && (() => actions.ask(setOffset(group, one)))),
      (!!one.lag || isUnknown(one)) &&
        button('Skip this record', mayMove && (() => actions.ask(skipRecord(group, one)))),
    )
  return h(
    'section',
    { key: topic },
    h(
      'h2',
      null,
      topicLink(topic),
      rows.some(hasLag) && h('small', null, `lag ${grouped(sum(rows, one => one.lag ?? 0))}`),
    ),
    table(
      'Offsets',
      [
        ['Partition'],
        ['Committed offset', 'number'],
        ['Move', 'moves'],
        ['Next seq', 'number seq'],
        ['End offset', 'number'],
        ['Lag', 'number'],
        ['Oldest unread', 'number'],
        ['Member', 'words'],
      ],
      rows.map(one => [
        one.partition,
        `Partition ${one.partition}`,
        committed(one),
        moves(one),
        one.next_seq ? sequence(one.next_seq) : '–',
        offset(one.end_seq),
        hasLag(one) ? [lag(one.lag ?? 0), bar(one)] : '–',
        lagAge(one.lag_age_ms),
        owner(owners.get(one.member ?? '')),
      ]),
    ),
  )
}

/** @param {Group} group */
function memberTable({ members, offsets }) {
  const assignment = (/** @type {Member} */ { streams }) => {
    const places = streams.map(ofStream)
    return [...new Set(places.map(({ name }) => name))].map(name => {
      const partitions = places.filter(place => place.name === name).map(({ partition }) => partition)
      return h('span', { class: 'item' }, `${name} [${partitions.sort((a, b) => a - b).join(', ')}]`)
    })
  }
  return table(
    'Members',
    [['Client id'], ['Member id'], ['Host'], ['Assignment'], ['Lag', 'number']],
    members.map(member => [
      member.id,
      [
        shortened(member.client_id),
        member.instance && h('small', null, ' static: ', shortened(member.instance)),
        member.pattern && h('small', null, ' pattern: ', shortened(member.pattern)),
        !!member.epoch &&
          h('small', null, member.epoch < 0 ? ' closed' : ` ${member.group_protocol}, epoch ${member.epoch}`),
      ],
      h('small', null, shortened(member.id)),
      shortened(member.host),
      member.streams.length > 0 ? assignment(member) : h('i', null, 'none'),
      offsets.some(one => one.member === member.id && hasLag(one))
        ? lag(sum(offsets, one => (one.member === member.id && one.lag) || 0))
        : '–',
    ]),
  )
}
