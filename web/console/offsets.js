/** The dialogs that move and delete the offsets of a group. */
import { h } from '../vendor/preact.js'
import { getTopic, identityOf, pathOf, read, topicsOf } from './api.js'
import { chosenFormats, withGuesses } from './decode.js'
import { counted, grouped, offset, position } from './format.js'
import { labelled } from './form.js'
import { Failure } from './nodes.js'
import { shortened, table } from './parts.js'
import { jumpOf } from './place.js'
import { summary } from './record.js'
/** @import { Group, Offset, Page } from './api.js' */
/** @import { Task } from './form.js' */
/** @import { Nodes, Params } from './nodes.js' */

/** @typedef {{stream: string, topic: string, partition: number, old_seq?: number | null, next_seq: number}} Move */

/** A preview needs a leader. A node must say that it has none before the page takes it for silent. */
const PREVIEW_TIMEOUT = '3s'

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
      topicsOf(group).length > 0
        ? fields.select('topic', [['', 'All its topics'], ...topicsOf(group).map(name => [name, name])])
        : fields.input('topic', { required: true }),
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
    const { change, offsets } = await preview(group, params, nodes, signal)
    return {
      change,
      question: [
        moves(offsets),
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

/**
 * Returns the request of a reset, and what it would do now.
 * @param {Group} group
 * @param {Params} params
 * @param {Nodes} nodes
 * @param {AbortSignal} signal
 */
async function preview(group, params, nodes, signal) {
  const path = `${pathOf('groups', group.name)}/reset`
  /** @type {{offsets: Move[]}} */
  const { offsets } = (
    await nodes.ask(path, { ...params, dry_run: true, timeout: PREVIEW_TIMEOUT }, signal, 'POST')
  ).body
  return { change: { method: 'POST', path, params }, offsets }
}

/** @param {{offsets: Move[]}} answer */
const moved = ({ offsets: [{ topic, partition, next_seq }] }) => ({
  said: `In partition ${partition} of ${topic}, the group continues at ${position(next_seq)}.`,
})

/**
 * @param {Group} group
 * @param {Offset} one
 * @returns {Task}
 */
export const setOffset = (group, { topic, partition, next_seq, first_seq, end_seq }) => ({
  title: 'Set the offset',
  submit: 'Preview',
  values: { to: offset(next_seq ?? first_seq) },
  fields: fields => [
    h(
      'p',
      null,
      'The group ',
      h('b', null, shortened(group.name)),
      ` continues there in partition ${partition} of ${topic}.`,
    ),
    labelled(
      `Offset from ${offset(first_seq)} to ${offset(end_seq)}, or #seq`,
      fields.input('to', { required: true, autofocus: true }),
    ),
  ],
  async plan({ to }, nodes, signal) {
    const target = jumpOf(to, new Date())
    if (!target || !('seq' in target))
      throw new Failure('enter an offset such as 12, or a sequence number such as #13')
    const { change, offsets } = await preview(
      group,
      { topic, partition, next_seq: target.seq },
      nodes,
      signal,
    )
    return { change, question: moves(offsets), confirm: 'Set', result: moved }
  },
})

/**
 * The node refuses the change if the group has moved since or the record is gone, so no other one is skipped.
 * @param {Group} group
 * @param {Offset} one
 * @returns {Task}
 */
export const skipRecord = (group, { topic, partition, next_seq, began_seq, first_seq }) => ({
  title: 'Skip this record',
  submit: 'Try again',
  values: {},
  async plan(_, nodes, signal) {
    const start = { from: Math.max(next_seq ?? began_seq ?? 0, first_seq), limit: 1 }
    const path = pathOf('streams', `${topic}:${partition}`)
    /** @type {Page} */
    const { records, stream_id } = await read(nodes, `${path}/records`, start, signal)
    // Without a record, the node says why there is none.
    const from = records[0]?.seq ?? start.from
    const { change, offsets } = await preview(
      group,
      { topic, partition, skip: from, stream_id },
      nodes,
      signal,
    )
    if (records.length === 0) throw new Failure('the record has only just arrived')
    const formats = chosenFormats(identityOf(await getTopic(nodes, topic, signal)))
    return {
      change,
      question: [
        h(
          'p',
          null,
          'Shall ',
          h('b', null, shortened(group.name)),
          ` skip the record at ${position(from)}? It stays in the topic.`,
        ),
        summary(records[0], withGuesses(formats, records)),
        !next_seq &&
          !began_seq &&
          h(
            'p',
            null,
            'It is not known where the group began, so this is the partition’s first record. If it fails at a later one, use “Set” instead.',
          ),
        (began_seq ?? 0) > first_seq &&
          h(
            'p',
            null,
            'The group has no offset here, and began at this record. All earlier ones are passed over, too.',
          ),
        moves(offsets),
      ],
      confirm: 'Skip',
      result: moved,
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
