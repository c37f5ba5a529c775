/** A place in the view of the streams, and its address. */

/**
 * Without `stream`, it is the list: the names that begin with `prefix` and come `after` a name.
 * In a stream, the page of records begins at `from` or ends at `before`; with neither it is the latest.
 * `find` filters the records, `record` is the one that is open, and `follow` adds new ones.
 * @typedef {{
 *   prefix?: string, after?: string, stream?: string, from?: number, before?: number, record?: number,
 *   find?: string, follow?: boolean,
 * }} Place
 */

/**
 * Returns the address of a place, with its `#`.
 * @param {Place} place
 */
export function toAddress({ stream, ...rest }) {
  const given = Object.entries(rest).filter(([, value]) => value)
  const fields = given.map(([name, value]) => (value === true ? name : `${name}=${encode(value)}`))
  return `#${[stream ? `stream=${encode(stream)}` : 'streams', ...fields].join('&')}`
}

/** @param {unknown} value */
const encode = value => new URLSearchParams({ v: String(value) }).toString().slice(2)

/**
 * Reads an address. What makes no sense in it is left out.
 * @param {string} address
 * @returns {Place}
 */
export function fromAddress(address) {
  const fields = new URLSearchParams(address.replace(/^#/, ''))
  const text = (/** @type {string} */ name) => fields.get(name) || undefined
  const number = (/** @type {string} */ name) => sequenceNumber(text(name) ?? '')
  const stream = text('stream')
  if (!stream) return { prefix: text('prefix'), after: text('after') }
  const find = text('find')
  if (fields.has('follow')) return { stream, find, follow: true }
  const [before, record] = [number('before'), number('record')]
  return { stream, from: number('from') ?? (before ? undefined : record), before, record, find }
}

/** @param {string} text */
const sequenceNumber = text => (/^\d{1,15}$/.test(text) && Number(text)) || undefined

/**
 * Reads where someone wants to go: a number, a time such as `14:05` or `2026-12-24 18:00`, or an age
 * such as `1h30m`. A time without a zone is local, and one without a day is the last that has passed.
 * Returns null for anything else.
 * @param {string} text
 * @param {Date} now
 * @returns {{seq: number} | {time: number} | null}
 */
export function jumpOf(text, now) {
  text = text.trim()
  const seq = sequenceNumber(text.replace(/^#|\s(?=\d{3}\b)/g, ''))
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
