/** Lines of a script, nodes and times, as words. */
/** @import { StepItem } from './trace.js' */

/**
 * Returns whether a command changes nothing: it checks, or it gives something a name.
 * @param {string} word
 */
export const isBookkeeping = word => /^(expect!?|always|never|mark|let)$/.test(word)

/**
 * Returns a line of a script without what it says about clients.
 * @param {string} line
 */
export const shortLine = line => withoutAnswers(line).replace(/( via=\S+| nowait)+$/, '')

/**
 * Returns a line without the answers that it expects or names. In other lines, an arrow is a link.
 * @param {string} line
 */
export function withoutAnswers(line) {
  const hasAnswers = /^\s*(first \S+ of |background )*(submit|retry|read|trim|add|replace|remove)\b/.test(
    line,
  )
  return hasAnswers
    ? line
        .trim()
        .replace(/ ->[^"']*$/, '')
        .replace(/ as=\w+(?=[^"']*$)/, '')
    : line.trim()
}

/** @param {{text: string}} step */
export const command = step => step.text.trim().split(' ')[0]

/**
 * Writes a time as a clock shows it: 14:02:11.
 * @param {number} microseconds since 1970
 */
export const timeOfDay = microseconds => new Date(microseconds / 1000).toTimeString().slice(0, 8)

/**
 * Returns a step as the story shows it.
 * @param {StepItem} step
 */
export const stepText = ({ text }) => (text === 'end' ? 'the check at the end of the script' : text.trim())

/**
 * Returns a choice as a person would write it.
 * @param {string} option
 */
export const choice = option => option.replaceAll('-', ' ')

/**
 * Returns the names of nodes with a verb that fits their number.
 * @param {{id: number}[]} members
 * @param {string} one
 * @param {string} many
 */
export function subject(members, one, many) {
  const names = members.map(m => `n${m.id}`)
  const last = names.pop()
  return names.length > 0 ? `${names.join(', ')} and ${last} ${many}` : `${last} ${one}`
}

/**
 * Returns a value in quotes, cut short if it is long.
 * @param {string} value
 */
export const quoted = value => `“${value.length > 24 ? `${value.slice(0, 23)}…` : value}”`

/**
 * Splits what follows a client's command as the lab's language does. All from `->` on counts as options.
 * @param {string} text
 */
export function wordsOf(text) {
  const [values, options] = /** @type {string[][]} */ ([[], []])
  for (const [all, double, single] of text.matchAll(/"((?:[^"\\]|\\.)*)"(?!\S)|'([^']*)'(?!\S)|\S+/g)) {
    if (all.startsWith('#')) break
    const isOption = double === undefined && /^("|via=|as=|nowait$|->)/.test(all)
    if (isOption || options.includes('->')) options.push(all)
    else values.push(double?.replace(/\\(["\\])/g, '$1') ?? single ?? all)
  }
  return { values, options }
}
