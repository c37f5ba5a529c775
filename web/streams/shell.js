/** The frame of the console: its navigation, and the screen of the place. */
import { h } from '../vendor/preact.js'
import { groupScreen } from './group.js'
import { clientsScreen, groupsScreen, queuesScreen, topicsScreen } from './lists.js'
import { nodesScreen } from './overview.js'
import { shortened } from './parts.js'
import { queueScreen } from './queue.js'
import { topicScreen } from './topic.js'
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

/**
 * @param {ViewState} state
 * @param {ViewActions} actions
 */
export function shell(state, actions) {
  const { place, rows, permissions } = state
  const item = (/** @type {string} */ title) =>
    h(
      'a',
      { href: `#${title.toLowerCase()}`, 'aria-current': title.toLowerCase().startsWith(place.screen) },
      title,
    )
  const nodes = rows.map(({ id, role }) => h('li', { key: id }, h('b', null, `n${id}`), ` ${role}`))
  return h(
    'div',
    { class: 'console screen' },
    h(
      'nav',
      { class: 'side', 'aria-label': 'Console' },
      ['Topics', 'Groups', 'Queues', 'Clients', 'Nodes'].map(item),
      h('ul', null, nodes),
      permissions?.name &&
        h('p', null, h('b', null, shortened(permissions.name)), ` may ${permissions.may.join(', ')}`),
    ),
    SCREENS[place.screen](state, actions),
  )
}
