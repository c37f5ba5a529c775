/** The dialogs that create, configure and delete a topic. */
import { h } from '../vendor/preact.js'
import { getTopic, lagsOf, pathOf } from './api.js'
import { counted, duration, exactly, grouped, recordCount, size } from './format.js'
import { labelled } from './form.js'
import { Failure } from './nodes.js'
/** @import { Retention, Topic } from './api.js' */
/** @import { Fields, Task, Values } from './form.js' */
/** @import { Params } from './nodes.js' */

const PARTITIONS_MAX = 1000

/**
 * The limits of retention, by their fields in a stream. `suffix` is the unit of the parameter, and the first of
 * `units` is offered first.
 * @type {{
 *   field: keyof Retention, param: string, suffix: string, label: string,
 *   write(limit: number): string, units: [number, string][],
 * }[]}
 */
const LIMITS = [
  {
    field: 'age_ms',
    param: 'retention_age',
    suffix: 'ms',
    label: 'Retention time',
    write: limit => duration(limit, exactly),
    units: [
      [86_400_000, 'days'],
      [3_600_000, 'hours'],
      [60_000, 'minutes'],
      [1000, 'seconds'],
      [1, 'ms'],
    ],
  },
  {
    field: 'bytes',
    param: 'retention_size',
    suffix: 'B',
    label: 'Size of each partition',
    write: limit => size(limit, exactly),
    units: [
      [2 ** 30, 'GiB'],
      [2 ** 20, 'MiB'],
      [1024, 'KiB'],
      [1, 'bytes'],
    ],
  },
  {
    field: 'records',
    param: 'retention_records',
    suffix: '',
    label: 'Records in each partition',
    write: grouped,
    units: [[1, 'records']],
  },
]

/**
 * Returns the values of the fields. A limit gets the largest unit that shows it exactly.
 * @param {Topic} [topic]
 * @returns {Values}
 */
function valuesOf(topic) {
  const stream = topic?.partitions[0]
  const limits = LIMITS.flatMap(({ field, units }) => {
    const limit = stream?.retention[field] ?? 0
    const [unit] = units.find(([unit]) => limit % unit === 0) ?? [1]
    return [
      [field, limit ? String(limit / unit) : ''],
      [`${field} unit`, String(unit)],
    ]
  })
  const compact = stream?.compaction?.enabled ? 'on' : ''
  return { partitions: String(topic?.partitions.length ?? 1), compact, ...Object.fromEntries(limits) }
}

/**
 * Reads a positive number. Spaces may group its digits, and a point or a comma may begin a fraction.
 * @param {string} label
 * @param {string} text
 * @param {boolean} isWhole
 */
function numberOf(label, text, isWhole) {
  const plain = text.trim().replace(/\s(?=\d{3}\b)/g, '')
  const wrong = (/** @type {string} */ why) => new Failure(`${label}: “${text}” ${why}`)
  if (/^[1-9]\d{0,2}([.,]\d{3})+$/.test(plain))
    throw wrong(
      `is ambiguous: write ${plain.replace(/\D/g, '')} for thousands${isWhole ? '' : ', or a fraction with more or fewer digits'}`,
    )
  const number = /^[\d.,]+(e\d+)?$/i.test(plain) ? Number(plain.replace(',', '.')) : NaN
  if (!(number > 0) || (isWhole && !Number.isInteger(number)))
    throw wrong(`is not a ${isWhole ? 'whole ' : ''}number above 0`)
  return number
}

/**
 * The fields are text: a browser's number field reinterprets points and commas, each in its own way.
 * @param {Fields} fields
 */
const settingFields = fields => [
  labelled('Partitions', fields.input('partitions', { inputMode: 'numeric', required: true })),
  LIMITS.map(({ field, label, units }) => {
    const hasUnits = units.length > 1
    const amount = { inputMode: hasUnits ? 'decimal' : 'numeric', placeholder: 'unlimited' }
    const unit = hasUnits && fields.select(`${field} unit`, units, { 'aria-label': `Unit of: ${label}` })
    return h('div', { class: 'group' }, labelled(label, fields.input(field, amount)), unit)
  }),
  fields.check('compact', 'Compact: keep only the latest record of each key'),
]

/**
 * Returns the parameters that turn some settings into others, and what that does that cannot be undone.
 * @param {Values} old
 * @param {Values} values
 */
export function difference(old, values) {
  /** @type {Params} */
  const params = {}
  const warnings = []
  for (const { field, param, suffix, label, write, units } of LIMITS) {
    const [before, limit] = [old, values].map(of =>
      of[field]
        ? Math.round(numberOf(label, of[field], units.length === 1) * Number(of[`${field} unit`]))
        : Infinity,
    )
    if (limit === before) continue
    if (values[field] && !(limit >= 1 && limit < 2 ** 64))
      throw new Failure(`${label}: “${values[field]}” is too ${limit < 1 ? 'small' : 'large'}`)
    params[param] = limit === Infinity ? 'none' : `${limit}${suffix}`

    if (limit < before)
      warnings.push(`${label}: ${write(limit)}. The records beyond this limit are deleted for good.`)
  }
  if (values.compact !== old.compact) params.compact = !!values.compact
  if (params.compact)
    warnings.push(
      'Compaction deletes all but the latest record of each key, and refuses records without a key.',
    )
  const hasLimit = (/** @type {Values} */ of) => LIMITS.some(({ field }) => of[field])
  if (old.compact && !hasLimit(old) && hasLimit(values)) {
    params['accept-loss'] = true
    warnings.push('This topic is compacted. A limit also deletes the latest record of a key, and so the key.')
  }
  const partitions = numberOf('Partitions', values.partitions, true)
  if (partitions < Number(old.partitions) || partitions > PARTITIONS_MAX)
    throw new Failure(`Partitions: enter ${old.partitions} to ${PARTITIONS_MAX}`)
  if (partitions !== Number(old.partitions)) {
    params.partitions = partitions
    warnings.push(
      `With ${grouped(partitions)} partitions, producers send keys to other partitions than before. Partitions cannot be removed.`,
    )
  }
  return { params, warnings }
}

/**
 * Returns the parameters with which a change fails unless the topic is still as the dialog has shown it.
 * @param {Topic} topic
 * @returns {Params}
 */
function expectations({ partitions: [{ id, retention, compaction }] }) {
  const limits = LIMITS.map(({ field, param, suffix }) => [
    `expect_${param}`,
    retention[field] ? `${retention[field]}${suffix}` : 'none',
  ])
  return { stream_id: id, expect_compact: !!compaction?.enabled, ...Object.fromEntries(limits) }
}

/** @returns {Task} */
export const createTopic = () => ({
  title: 'Create a topic',
  submit: 'Create',
  values: valuesOf(),
  fields: fields => [
    labelled(
      'Name',
      fields.input('name', {
        required: true,
        autofocus: true,
        maxLength: 249,
        pattern: '[\\w.\\-]+',
        title: 'Letters, digits, and . _ -',
      }),
    ),
    settingFields(fields),
  ],
  async plan(values, nodes, signal) {
    const { name } = values
    const path = pathOf('streams', name)
    // A node would accept the request if the topic had these very settings.
    if (await getTopic(nodes, name, signal).catch(() => null)) throw new Failure(`the topic ${name} exists`)
    return {
      change: { method: 'PUT', path, params: difference(valuesOf(), values).params },
      result: () => ({ said: `The topic ${name} is created.`, place: { screen: 'topic', name } }),
    }
  },
})

/**
 * @param {Topic} topic
 * @returns {Task}
 */
export const configureTopic = topic => ({
  title: `Configure ${topic.name}`,
  submit: 'Save',
  values: valuesOf(topic),
  fields: settingFields,
  plan(values) {
    const { params, warnings } = difference(valuesOf(topic), values)
    if (Object.keys(params).length === 0) throw new Failure('these are the settings of the topic')
    return {
      change: {
        method: 'PATCH',
        path: pathOf('streams', topic.name),
        params: { ...params, ...expectations(topic) },
      },
      question: warnings.length > 0 && warnings.map(warning => h('p', null, warning)),
      confirm: 'Apply',
      result: () => ({ said: 'The settings are saved.' }),
    }
  },
})

/**
 * @param {Topic} topic
 * @returns {Task}
 */
export function deleteTopic(topic) {
  const { name, partitions } = topic
  const groups = lagsOf(topic).length
  const lost = `${counted(partitions.length, 'partition')} (records: ${recordCount(partitions)})`
  return {
    title: `Delete ${name}`,
    submit: 'Delete the topic',
    isDestructive: true,
    values: {},
    fields: fields => [
      h(
        'p',
        null,
        `This deletes ${lost}${groups > 0 ? `, and the offsets of ${counted(groups, 'group')} in it` : ''}. It cannot be undone.`,
      ),
      h('p', null, 'Stop its clients first: one that runs may create the topic again.'),
      labelled(['Type ', h('b', null, name), ' to confirm'], fields.input('name', { autofocus: true })),
    ],
    plan(values) {
      if (values.name !== name) throw new Failure('that is not the name of the topic')
      return {
        change: { method: 'DELETE', path: pathOf('streams', name), params: { stream_id: partitions[0].id } },
        result: () => ({ said: `The topic ${name} is deleted.`, place: { screen: 'topics' } }),
      }
    },
  }
}
