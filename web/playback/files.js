/** Reads a script or a trace from the user's disk, and says what is wrong with a file that is neither. */
import { parseTrace } from '../shared/trace.js'
/** @import { Trace } from '../shared/trace.js' */

/** The largest files, in MiB: a script goes into one request, and a trace is held with all its states. */
const MOST = { lab: 1, trace: 32 }

/** The most nodes that a cluster has. */
const MOST_NODES = 64

/**
 * @param {File} file
 * @returns {Promise<{script: string} | {trace: Trace}>}
 * @throws {Error} with a sentence for the user
 */
export async function readFile(file) {
  const kind = /\.(lab|trace)$/i.exec(file.name)?.[1].toLowerCase()
  if (kind !== 'lab' && kind !== 'trace')
    throw new Error('The page opens files that end with .lab or .trace.')
  if (file.size > MOST[kind] * 2 ** 20)
    throw new Error(
      `It is larger than ${MOST[kind]} MiB. “tercet lab ${kind === 'lab' ? 'run' : 'show'}” takes larger files.`,
    )
  const text = decoded(new Uint8Array(await file.arrayBuffer()))
  if (text.trim() === '') throw new Error('It is empty.')
  if (kind === 'lab') return { script: text }
  check(text)
  return { trace: parseTrace(text) }
}

/** @param {Uint8Array} bytes */
function decoded(bytes) {
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(bytes)
  } catch {
    throw new Error('It is no text in UTF-8: save it as UTF-8.')
  }
}

/** Says whether a field has a value that the page can draw. @typedef {(value: any, nodes: number) => boolean} Test */

/** @type {Test} */
const isText = value => typeof value === 'string'
/** @type {Test} */
const isCount = value => Number.isSafeInteger(value) && value >= 0
/** @type {Test} */
const isNode = (value, nodes) => Number.isInteger(value) && value >= 1 && value <= nodes
/** @type {(test: Test) => Test} */
const maybe = test => (value, nodes) => value === undefined || test(value, nodes)
/** @type {(test: Test) => Test} */
const listOf = test => (value, nodes) => Array.isArray(value) && value.every(one => test(one, nodes))
/** @type {(fields: Record<string, Test>) => Test} */
const having = fields => (value, nodes) => value instanceof Object && !wrongField(value, fields, nodes)

const [text, count, nodeList] = [maybe(isText), maybe(isCount), maybe(listOf(isNode))]
const entry = having({ term: isCount, value: text, member: maybe((pair, nodes) => isText(pair?.[1], nodes)) })

/** @type {Test} */
const isSize = value => isNode(value, MOST_NODES)

/** The fields that the page relies on, by the kind of the item. @type {Record<string, Record<string, Test>>} */
const FIELDS = {
  run: { title: text, cite: text, program: text },
  error: { message: isText, text: isText, found: isText, line: isCount, column: isCount },
  branch: { name: text, nodes: isSize },
  state: {
    at: isCount,
    node: isNode,
    role: isText,
    term: isCount,
    commit: isCount,
    durable: isCount,
    peers: having({}),
    first: count,
    from: count,
    log: maybe(listOf(entry)),
    table: maybe(having({ voters: listOf(isNode), joining: nodeList, learners: nodeList, vacant: nodeList })),
    health: maybe(having({ text: isText })),
  },
  message: {
    at: isCount,
    from: isNode,
    to: isNode,
    type: isText,
    prev: count,
    last: count,
    arrives: count,
  },
  link: { at: isCount, cut: listOf(listOf(isNode)) },
  step: { at: isCount, text: isText, found: text },
  say: { at: isCount, text: isText },
  told: { at: isCount, text: isText },
  ask: { at: isCount, question: isText, options: listOf(isText), answer: isText, because: text },
  answer: { at: isCount, text: isText, value: text },
  broken: { at: isCount, invariant: isText, text: isText, cells: listOf(listOf(isCount)) },
  fault: { at: isCount, node: isNode, input: isText, message: count },
  end: { at: isCount },
}

const EVENT = { kind: isText, at: isCount, node: isNode, text: isText, fields: maybe(having({})) }

/**
 * @param {Record<string, unknown>} item
 * @param {Record<string, Test>} fields
 * @param {number} nodes
 * @returns {string | undefined}
 */
const wrongField = (item, fields, nodes) => Object.keys(fields).find(name => !fields[name](item[name], nodes))

/**
 * Checks each line of a trace. The drawing trusts its items.
 * @param {string} trace
 */
function check(trace) {
  let nodes = 0
  trace.split('\n').forEach((line, i) => {
    if (line.trim() === '') return
    const item = objectOf(line)
    if (!item) throw new Error(`Line ${i + 1} is no JSON object. A trace has one on each line.`)
    if ('script' in item) throw new Error('It is of an older release. “tercet lab show” reads it.')
    if (item.kind === 'live') throw new Error('It is the stream of live nodes, and not the trace of a run.')
    const field = wrongField(item, Object.hasOwn(FIELDS, item.kind) ? FIELDS[item.kind] : EVENT, nodes)
    if (field) throw new Error(`Line ${i + 1}: the field “${field}” is missing or wrong.`)
    if (item.kind === 'branch') nodes = item.nodes
  })
}

/** @param {string} line */
function objectOf(line) {
  try {
    const item = JSON.parse(line)
    return item instanceof Object ? item : null
  } catch {
    return null
  }
}
