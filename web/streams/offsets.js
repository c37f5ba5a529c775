/** The dialogs that reset and delete the offsets of a group. */
import { h } from '../vendor/preact.js'
import { pathOf, topicsOf } from './api.js'
import { counted, grouped, offset } from './format.js'
import { labelled } from './form.js'
import { Failure } from './nodes.js'
import { shortened, table } from './parts.js'
import { jumpOf } from './place.js'
/** @import { Group } from './api.js' */
/** @import { Task } from './form.js' */

/** @typedef {{stream: string, topic: string, partition: number, old_seq?: number | null, next_seq: number}} Move */

/**
 * @param {Group} group
 * @returns {Task}
 */
export const resetGroup = group => ({
  title: 'Reset offsets',
  submit: 'Preview',
  values: { to: 'first' },
  fields: fields => [
    h('p', null, 'The group ', h('b', null, shortened(group.name)), ' continues at the new offsets.'),
    labelled(
      'Topic',
      fields.select('topic', [['', 'All its topics'], ...topicsOf(group).map(name => [name, name])]),
    ),
    labelled(
      'Reset to',
      fields.select(
        'to',
        [
          ['first', 'The start'],
          ['end', 'The end'],
          ['time', 'A time'],
        ],
        { autofocus: true },
      ),
    ),
    fields.values.to === 'time' &&
      labelled(
        'Local time, or age',
        fields.input('time', { required: true, placeholder: '14:05, 2026-12-24 18:00 or 5m' }),
      ),
  ],
  async plan({ topic, to, time }, nodes, signal) {
    const params = { topic: topic || undefined, ...(to === 'time' ? { since: instant(time) } : { to }) }
    const path = `${pathOf('groups', group.name)}/reset`
    /** @type {{offsets: Move[]}} */
    const { offsets } = (await nodes.ask(path, { ...params, dry_run: true }, signal, 'POST')).body
    return {
      change: { method: 'POST', path, params },
      question: [
        moves(offsets),
        'since' in params &&
          Date.parse(params.since) > Date.now() &&
          h('p', null, 'That time is in the future: all records from before it are skipped.'),
        to === 'end' &&
          h(
            'p',
            null,
            h(
              'small',
              null,
              'The offsets are looked up again at the reset, so records that arrive until then may be skipped, too.',
            ),
          ),
      ],
      confirm: 'Reset',
      result: ({ offsets }) => ({
        said: `The offsets of ${counted(offsets.length, 'partition')} are reset.`,
      }),
    }
  },
})

/** @param {string} text */
function instant(text) {
  const target = jumpOf(text, new Date())
  if (target && 'time' in target) return new Date(target.time).toJSON()
  throw new Failure('enter a time such as 14:05 or 2026-12-24 18:00, or an age such as 5m')
}

/** @param {Move[]} all */
function moves(all) {
  const effect = (/** @type {number} */ by) =>
    by === 0 ? 'stays' : `${grouped(Math.abs(by))} ${by < 0 ? 'back' : 'forward'}`
  return table(
    'Moves',
    [['Partition'], ['Offset', 'number'], ['New offset', 'number'], ['Moves', 'number']],
    all.map(({ stream, topic, partition, old_seq, next_seq }) => [
      stream,
      `${topic} [${partition}]`,
      old_seq ? offset(old_seq) : 'none',
      h('b', null, offset(next_seq)),
      old_seq ? effect(next_seq - old_seq) : '–',
    ]),
  )
}

/**
 * @param {Group} group
 * @returns {Task}
 */
export const deleteGroup = ({ name, offsets }) => ({
  title: 'Delete the group',
  submit: 'Delete the group',
  isDestructive: true,
  values: {},
  fields: () => [
    h(
      'p',
      null,
      'This deletes ',
      h('b', null, shortened(name)),
      ` with its ${counted(offsets.filter(one => one.next_seq).length, 'offset')}. It cannot be undone.`,
    ),
    h('p', null, 'The records stay. A consumer that returns begins as a new one does.'),
  ],
  plan: () => ({
    change: { method: 'DELETE', path: pathOf('groups', name) },
    result: () => ({ said: ['The group ', shortened(name), ' is deleted.'], place: { screen: 'groups' } }),
  }),
})
