/** A place in the console, and its address. */

/**
 * `name` is that of the topic, the group or the queue.
 * A list has the names that begin with `prefix` or that `contains` a text.
 * Its page comes `after` a name, or in the order `sort` after `skip` rows.
 * A topic shows a `tab`, or else the records of one `partition` or of all. Their page begins at `from` or ends at
 * `before`, which have a sequence number for each partition that is shown; with neither it is the latest.
 * A search is for the text `find`, for the dead `letters` of a queue, or for a `key`, which is text unless it is
 * meant `as` something else, and perhaps only for its `latest` value. `record` is the one that is open, and `follow` adds new ones.
 * @typedef {{
 *   screen: 'topics' | 'groups' | 'queues' | 'clients' | 'nodes' | 'topic' | 'group' | 'queue', name?: string,
 *   prefix?: string, contains?: string, after?: string, sort?: string, skip?: number,
 *   tab?: (typeof TABS)[number], partition?: number, from?: number[], before?: number[],
 *   find?: string, letters?: string, key?: string, latest?: boolean,
 *   as?: 'hex' | 'number' | `int${number}` | `schema${number}`,
 *   record?: [partition: number, seq: number], follow?: boolean,
 * }} Place
 */

const LISTS = /** @type {const} */ (['groups', 'queues', 'clients'])
const TABS = /** @type {const} */ (['partitions', 'groups', 'queues', 'clients'])

/** The orders of the lists. The first needs no name in an address. @type {Record<string, string[]>} */
export const SORTS = {
  topics: ['name', 'records', 'bytes'],
  groups: ['name', 'lag', 'age'],
  queues: ['name', 'waiting', 'dead', 'age'],
  clients: ['writes', 'written', 'reads', 'read'],
}

/** @param {Place} place */
export const isSearch = ({ find, letters, key }) => !!(find || letters || key)

/**
 * Returns what a place searches for.
 * @param {Place} place
 */
export const queryOf = ({ find, letters, key, as, latest }) => ({ find, letters, key, as, latest })

/**
 * Returns the address of a place, with its `#`. One partition is named by its stream: `#stream=orders:3`.
 * @param {Place} place
 */
export function toAddress({ screen, name, partition, record, ...rest }) {
  const isStream = partition !== undefined
  const head = isStream ? { stream: partition ? `${name}:${partition}` : name } : { [screen]: name ?? true }
  const given = Object.entries({ ...head, ...rest, record: isStream ? record?.[1] : record })
  const fields = given.flatMap(([key, value]) =>
    value === true ? key : value ? `${key}=${encode(value)}` : [],
  )
  return `#${fields.join('&')}`
}

/** @param {unknown} value */
const encode = value => new URLSearchParams({ v: [value].flat().join('.') }).toString().slice(2)

/**
 * Returns the place of a stream: its topic and its partition.
 * @param {string} stream
 * @returns {Place & {partition: number}}
 */
export function ofStream(stream) {
  const [, name = stream, partition = 0] = /^(.+):(0|[1-9]\d{0,2})$/.exec(stream) ?? []
  return { screen: 'topic', name, partition: Number(partition) }
}

/**
 * Reads an address. What makes no sense in it is left out.
 * @param {string} address
 * @returns {Place}
 */
export function fromAddress(address) {
  const fields = new URLSearchParams(address.replace(/^#/, ''))
  const text = (/** @type {string} */ name) => fields.get(name) || undefined
  const numbers = (/** @type {string} */ name, pattern = /^[1-9]\d{0,14}(\.[1-9]\d{0,14})*$/) =>
    pattern
      .exec(text(name) ?? '')?.[0]
      .split('.')
      .map(Number)
  const [stream, topic, group, after, key] = ['stream', 'topic', 'group', 'after', 'key'].map(text)
  const paged = (/** @type {string} */ list) => {
    const sort = SORTS[list].slice(1).find(sort => sort === text('sort'))
    return sort || list === 'clients' ? { sort, skip: numbers('skip')?.[0] } : { after }
  }
  if (group) return { screen: 'group', name: group }
  if (text('queue')) return { screen: 'queue', name: text('queue') }
  if (fields.has('nodes')) return { screen: 'nodes' }
  if (!stream && !topic) {
    const screen = LISTS.find(list => fields.has(list)) ?? 'topics'
    return { screen, prefix: text('prefix'), contains: text('contains'), ...paged(screen) }
  }
  const tab = TABS.find(tab => tab === text('tab'))
  if (topic && tab)
    return {
      screen: 'topic',
      name: topic,
      tab,
      ...(tab === 'clients' || tab === 'queues' ? paged(tab) : { after }),
    }
  const as = /** @type {Place['as']} */ (
    /^(hex|number|int(8|16|32|64)|schema[1-9]\d{0,9})$/.exec(text('as') ?? '')?.[0]
  )
  const other = text('letters') ? { letters: text('letters') } : { find: text('find') }
  const query = key ? { key, as, latest: fields.has('latest') || undefined } : other
  /** @type {Place} */
  const place = { screen: 'topic', name: topic, ...(stream && ofStream(stream)), ...query }
  if (fields.has('follow')) return { ...place, follow: true }
  // A search goes backwards, and a latest value is that of all records.
  const from = isSearch(place) ? undefined : numbers('from')
  const before = place.latest ? undefined : numbers('before')
  const [partition, seq] = stream
    ? [place.partition, numbers('record')?.[0]]
    : (numbers('record', /^\d{1,3}\.[1-9]\d{0,14}$/) ?? [])
  if (partition === undefined || !seq) return { ...place, from, before }
  const page = from || before || isSearch(place) ? { from, before } : { partition, from: [seq] }
  return { ...place, ...page, record: [partition, seq] }
}

/**
 * Reads where someone wants to go: an offset such as `12`, a sequence number such as `#13`, a time such as
 * `14:05` or `2026-12-24 18:00`, or an age such as `1h30m`. A time without a zone is local, and one without a
 * day is the last that has passed. Returns null for anything else.
 * @param {string} text
 * @param {Date} now
 * @returns {{seq: number} | {time: number} | null}
 */
export function jumpOf(text, now) {
  text = text.trim()
  const [, isSeq, digits] = /^(#?)(\d{1,15})$/.exec(text.replace(/\s(?=\d{3}\b)/g, '')) ?? []
  const seq = Number(digits) + (isSeq ? 0 : 1)
  if (seq) return { seq }
  if (/^-?(\d{1,6} ?(s|m|min|h|d) ?)+( ago)?$/.test(text)) {
    let time = now.getTime()
    for (const [, count, unit] of text.matchAll(/(\d+) ?(\D)/g))
      time -= Number(count) * ({ m: 60, h: 3600, d: 86400 }[unit] ?? 1) * 1000
    return { time: Math.max(0, time) }
  }
  const parts = /^(\d{4}-\d\d-\d\d)?[T ]?(\d\d?:\d\d(?::\d\d(?:\.\d+)?)?)? ?(Z|[+-]\d\d:\d\d)?$/.exec(text)
  if (!parts?.[1] && !parts?.[2]) return null
  const [, date, clock = '00:00', zone = ''] = parts
  const on = (/** @type {string} */ day) => Date.parse(`${day}T${clock.replace(/^\d:/, '0$&')}${zone}`)
  if (!date) {
    // In another zone it may be tomorrow already, or still yesterday.
    const days = [1, 0, -1, -2].map(by => new Date(now.getFullYear(), now.getMonth(), now.getDate() + by))
    const time = days.map(day => on(dayOf(day))).find(time => time <= now.getTime())
    return time ? { time } : null
  }
  const time = on(date)
  // The parser takes February 30 for a day in March.
  if (Number.isNaN(time) || !new Date(date).toISOString().startsWith(date)) return null
  return { time: Math.max(0, time) }
}

/**
 * Writes the local day: 2026-12-24.
 * @param {Date} date
 */
export const dayOf = date =>
  [date.getFullYear(), date.getMonth() + 1, date.getDate()].map(n => String(n).padStart(2, '0')).join('-')
