/** The dialog that produces a record. */
import { h } from '../vendor/preact.js'
import { pathOf, read } from './api.js'
import { checkedKey, keyType, keyTypeName, numberType, shownKey } from './decode.js'
import { base64, position } from './format.js'
import { labelled } from './form.js'
import { Failure } from './nodes.js'
import { button, link } from './parts.js'
import { ofStream } from './place.js'
/** @import { Topic } from './api.js' */
/** @import { Fields, Task, Values } from './form.js' */
/** @import { Nodes, Params } from './nodes.js' */
/** @import { Place } from './place.js' */
/** @import { ViewState } from './view.js' */

/** How many steps the search for a tombstone's key may take. Each takes about 0.1 s. */
const STEPS_MAX = 30

/** How a key can be meant. */
const KEY_TYPES = [
  ['', 'Text'],
  ['hex', 'Hex'],
  ...[1, 2, 4, 8].map(bytes => [`int${8 * bytes}`, `Number, ${bytes} B`]),
]

/**
 * @param {Topic} topic
 * @param {ViewState} state
 * @returns {Task}
 */
export const produce = ({ name, partitions }, { place: { partition: shown, follow }, formats, someKey }) => ({
  title: `Produce to ${name}`,
  submit: 'Produce',
  values: { partition: String(shown ?? ''), headers: '0', as: shownType(formats, someKey) },
  fields: fields => [
    keyFields(fields, shownType(formats, someKey)),
    labelled(
      'Value',
      fields.input('value', { rows: 6, autofocus: true, disabled: !!fields.values.isNull }, 'textarea'),
    ),
    fields.check('isNull', 'No value (a tombstone)'),
    headerFields(fields),
    partitions.length > 1 &&
      labelled(
        'Partition',
        fields.select('partition', [
          ['', fields.values.key ? 'By the key’s murmur2 hash, as Java’s client' : 'Any'],
          ...partitions.map((_, i) => [i, i]),
        ]),
      ),
  ],
  async plan(values, nodes, signal) {
    const { key, value = '', isNull } = values
    const as = /** @type {Place['as']} */ (values.as || undefined)
    if (key && as === 'number') throw new Failure('choose how many bytes the key has')
    const bytes = key && checkedKey({ key, as })
    const hash = bytes ? murmur2(bytes) & 0x7fffffff : Math.floor(Math.random() * partitions.length)
    const chosen = Number(values.partition || hash) % partitions.length
    // The node finds the partitions that have the key, which another hash may have chosen.
    const deletesKey = isNull && key && !values.partition && partitions.length > 1
    const { name: stream, id } = partitions[chosen]
    const target = deletesKey ? { stream: name } : { stream, stream_id: id }
    const headers = headerNumbers(values)
      .map(i => ({ name: values[`name${i}`] ?? '', value: values[`value${i}`] ?? '' }))
      .filter(header => header.name || header.value)
    const record = {
      value: isNull ? null : value,
      ...(bytes && { key: { base64: base64(bytes) } }),
      ...(headers.length > 0 && { headers }),
    }
    const warnings = []
    if (isNull && bytes) {
      const where = values.partition ? ' in that partition' : ''
      const query = { key_base64: base64(bytes), partition: values.partition || undefined }
      if (await isAbsent(nodes, name, query, signal))
        warnings.push(
          `No record${where} has the key ${shownKey({ key, as })}, so this deletes nothing. Check its encoding.`,
        )
      else if (partitions[0].compaction?.enabled)
        warnings.push(
          `This topic is compacted, so a tombstone deletes the records with the key ${shownKey({ key, as })}${where}.`,
        )
    }
    return {
      change: {
        method: 'POST',
        path: 'append',
        body: { appends: [{ ...target, records: [record] }] },
      },
      question: warnings.length > 0 && warnings.map(warning => h('p', null, warning)),
      confirm: 'Produce the tombstone',
      result({ appends: [{ stream, first_seq: seq }] }) {
        const { partition } = ofStream(stream)
        return {
          said: [
            `Produced to partition ${partition} at `,
            link({ screen: 'topic', name, partition, from: [seq], record: [partition, seq] }, position(seq)),
            '.',
          ],
          place: { screen: 'topic', name, partition: shown === undefined ? undefined : partition, follow },
        }
      },
    }
  },
})

/**
 * Returns whether a short search shows that no record has a key.
 * @param {Nodes} nodes
 * @param {string} topic
 * @param {Params} query
 * @param {AbortSignal} signal
 */
async function isAbsent(nodes, topic, query, signal) {
  const path = `${pathOf('topics', topic)}/search`
  for (let steps = 0, cursor; steps < STEPS_MAX; steps++) {
    const step = await read(nodes, path, { ...query, cursor, limit: 1 }, signal)
    if (step.matches.length > 0 || step.held_back > 0) return false
    if (step.finished) return true
    cursor = step.cursor
  }
  return false
}

/**
 * Returns how the topic's keys are shown. Without a sample, the width of a `number` is not known.
 * @param {ViewState['formats']} formats
 * @param {ViewState['someKey']} sample
 */
const shownType = ({ key: format }, sample) =>
  (format === 'number' && numberType(sample)) || (keyType(format, sample) ?? '')

/**
 * @param {Fields} fields
 * @param {NonNullable<Place['as']> | ''} shown
 */
function keyFields(fields, shown) {
  const own = shown && !KEY_TYPES.some(([as]) => as === shown) ? [[shown, keyTypeName(shown)]] : []
  return h(
    'div',
    { class: 'group' },
    labelled('Key', fields.input('key', { placeholder: 'none' })),
    fields.select('as', [...own, ...KEY_TYPES], { 'aria-label': 'Encoding' }),
  )
}

/** @param {Values} values */
const headerNumbers = ({ headers }) => Array.from({ length: Number(headers) }, (_, i) => i + 1)

/** @param {Fields} fields */
function headerFields(fields) {
  const numbers = headerNumbers(fields.values)
  const pair = (/** @type {number} */ i) =>
    h(
      'div',
      { class: 'group' },
      fields.input(`name${i}`, { placeholder: 'Name', 'aria-label': `Name of header ${i}` }),
      fields.input(`value${i}`, { placeholder: 'Value', 'aria-label': `Value of header ${i}` }),
    )
  const add = button('Add a header', () => fields.set({ headers: String(numbers.length + 1) }))
  return h(
    'div',
    { class: 'pairs' },
    numbers.length > 0 && h('span', null, 'Headers'),
    numbers.map(pair),
    add,
  )
}

/**
 * The hash by which Kafka's Java client chooses the partition of a key.
 * @param {Uint8Array} bytes
 */
export function murmur2(bytes) {
  const mixed = (/** @type {number} */ word) => Math.imul(word, 0x5bd1e995)
  const wordAt = (/** @type {number} */ at) =>
    bytes.subarray(at, at + 4).reduceRight((word, byte) => (word << 8) | byte, 0)
  let [hash, at] = [0x9747b28c ^ bytes.length, 0]
  for (; at + 4 <= bytes.length; at += 4) {
    const word = mixed(wordAt(at))
    hash = mixed(hash) ^ mixed(word ^ (word >>> 24))
  }
  if (at < bytes.length) hash = mixed(hash ^ wordAt(at))
  hash = mixed(hash ^ (hash >>> 13))
  return hash ^ (hash >>> 15)
}
