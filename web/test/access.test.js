/** What a token gets of the page, and what the page says when it gets nothing. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { request, useToken } from '../shared/access.js'
import { newCluster, reduce, roleOf } from '../shared/cluster.js'
import { verdict } from '../playback/health.js'
import { lacksGroup, scopeOf } from '../shared/permissions.js'
import { sentence } from '../playback/sentence.js'
import { Watch } from '../live/watch.js'
import { state } from './items.js'

const KEY = 'k'.repeat(43)
const WELCOME = { kind: 'live', at: 9e6, node: 1, nodes: 2, hands: [], addresses: { 2: 'n2' } }

const problem = (status, detail) => Response.json({ detail }, { status })
const stream = (...items) => new Response(items.map(item => `${JSON.stringify(item)}\n`).join(''))

/** Lets each host give its answers in turn, and then none. Returns the addresses that are asked. */
function serve(context, answers, pathname = '/') {
  globalThis.location = { protocol: 'https:', host: 'home', pathname }
  const asked = []
  context.mock.method(globalThis, 'fetch', async address => {
    asked.push(address)
    return answers[new URL(address).host]?.shift() ?? Promise.reject(new TypeError())
  })
  return asked
}

/** Returns the items up to the first silence, or a later one. */
async function heard(hasStream = true, silences = 1) {
  const items = []
  const receive = item => {
    items.push(item)
    if (items.filter(({ kind }) => kind === 'silence').length === silences) watch.stop()
  }
  const watch = new Watch({ welcome() {}, receive }, hasStream)
  await watch.listen()
  return items
}

test('the permissions decide which parts the page has', () => {
  assert.equal(scopeOf(undefined), 'cluster')
  assert.equal(scopeOf({ may: ['read'], prefixes: [] }), 'cluster')
  assert.equal(scopeOf({ may: ['operate'], prefixes: ['shop.'] }), 'part')
  assert.equal(scopeOf({ may: ['append', 'monitor'], prefixes: [] }), 'nodes')
  assert.equal(scopeOf({ may: ['append'], prefixes: ['shop.'] }), 'none')
})

test('a token with a prefix changes only the groups that it names, unless the node knows no such names', () => {
  const tenant = { may: ['operate'], prefixes: ['shop.'], groups: ['shop-*', 'billing'] }
  const lacking = ['shop-', 'shop-a', 'shop', 'billing', 'billing2'].filter(name => lacksGroup(tenant, name))
  assert.deepEqual(lacking, ['shop', 'billing2'])
  assert.equal(lacksGroup({ ...tenant, groups: undefined }, 'any'), false)
  assert.equal(lacksGroup({ ...tenant, prefixes: [], groups: [] }, 'any'), false)
})

test('the key goes with each request to the host of the page, and to no other', async context => {
  const asked = serve(context, { home: [new Response()], n2: [new Response()] }, `/${KEY}/index.html`)
  await request('home', 'v1/about')
  await request('n2', 'v1/about')
  assert.deepEqual(asked, [`https://home/${KEY}/v1/about`, 'https://n2/v1/about'])
})

test('a silence has the reason that the hosts give', async context => {
  const relayed = { ...WELCOME, node: undefined }
  for (const [kind, answers, pathname] of [
    [undefined, { home: [stream(WELCOME)] }],
    ['needs token', { home: [stream(WELCOME)], n2: [problem(401, 'no token')] }],
    ['not served', { home: [stream(WELCOME)], n2: [problem(503, 'it lacks a part of the log')] }],
    ['token refused', { home: [stream(relayed), problem(401, 'expired')] }, `/${KEY}/`],
    ['page ended', { home: [stream(relayed)] }, `/${KEY}/`],
    ['page ended', { home: [stream(relayed), new Response('another key', { status: 403 })] }, `/${KEY}/`],
  ]) {
    serve(context, answers, pathname)
    const [silence] = await heard()
    assert.equal(silence.barrier?.kind, kind)
  }
})

test('a page without a stream takes the 404 of an older node for an answer', async context => {
  const asked = serve(context, { home: [Response.json(WELCOME)], n2: [problem(404, 'there is no GET')] })
  await heard(false)
  const hosts = asked.map(address => new URL(address).host)
  assert.deepEqual(hosts, ['home', 'home', 'n2', 'n2', 'home'])
})

test('the unchanged state of an idle node ends a silence', async context => {
  const idle = () =>
    stream(WELCOME, { kind: 'clock', node: 1, boot: 1, ahead: 0 }, { kind: 'state', node: 1, at: 1 })
  serve(context, { home: [idle(), problem(503, 'not yet'), idle()] })
  const [, silence, again] = await heard(true, 2)
  assert.equal(again.kind, 'state')
  assert.ok(again.at > silence.at)
})

test('behind a barrier no node counts as down, until one is heard again', () => {
  const heardBefore = reduce(newCluster(3), state(1, { role: 'leader' }))
  const barred = reduce(heardBefore, {
    kind: 'silence',
    at: 0,
    since: '',
    barrier: { kind: 'token refused' },
  })
  assert.equal(verdict(barred), 'token refused')
  assert.equal(sentence(barred)[0], 'The token is refused.')
  assert.equal(roleOf(barred, barred.members[0]), 'unknown')
  assert.equal(reduce(barred, state(1, {})).barrier, undefined)
})

test('a node that is cut off does not get an entered token again, once a peer has refused it', async context => {
  const refusal = { kind: 'away', at: 1, node: 2, why: 'revoked', refused: true }
  const home = [stream(WELCOME, refusal), stream(WELCOME, refusal)]
  serve(context, { home, n2: [problem(401, 'revoked')] })
  useToken('leaver')
  context.after(() => useToken(''))
  const [first] = await heard()
  assert.deepEqual(first.barrier, { kind: 'token refused', why: 'revoked' })
  assert.equal(home.length, 1)
  useToken('successor')
  assert.equal((await request('home', 'v1/watch')).status, 200)
})

test('the refusal of an old token does not count against a new one', async context => {
  const refusal = { kind: 'away', at: 1, node: 1, why: 'expired', refused: true }
  serve(context, { home: [stream(WELCOME, refusal)] })
  useToken('old')
  context.after(() => useToken(''))
  const hearing = heard()
  useToken('new')
  const [silence] = await hearing
  assert.equal(silence.barrier, undefined)
})

// This test is the last, because the page remembers the refusal.
test('a node that ends its stream with a refusal is not away, and gets the password no more', async context => {
  const refusal = { kind: 'away', at: 1, node: 1, why: 'revoked', refused: true }
  const asked = serve(context, { home: [stream(WELCOME, refusal)], n2: [problem(401, 'no token')] })
  const [first] = await heard()
  assert.deepEqual(first.barrier, { kind: 'token refused', why: 'revoked' })
  assert.equal(asked.filter(address => address.includes('home')).length, 1)
})
