/** The legend: each mark of the drawing, drawn as it is there, with what it means. */
import {
  ballot,
  callMark,
  circle,
  cross,
  entryMark,
  group,
  path,
  person,
  receiptMark,
  text,
} from './marks.js'
import { h } from '../vendor/preact.js'
/** @import { ComponentChildren } from 'preact' */
/** @import { Entry } from '../shared/trace.js' */

/** The size of a sample, and its centre. */
const [WIDTH, HEIGHT] = [84, 42]
const [X, Y] = [WIDTH / 2, HEIGHT / 2]

/**
 * @param {Omit<Entry, 'term'>} content
 * @param {'written' | 'durable' | 'committed'} [state]
 */
const entry = (content, state = 'durable', { term = 1, x = X, off = false } = {}) =>
  entryMark({ term, ...content }, state, { x: x - 19, y: Y, width: 38, height: 38 }, { off })

/** @param {string} role */
const node = (role, x = X) =>
  group({ class: `node ${role} t1` }, circle(x, Y, 17), text(x, Y + 5, 15, 'n1', { class: 'name' }))

/** @param {string} look */
const line = look => path(`M4 ${Y}H${WIDTH - 4}`, { class: look })

/** @param {string} look */
const box = (look, x = 4, width = WIDTH - 8) => h('rect', { x, y: Y - 6, width, height: 12, class: look })

/** @param {string} content */
const word = content => text(X, Y + 5, 14, content, { class: 'middle strong' })

/** @type {(look: string, y: number) => ComponentChildren} */
const arrow = (look, y) =>
  group({ class: look }, path(`M8 ${y}H70`), path(`M68 ${y - 4}l8 4l-8 4z`, { class: 'tip' }))

const a = { value: 'a' }
const [LEFT, RIGHT] = [X - 21, X + 21]

/** @returns {[string, [ComponentChildren, string][]][]} */
const sections = () => [
  [
    'Entries',
    [
      [entry(a, 'written'), 'Written into the log, and not yet on the disk.'],
      [entry(a), 'On the disk of this node. It can still be replaced.'],
      [entry(a, 'committed'), 'Committed, as far as this node knows. It is final.'],
      [
        [entry(a, 'durable', { x: LEFT }), entry({}, 'durable', { x: RIGHT, term: 2 })],
        'Colour and number are the term in which a leader made the entry. Colours repeat after six terms.',
      ],
      [entry(a, 'committed', { off: true }), 'Its node is down, paused or unknown.'],
      [
        entry({ streams: [['orders', 500]] }),
        '500 records of the stream orders. With a +, other streams have some, too.',
      ],
      [entry({ noop: true }), 'A new leader’s no-op, a trim, or a change of streams, offsets or groups.'],
      [entry({ session: true }), 'No value: a client begins its session.'],
      [entry({ readmit: 4 }), 'Lets the new or emptied disk of n4 in.'],
      [entry({ member: [4, 'joins'] }), 'Changes a member: it joins, learns, votes, is new, or is out.'],
      [entry({ ...a, damaged: true }), 'Damaged on the disk.'],
      [group({ class: 'broken' }, entry(a)), 'Contradicts a committed entry: a rule is broken.'],
      [
        group({ class: 'bar t1' }, box('', 4, 50), box('durable', 55, 24)),
        'A long or busy log: filled as far as it is committed.',
      ],
      [path(`M${X} ${Y - 4}l5 8h-10z`, { class: 'ink' }), 'Where the leader tries next to append.'],
      [
        [h('rect', { x: X - 19, y: Y - 19, width: 38, height: 38, rx: 7, class: 'add' }), word('+')],
        'No entry: click it to submit a value to this leader.',
      ],
    ],
  ],
  [
    'Nodes',
    [
      [node('leader'), 'The leader, in the colour of its term.'],
      [
        [node('follower timed'), path(`M${X - 17} ${Y}A17 17 0 0 1 ${X} ${Y - 17}`, { class: 'timer' })],
        'A follower. The dark arc is its timer: when that has run out, it starts an election.',
      ],
      [
        [
          node('follower timed'),
          path(`M${X + 17} ${Y}A17 17 0 1 1 ${X} ${Y - 17}`, { class: 'timer still' }),
        ],
        'A grey timer stands still, until the script lets it run out.',
      ],
      [
        [
          node('candidate', LEFT),
          path(`M${LEFT + 12.5} ${Y}A12.5 12.5 0 1 1 ${LEFT} ${Y - 12.5}`, { class: 'timer inside' }),
          node('pre-candidate', RIGHT),
        ],
        'A candidate asks for votes, again when the timer inside it runs out. In a pre-vote, a node only asks whether it could win.',
      ],
      [node('down paused'), 'Down, paused or unknown. It keeps what is on its disk.'],
      [node('quarantined'), 'Quarantined: it runs, but has lost its state, and has no vote.'],
      [
        node('joining learner outside'),
        'Runs without a vote: joining, a learner, or outside of the cluster.',
      ],
      [
        group({ class: 'client' }, circle(X, Y, 17), person(X, Y - 2, 39)),
        'The client, with its last request and the answer.',
      ],
      [node('removed'), 'Removed, and ended.'],
      [ballot(X, Y, 15, 'n2', 1), 'In the column “vote”: this node has voted for n2 in its term.'],
      [line('link cut'), 'A link that is cut, at least in one direction.'],
      [group({ class: 'wall' }, line('')), 'A partition between the rows.'],
    ],
  ],
  [
    'Messages',
    [
      [
        [arrow('arrow chosen', Y - 9), arrow('arrow stopped', Y + 9)],
        'In a pause: the way of a message, dashed if it is held or lost. Click a message to read it.',
      ],
      [
        [callMark(LEFT, Y, 14, { type: 'Request' }, a), callMark(RIGHT, Y, 14, { type: 'Answer' }, a)],
        'The client’s request with its value, or ? for a read; and the answer.',
      ],
      [
        [
          entry({ value: '×3' }, 'durable', { x: LEFT }),
          circle(RIGHT + 2, Y + 2, 13, { class: 'pile' }),
          receiptMark(RIGHT - 1, Y - 1, 12, true),
        ],
        'In a pause: a message with three entries; several messages on one link.',
      ],
      [
        [circle(X - 10, Y, 5, { class: 'beat t1' }), circle(X + 10, Y, 2.5, { class: 'answer' })],
        'A heartbeat, or another message that changes no column, and its answer.',
      ],
      [
        [ballot(LEFT, Y, 14, 'n2', 1, 'flying'), ballot(RIGHT, Y, 14, 'n2', 1, 'flying pre')],
        'n2 asks for a vote, or for a pre-vote.',
      ],
      [
        [ballot(LEFT, Y, 14, '✓', 1, 'yes'), ballot(RIGHT, Y, 14, '✕', 1, 'flying')],
        'The vote is granted, or refused.',
      ],
      [receiptMark(X, Y, 11, true), '“My disk has the log up to here.” That is no commit yet.'],
      [receiptMark(X, Y, 11, false), '“I lack the entry that yours would follow.”'],
      [
        [group({ class: 'lost' }, entry(a)), cross(X, Y, 8)],
        'A message is lost. One that stands still is held.',
      ],
    ],
  ],
  [
    'Numbers',
    [
      [
        word('2 of 3'),
        'A majority. Beside it: the votes of the leader or best candidate, and the copies of each entry.',
      ],
      [word('commit'), 'The last index that the node knows to be committed.'],
      [word('on disk'), 'The last index on its disk.'],
      [word('match'), 'The last index that the leader knows it to have.'],
      [word('next'), 'The index that the leader sends it next.'],
      [word('behind'), 'How many entries it lacks.'],
      [
        [word('sync'), path('M70 28v-6M74 28v-14M78 28v-8', { class: 'syncs', 'stroke-width': 2 })],
        'How long its disk takes to store a write.',
      ],
      [word('2:b'), 'In a line of a script: the value b, of term 2.'],
    ],
  ],
  [
    'Time',
    [
      [group({ class: 'lane leader t1' }, box('')), 'The node leads.'],
      [box('lane asks t2'), 'It asks for votes.'],
      [line('lane t1'), 'It follows, in the term of this colour.'],
      [line('lane t0'), 'Grey from the start: it is in term 0, before any election.'],
      [line('lane quarantined'), 'Grey later on: it is quarantined.'],
      [line('lane down'), 'It is down, paused or unknown.'],
      [[line('lane t1'), box('notch', X - 2, 4)], 'Some of its events are missing.'],
      [
        group({ class: 'tick' }, path(`M${X} ${Y - 4}v8`)),
        'A line of the script. Drag the timeline to go there.',
      ],
      [group({ class: 'unknown' }, box(''), word('?')), 'Hidden until the next question is answered.'],
    ],
  ],
]

export const legend = () =>
  h(
    'div',
    { class: 'columns legend' },
    sections().map(([name, rows]) =>
      h(
        'section',
        { key: name },
        h('h3', null, name),
        rows.map(([mark, meaning]) =>
          h(
            'p',
            { key: meaning },
            h('svg', { width: WIDTH, height: HEIGHT, role: 'img', 'aria-label': 'sample' }, mark),
            meaning,
          ),
        ),
      ),
    ),
  )
