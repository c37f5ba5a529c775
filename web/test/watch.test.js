import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import { test } from 'node:test'
import { Watch } from '../live/watch.js'
/** @import { Item } from '../shared/trace.js' */

/**
 * Serves lines on a free port, and goes on until it is ended.
 * @param {(host: string, url: string) => object[]} answer
 */
async function node(answer) {
  const server = createServer((request, response) => {
    for (const item of answer(request.headers.host ?? '', request.url ?? ''))
      response.write(`${JSON.stringify(item)}\n`)
  })
  await new Promise(resolve => server.listen(0, '127.0.0.1', () => resolve(undefined)))
  const { port } = /** @type {import('node:net').AddressInfo} */ (server.address())
  return {
    host: `127.0.0.1:${port}`,
    end: () => {
      server.close()
      server.closeAllConnections()
    },
  }
}

test('when a node dies, the page goes on at the next one, hears everything once, and says what is missing', async () => {
  const event = (/** @type {number} */ seq) => ({ kind: 'commit', at: 1000 * seq, node: 1, seq })
  const clock = { kind: 'clock', node: 1, boot: 5, ahead: 1000 }
  const step = { kind: 'step', at: 500, text: 'crash n2', ok: true }
  /** @type {string[]} */
  const asked = []
  const second = await node((_, url) => {
    asked.push(url)
    return [{ ...live, at: 9_000_000 }, step, clock, event(2), event(5)]
  })
  const live = { kind: 'live', at: 2000, nodes: 2, hands: [], addresses: { 2: second.host } }
  const first = await node(() => [live, step, clock, event(1), event(2)])
  Object.assign(globalThis, { location: { protocol: 'http:', pathname: '/', host: first.host } })

  /** @type {Item[]} */
  const heard = []
  /** @type {string[]} */
  const hosts = []
  const watch = new Watch({
    welcome: (_, host) => hosts.push(host),
    receive(item) {
      heard.push(item)
      if (heard.length === 3) first.end()
      if (heard.length === 5) second.end()
      if (heard.length === 6) watch.stop()
    },
  })
  await watch.listen()
  assert.deepEqual(hosts, [first.host, second.host])
  assert.match(asked[0], /back=\d+s/)
  assert.deepEqual(
    heard.map(item =>
      item.kind === 'event' ? item.seq : item.kind === 'gap' ? `${item.missed} missed` : item.kind,
    ),
    ['step', 1, 2, '2 missed', 5, 'silence'],
  )
  assert.equal(heard[2].at - heard[1].at, 1000)
})

test('what a node reports stays in order, although the first answer was slow and its times seem late', async () => {
  const state = (/** @type {number} */ node, /** @type {number} */ at) => ({ kind: 'state', node, at })
  const clock = (/** @type {number} */ node) => ({ kind: 'clock', node, boot: 5, ahead: 0 })
  const second = await node(() => [
    { ...live, at: 61e6 },
    { kind: 'away', node: 1, at: 61e6, why: 'connection refused' },
    clock(2),
    state(2, 61e6),
  ])
  const live = { kind: 'live', at: 0, nodes: 2, hands: [], addresses: { 2: second.host } }
  const first = await node(() => [live, clock(1), clock(2), state(1, 60e6), state(2, 60e6)])
  Object.assign(globalThis, { location: { protocol: 'http:', pathname: '/', host: first.host } })

  /** @type {Item[]} */
  const heard = []
  const watch = new Watch({
    welcome() {},
    receive(item) {
      heard.push(item)
      if (heard.length === 2) first.end()
      if (heard.length === 4) second.end()
      if (heard.length === 5) watch.stop()
    },
  })
  await watch.listen()
  const [last, older, away, newer, silence] = heard
  assert.deepEqual([away.kind, silence.kind], ['away', 'silence'])
  assert.ok(last.at < away.at && last.at < silence.at)
  assert.ok(older.at < newer.at && newer.at < silence.at)
})

test('the page remembers a node whose address the next one does not know', async () => {
  const live = { kind: 'live', at: 0, nodes: 3, hands: [], addresses: {} }
  const third = await node(() => [live])
  const second = await node(() => [live])
  const first = await node(() => [{ ...live, addresses: { 2: second.host, 3: third.host } }])
  Object.assign(globalThis, { location: { protocol: 'http:', pathname: '/', host: first.host } })
  const nodes = [first, second, third]
  /** @type {string[]} */
  const hosts = []
  const watch = new Watch({
    welcome(_, host) {
      hosts.push(host)
      nodes.shift()?.end()
    },
    receive: () => watch.stop(),
  })
  await watch.listen()
  for (const { end } of nodes) end()
  assert.deepEqual(hosts, [first.host, second.host, third.host])
})

test('a page without a cluster does not wait for one', async () => {
  const none = createServer((_, response) => response.writeHead(404).end())
  await new Promise(resolve => none.listen(0, '127.0.0.1', () => resolve(undefined)))
  const { port } = /** @type {import('node:net').AddressInfo} */ (none.address())
  Object.assign(globalThis, { location: { protocol: 'http:', pathname: '/', host: `127.0.0.1:${port}` } })
  const watch = new Watch({ welcome: () => assert.fail(), receive: () => assert.fail() })
  await watch.listen()
  none.close()
})
