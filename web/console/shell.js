/** The frame of the console: its navigation, and the screen of the place. */
import { h } from '../vendor/preact.js'
import { groupScreen } from './group.js'
import { clientsScreen, groupsScreen, queuesScreen, topicsScreen } from './lists.js'
import { nodesScreen } from './overview.js'
import { shortened } from './parts.js'
import { queueScreen } from './queue.js'
import { topicScreen } from './topic.js'
/** @import { Scope } from '../shared/permissions.js' */
/** @import { Place } from './place.js' */
/** @import { ViewActions, ViewState } from './view.js' */

const SCREENS = {
  topics: topicsScreen,
  topic: topicScreen,
  groups: groupsScreen,
  group: groupScreen,
  queues: queuesScreen,
  queue: queueScreen,
  clients: clientsScreen,
  nodes: nodesScreen,
}

const LISTS = ['Topics', 'Groups', 'Queues', 'Clients']

/** The entries of the navigation. @type {Record<Scope, string[]>} */
const SECTIONS = { cluster: [...LISTS, 'Nodes'], part: LISTS, nodes: ['Nodes'], none: [] }

/**
 * @param {Place} place
 * @param {string} section
 */
const isIn = (place, section) => section.toLowerCase().startsWith(place.screen)

/**
 * Returns a place if the token may see it, and else the first one that it may.
 * @param {Place} place
 * @param {Scope} scope
 * @returns {Place}
 */
export function within(place, scope) {
  if (SECTIONS[scope].some(section => isIn(place, section))) return place
  return { screen: scope === 'nodes' ? 'nodes' : 'topics' }
}

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function shell(state, actions) {
  const { place, rows, permissions, visit } = state
  const item = (/** @type {string} */ title) =>
    h('a', { href: `#${title.toLowerCase()}`, 'aria-current': isIn(place, title) }, title)
  const nodes = rows.map(({ id, role }) => h('li', { key: id }, h('b', null, `n${id}`), ` ${role}`))
  return h(
    'div',
    { class: 'console screen' },
    h(
      'nav',
      { class: 'side', 'aria-label': 'Console' },
      SECTIONS[visit.scope].map(item),
      h('ul', null, nodes),
      permissions?.name &&
        h('p', null, h('b', null, shortened(permissions.name)), ` may ${permissions.may.join(', ')}`),
    ),
    SCREENS[place.screen](state, actions),
  )
}
