import assert from 'node:assert/strict'
import { test } from 'node:test'
import { answerWords, requestAt, requestWords } from '../playback/client.js'
import { fieldsOf, meaning, messageName } from '../board/fields.js'
import { flights } from '../board/flights.js'
import { boardHeight, layout } from '../board/layout.js'
import { spotsOf } from '../board/paused.js'
import { clusterAt, stepAt } from '../playback/play.js'
import { Player, waysOf } from '../playback/player.js'
import { continued, messageGestures, resumption } from '../playback/script.js'
import { simulator } from '../playback/simulator.js'
import { ownFlights, stopsOf } from '../playback/stops.js'
import { simulatorBytes } from './module.js'

const source = await simulator(await simulatorBytes())
const scenarios = await source.scenarios()

async function playerOf(script) {
  const trace = await source.load(script)
  assert.deepEqual(trace.errors, [], script)
  return new Player(waysOf(trace, script, false))
}

const scenario = name => playerOf(scenarios.find(one => one.name === name).text)
const flightsOf = play => [...new Set(play.flights.flat())]
const HEAD = 'cluster n1 n2 n3 profile=paper timers=manual\nelect n1 win\n'

/** Returns the messages of a play after a gesture. */
async function after({ way, play }, { lines, from }, moment) {
  const other = (await playerOf(continued(way.head, play, from ?? moment, lines))).play
  assert.ok(other.steps.every(step => step.item.ok))
  return flightsOf(other).map(flight => flight.message)
}

const isSame = a => b => ['at', 'from', 'to', 'type'].every(key => a[key] === b[key])

for (const name of ['first-steps', 'leader-change', 'read-index'])
  test(`in ${name}, exactly the chosen message is dropped or delayed`, async () => {
    const player = await scenario(name)
    const { play } = player
    const chosen = flightsOf(play).filter(
      ({ matters, message, waits }, i) => message.arrives && waits === 0 && (matters || i % 10 === 0),
    )
    // Of two messages that a link carries in one instant, a fault can name only the first.
    const first = chosen.filter(({ message }) => play.items.find(isSame(message)) === message)
    assert.ok(first.length > 20)
    for (const flight of first) {
      const { message } = flight
      const [drop, delay] = messageGestures(play, flight, flight.leaves)
      const dropped = (await after(player, drop)).filter(({ why }) => why === 'dropped')
      assert.deepEqual(dropped.map(isSame(message)), [true], JSON.stringify(message))
      // A restart cannot be cut short, so its earlier messages would be delayed, too.
      if (!delay && play.steps[flight.step].item.text.startsWith('restart')) continue
      const slow = (await after(player, delay)).filter(({ at, arrives }) => arrives - at >= 100_000)
      assert.ok(!flight.matters || slow.some(isSame(message)), JSON.stringify(message))
      for (const other of slow) assert.deepEqual([other.from, other.to], [message.from, message.to])
    }
  })

const OWN = 'cluster n1 n2 n3 timers=auto\n'
const valuesIn = (play, id) => {
  const { log } = clusterAt(play, play.end).members[id - 1]
  return Array.from({ length: log.length }, (_, i) => log.at(i + 1).value ?? '').join('')
}
const faulty = ({ way, play }, { from, lines }) => playerOf(continued(way.head, play, from, lines))
const outcomes = ({ requests }) => requests.map(({ value, answer }) => `${value} ${answer?.item.state}`)

for (const before of ['', 'wait leader != none\nrun 100ms\n'])
  test(`a submit goes on after a fault of any message, ${before ? 'under' : 'before'} a leader`, async () => {
    const player = await playerOf(`${OWN}${before}submit a b c -> ok\nend as-is`)
    const faults = flightsOf(player.play)
      .filter(({ step }) => step === player.play.steps.length - 1)
      .flatMap(flight => messageGestures(player.play, flight, flight.leaves).map(fault => [flight, fault]))
    assert.ok(faults.length > 20)
    for (const [{ message }, fault] of faults) {
      const { play } = await faulty(player, fault)
      assert.deepEqual(
        [1, 2, 3].map(id => valuesIn(play, id)),
        ['abc', 'abc', 'abc'],
        fault.way,
      )
      assert.deepEqual(outcomes(play), ['a ok', 'b ok', 'c ok'], fault.way)
      const hit = flightsOf(play).filter(one => one.message.why === 'dropped')
      if (fault.name === 'Drop')
        assert.deepEqual(
          hit.map(one => isSame(message)(one.message)),
          [true],
        )
      const lead = play.clock.whenLeaving(message.at) - resumption(play, fault.lines, fault)
      assert.ok(lead >= 0 && lead < 0.5, `it goes on ${lead} s before the message is sent`)
    }
  })

test('a second delay ends the first, too, and the submit still goes on', async () => {
  let player = await playerOf(`${HEAD}settle\nsubmit a b\nend as-is`)
  for (const to of [2, 3]) {
    const flight = flightsOf(player.play).find(({ message }) => message.entries && message.to === to)
    player = await faulty(player, messageGestures(player.play, flight, flight.leaves)[1])
  }
  assert.deepEqual(outcomes(player.play), ['a ok', 'b ok'])
  for (const { at, arrives } of player.play.items.filter(item => item.arrives).slice(-8))
    assert.ok(arrives - at < 1000)
})

test('a submit goes on after a crash of its leader', async () => {
  const { way, play } = await playerOf(`${OWN}elect n1 win\nsubmit a b\nend as-is`)
  const crashed = await playerOf(continued(way.head, play, play.requests[0].moment + 0.1, ['crash n1']))
  assert.deepEqual(outcomes(crashed.play), ['a unknown', 'b ok'])
})

test('the client asks no node before there is a leader', async () => {
  const { play } = await playerOf(`${OWN}first 1ms of submit a\nrun 1s\nend as-is`)
  assert.deepEqual(play.requests, [])
})

test('a dropped message has a stop and a sentence, and is lost next to its receiver', async () => {
  const player = await scenario('first-steps')
  const crosses = drawn =>
    Array.isArray(drawn)
      ? drawn.flatMap(crosses)
      : drawn?.props?.class === 'cross'
        ? [drawn]
        : drawn?.props
          ? crosses(drawn.props.children)
          : []
  for (const flight of flightsOf(player.play).filter((one, i) => one.matters || i % 10 === 0)) {
    const [drop] = messageGestures(player.play, flight, flight.leaves)
    if (drop?.name !== 'Drop') continue
    const { play } = await faulty(player, drop)
    const lost = flightsOf(play).find(({ message }) => message.why === 'dropped')
    const stop = stopsOf(play).find(moment => ownFlights({ play, moment }).includes(lost))
    const told = play.steps.flatMap(step => step.effects).filter(({ item }) => item.kind === 'told')
    assert.deepEqual(
      told.map(({ item }) => item.text),
      [`The ${messageName(flight, flight.leaves)} is lost.`],
    )
    assert.ok(told[0].moment <= stop, drop.way)
    const { from, to, entries } = lost.message
    if (!entries) continue
    const moment = lost.lands - 0.15
    const place = layout(play, clusterAt(play, moment), moment, { size: 'desk', width: 1092, height: 540 })
    const [cross] = crosses(flights(play, moment, place, [lost]))
    const y = Number(/^M\S+ ([\d.]+)/.exec(cross.props.d)[1])
    const rows = ((place.rows[to] - y) * Math.sign(to - from)) / place.rowHeight
    assert.ok(rows > 0.4 && rows < 0.6, `${drop.way}: ${rows} rows before it`)
  }
})

test('a held message is dropped or delivered, and a lost one is only read', async () => {
  const player = await playerOf(
    `${HEAD}settle\ncrash n3\nhold n1->n2 Append\nsubmit a nowait\nrun 20ms\nend as-is`,
  )
  const flights = flightsOf(player.play)
  const held = flights.find(({ waits }) => waits > 0)
  const moment = held.leaves + 0.1
  const [drop, deliver] = messageGestures(player.play, held, moment)
  assert.equal((await after(player, drop, moment)).find(isSame(held.message)).why, 'dropped')
  assert.ok((await after(player, deliver, moment)).find(isSame(held.message)).arrives)
  const lost = flights.find(({ message }) => message.lost)
  assert.deepEqual(messageGestures(player.play, lost, lost.leaves), [])
  assert.match(meaning(lost, lost.leaves)[1], /^It is lost: /)
})

test('a message has the fields of the paper', async () => {
  const { play } = await playerOf(`${HEAD}submit a b -> ok`)
  const flight = flightsOf(play).find(({ message }) => message.prev === 1 && message.to === 2)
  assert.equal(messageName(flight, flight.leaves), 'AppendEntries from n1 to n2')
  assert.deepEqual(Object.fromEntries(fieldsOf(play, flight)), {
    term: '1',
    prevLogIndex: '1',
    prevLogTerm: '1',
    entries: '[“b”]',
    leaderCommit: '1',
  })
})

test('the client sends one value after the other, retries by name, and reads', async () => {
  const { play } = await playerOf(
    `${HEAD}submit a "b c" -> ok\nsubmit d via=n2 as=W -> redirect n1 -> ok\nretry W -> ok\nread`,
  )
  const told = play.requests.map(request => `${requestWords(request)}; ${answerWords(request.answer.item)}`)
  assert.deepEqual(told, [
    'asks n1 to append “a”; gets ok: “a” is committed',
    'asks n1 to append “b c”; gets ok: “b c” is committed',
    'asks n2 to append “d”; gets ok: “d” is committed',
    'asks n1 to append “d”; gets ok: “d” is committed',
    'asks n1 for the values; reads “a”, “b c”, “d”',
  ])
  const [first, second] = play.requests
  assert.equal(requestAt(play, first.moment).answer, undefined)
  assert.equal(requestAt(play, first.answer.moment), first)
  assert.equal(requestAt(play, second.moment).value, 'b c')
  const answers = flightsOf(play).filter(({ message }) => message.type === 'Answer')
  assert.deepEqual(
    answers.map(({ message }) => message.from),
    [1, 1, 1, 1, 1],
  )
})

test('stepping shows each message that matters, and a loss only in the step that caused it', async () => {
  for (const name of ['first-steps', 'figure-8']) {
    const { play } = await scenario(name)
    const seen = new Set()
    for (const moment of stopsOf(play))
      for (const flight of ownFlights({ play, moment })) {
        seen.add(flight)
        if (flight.message.lost) assert.equal(flight.step, stepAt(play, moment))
      }
    const missed = flightsOf(play).filter(one => one.matters && !one.message.lost && !seen.has(one))
    assert.deepEqual(missed, [], name)
  }
})

test('at every step of every scenario, each message finds a spot on a phone', async () => {
  for (const { name, text } of scenarios)
    for (const { play } of (await playerOf(text)).ways)
      for (const moment of stopsOf(play)) {
        const cluster = clusterAt(play, moment)
        const height = boardHeight(cluster, 'phone', null, play.requests.length > 0)
        const place = layout(play, cluster, moment, { size: 'phone', width: 390, height, still: true })
        const shown = ownFlights({ play, moment }).filter(
          ({ message: { from, to } }) => place.rows[from] && place.rows[to],
        )
        assert.equal(
          spotsOf(shown, place).flatMap(spot => spot.flights).length,
          shown.length,
          `${name} ${moment}`,
        )
      }
})
