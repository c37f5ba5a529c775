import assert from 'node:assert/strict'
import { test } from 'node:test'
import { board } from '../board/board.js'
import { roleOf } from '../shared/cluster.js'
import { FIRST_LESSONS, hiddenDetails, taughtDetail } from '../course/details.js'
import { timers } from '../board/flights.js'
import { headline } from '../page/headline.js'
import { choiceOf, wordAction } from '../page/keys.js'
import { lanePlace, lanes, xAt } from '../board/lanes.js'
import { layout } from '../board/layout.js'
import { clusterAt, stepAt } from '../playback/play.js'
import { Player, waysOf } from '../playback/player.js'
import { sentence } from '../playback/sentence.js'
import { simulator } from '../playback/simulator.js'
import { stopsOf } from '../playback/stops.js'
import { folded, story, withTitles } from '../page/story.js'
import { simulatorBytes } from './module.js'
import { crowded } from './room.js'

const source = await simulator(await simulatorBytes())
const scenarios = await source.scenarios()

/** Returns all elements of a drawing. */
const elements = drawn =>
  Array.isArray(drawn)
    ? drawn.flatMap(elements)
    : drawn?.props
      ? [drawn, ...elements(drawn.props.children)]
      : []

const textOf = drawn =>
  Array.isArray(drawn)
    ? drawn.map(textOf).join('')
    : drawn?.props
      ? textOf(drawn.props.children)
      : drawn || ''

async function playerOf(name) {
  const { text } = scenarios.find(scenario => scenario.name === name)
  return new Player(waysOf(await source.load(text), text, false))
}

const effectsOf = play => play.steps.flatMap(step => step.effects)

for (const { name } of scenarios) {
  test(`${name} hides its answers, gives its reasons, and ends with its conclusion`, async () => {
    const player = await playerOf(name)
    const state = { player, scenarios, chosen: name, errors: [] }
    for (const way of player.ways.keys()) {
      player.current = way
      const { play } = player
      for (const { moment, item } of play.questions) {
        player.seek(moment)
        assert.equal(player.question().item, item)
        assert.ok(textOf(story(state, {}, 'desk')).endsWith(item.question), 'the story ends with it')
        const place = lanePlace(play, 'desk', 1000)
        const marks = elements(lanes(play, place, player.pending().moment))
        for (const { type, props } of marks.filter(mark => mark.type === 'path'))
          assert.ok(Number(/^M([\d.]+)/.exec(props.d)[1]) <= xAt(place, moment), `a ${type} behind it`)
        player.answer(item.options.find(option => option !== item.answer))
        player.tick(1000)
        assert.ok(textOf(headline(state, {})).includes(item.because))
        assert.ok(textOf(story(state, {}, 'desk')).includes(item.because))
      }
      player.seek(play.end)
      assert.ok(textOf(headline(state, {})).startsWith(withTitles(play.steps.at(-1).say, scenarios).join('')))
    }
  })

  test(`in ${name}, a stop shows what its line has done, and who asks for votes`, async () => {
    const player = await playerOf(name)
    const { play } = player
    for (const moment of stopsOf(play)) {
      const { members } = clusterAt(play, moment)
      const [, verb, id] =
        /^(crash|restart|wipe) n(\d)(?: log)?$/.exec(play.steps[stepAt(play, moment)].item.text.trim()) ?? []
      const member = members[id - 1]
      if (verb === 'wipe') assert.ok(member.up || member.log.length === 0)
      else if (verb) assert.equal(member.up, verb === 'restart')
      player.seek(moment)
      if (members.some(({ up, paused, role }) => up && !paused && role === 'candidate'))
        assert.doesNotMatch(textOf(headline({ player, scenarios }, {})), /^Nobody leads/)
    }
  })

  test(`${name} explains something within three steps, and draws the timer of each node that has one`, async () => {
    const player = await playerOf(name)
    const narrates = () => headline({ player, scenarios }, {}).key === 'narration'
    for (let steps = 0; !narrates(); steps++) {
      assert.ok(steps < 3, 'begin with a say')
      player.step(1)
    }
    const { play } = player
    for (const moment of stopsOf(play)) {
      const cluster = clusterAt(play, moment)
      const waiting = cluster.members.filter(member => /follower|candidate/.test(roleOf(cluster, member)))
      const place = layout(play, cluster, moment, { size: 'desk', width: 1000, height: 600 })
      const arcs = timers(play, moment, place).map(({ props }) => props.d)
      assert.ok(arcs.length >= waiting.filter(({ id }) => place.ids.includes(id)).length, `at ${moment}`)
      assert.doesNotMatch(arcs.join(), /NaN/)
    }
  })

  test(`${name} is told in sentences, without notation, numbers of disks, or two names in a row`, async () => {
    for (const { play } of (await playerOf(name)).ways) {
      const events = effectsOf(play).filter(({ item }) => item.kind === 'event')
      assert.ok(events.length > 0)
      for (const { item } of events) assert.doesNotMatch(item.text, /\d@\d|\b[\da-f]{8}\b(?!\.seg)|^n\d /)
      for (const { item } of events)
        assert.match(item.text, /^(\w+s|now sends|would) /, 'it begins with a verb')
      for (const cluster of play.states) assert.doesNotMatch(sentence(cluster).join(' '), /\d@\d/)
    }
  })
}

test('the first lessons begin the course, and each detail comes with the sentence that explains it', async () => {
  assert.deepEqual(
    scenarios.slice(0, FIRST_LESSONS.length).map(({ name }) => name),
    FIRST_LESSONS,
  )
  const came = []
  let hidden = ['majority', 'commit', 'next', 'script']
  for (const chosen of FIRST_LESSONS) {
    const player = await playerOf(chosen)
    for (const { moment, say } of player.play.steps) {
      player.seek(moment)
      const now = hiddenDetails({ player, chosen })
      assert.ok(
        now.every(detail => hidden.includes(detail)),
        'what has come stays',
      )
      if (say) came.push(...hidden.filter(detail => !now.includes(detail) && say.includes(detail)))
      if (say) hidden = now
    }
  }
  assert.deepEqual(came, ['majority', 'commit', 'next', 'script'])
})

test('a timer that stands still runs out before its node stands, and not before the question', async () => {
  const { play } = await playerOf('election')
  const looks = moment => {
    const place = layout(play, clusterAt(play, moment), moment, { size: 'desk', width: 1000, height: 600 })
    return timers(play, moment, place).map(({ props }) => props.class)
  }
  const elect = play.steps.find(({ item }) => item.text.startsWith('elect'))
  assert.deepEqual(looks(play.questions[0].moment), ['timer still', 'timer still', 'timer still'])
  assert.deepEqual(looks(elect.moment - 0.1), ['timer still', 'timer still', 'timer'])
  assert.deepEqual(looks(play.end), ['timer', 'timer'])
  const { moment } = play.questions[0]
  const place = layout(play, clusterAt(play, moment), moment, { size: 'desk', width: 1000, height: 600 })
  const isOverHalf = timers(play, moment, place).map(({ props }) => props.d.includes(' 0 1 1 '))
  assert.deepEqual(isOverHalf, [true, true, false], 'n3 has the least time left')
})

test('the names of branches wait for the question before the fork', async () => {
  const player = await playerOf('leader-crash-divergent-logs')
  const told = () => textOf(story({ player, scenarios, errors: [] }, {}, 'desk'))
  assert.doesNotMatch(told(), /survives/)
  player.seek(player.play.end)
  assert.match(told(), /survives/)
})

test('on the way to a question, the headline does not answer it', async () => {
  for (const [name, number, expected] of [
    ['figure-8', 0, 'n1 leads term 4. '],
    ['add-a-node', 1, 'n1 leads term 1. '],
  ]) {
    const player = await playerOf(name)
    player.seek(player.play.questions[number].moment - 0.01)
    assert.equal(textOf(headline({ player }, {})), expected)
  }
})

test('a new member is admitted, and not readmitted', async () => {
  const told = effectsOf((await playerOf('add-a-node')).play).map(({ item }) => item.text)
  assert.ok(told.includes('asks to be admitted'))
  assert.doesNotMatch(told.join('\n'), /readmi/)
})

test('a request for readmission that repeats is told once', () => {
  const asked = { moment: 0, item: { kind: 'event', event: 'rejoin_asked', node: 2, fields: {} } }
  assert.deepEqual(folded([asked, asked, asked]), [{ effect: asked, times: 3 }])
})

test('a follower that has the index names the term that differs', async () => {
  const { remarks } = (await playerOf('figure-7')).play
  assert.equal(remarks[6][0].short, 'No: my 10 is of term 3')
  assert.equal(remarks[6][0].long, 'I cannot add that: my entry 10 is of term 3, not 6.')
  assert.equal(remarks[1][0].short, 'No: I have no entry 10')
})

test('a key stands for a choice only if it is clear which', () => {
  assert.equal(choiceOf('2', ['1', '2', '25']), '2')
  assert.equal(choiceOf('2', ['n1', 'n2', 'nobody']), 'n2')
  assert.equal(choiceOf('n', ['yes', 'no']), 'no')
  assert.equal(choiceOf('n', ['n1', 'n2', 'nobody']), undefined)
})

test('a narrow board shows the numbers that its lesson explains', async () => {
  for (const [chosen, labels] of [
    ['leader-crash-divergent-logs', ['commit']],
    ['log-deleted-trust', ['match', 'next']],
  ]) {
    const player = await playerOf(chosen)
    const { play } = player
    const { moment } = play.questions[0]
    player.seek(moment)
    for (const [size, width] of [
      ['phone', 390],
      ['phone', 320],
      ['desk', 700],
      ['hall', 1024],
    ]) {
      const details = { hidden: hiddenDetails({ player, chosen }), taught: taughtDetail({ chosen }) }
      const place = layout(play, clusterAt(play, moment), moment, { size, width, height: 420, ...details })
      assert.deepEqual(
        place.columns.map(([label]) => label),
        labels,
      )
      assert.ok(!place.isBar && place.first === 1, `all entries fit ${width} pixels`)
      assert.deepEqual(crowded(board(play, moment, place), width, 420), [])
    }
  }
})

test('votes that are cast have not won yet, and a log that is short does not differ', async () => {
  const said = async name =>
    (await playerOf(name)).play.states.map(cluster => sentence(cluster)[1]).join('\n')
  assert.match(await said('first-steps'), /3 of 3 say yes, but it has yet to hear that/)
  assert.doesNotMatch(await said('first-steps'), /[23] of 3 say yes;/)
  assert.match(await said('log-deleted-trust'), /n2 lacks entries/)
  assert.doesNotMatch(await said('log-deleted-trust'), /another log/)
})

test('a lesson calls another by its title, and a deleted log is no other disk', async () => {
  const player = await playerOf('log-deleted-trust')
  player.seek(player.play.end)
  const told = textOf(story({ player, scenarios, errors: [] }, {}, 'desk'))
  assert.match(told, /n2 has lost data.*Open “One wiped, one down/)
})

test('the letter of an item opens its lesson, or says how to run it on live nodes', () => {
  const enter = (line, state) => wordAction(line, state, { open: name => name, fail: text => text })()
  assert.equal(enter('B', { scenarios }), 'leader-change')
  assert.match(enter('b', { scenarios, visit: {} }), /“tercet do B”.*“open leader-change”/)
  assert.match(enter('do F', { scenarios: [], visit: {} }), /“tercet do F” in a terminal\.$/)
})
