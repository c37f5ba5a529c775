import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseTrace } from '../shared/trace.js'

/** @param {object[]} items */
const text = (...items) => items.map(item => `${JSON.stringify(item)}\n`).join('')

test('a trace is read up to the end of its script', () => {
  const trace = parseTrace(
    text(
      { kind: 'run', title: 'T', cite: 'raft.pdf', seed: 7, head: 'title "T"' },
      { kind: 'branch', name: 'lost', nodes: 3 },
      { kind: 'step', at: 5, text: 'crash n1', ok: true },
      { kind: 'crashed', at: 5, node: 1, term: 2, text: 'its process is gone' },
      { kind: 'end', at: 9 },
      { kind: 'step', at: 9, text: 'settle', ok: true },
      { kind: 'branch', name: 'survives', nodes: 3 },
      { kind: 'end', at: 4 },
    ),
  )
  assert.deepEqual([trace.title, trace.seed], ['T', 7])
  assert.deepEqual(
    trace.branches.map(({ name, time, items }) => [name, time, items.length]),
    [
      ['lost', 9, 2],
      ['survives', 4, 0],
    ],
  )
  const [, crash] = trace.branches[0].items
  assert.ok(crash.kind === 'event' && crash.event === 'crashed')
})

test('links that are cut one by one are cut at once', () => {
  const { branches } = parseTrace(
    text(
      { kind: 'branch', nodes: 2 },
      { kind: 'link', at: 1, cut: [[1, 2]] },
      {
        kind: 'link',
        at: 1,
        cut: [
          [1, 2],
          [2, 1],
        ],
      },
    ),
  )
  assert.deepEqual(branches[0].items, [
    {
      kind: 'link',
      at: 1,
      cut: [
        [1, 2],
        [2, 1],
      ],
    },
  ])
})

test('a script with errors has no branches', () => {
  const error = {
    line: 2,
    column: 1,
    found: 'crsh',
    message: 'unknown',
    suggestion: 'crash',
    text: 'crsh n1',
  }
  const trace = parseTrace(text({ kind: 'error', ...error }))
  assert.equal(trace.branches.length, 0)
  assert.equal(trace.errors[0].suggestion, 'crash')
})
