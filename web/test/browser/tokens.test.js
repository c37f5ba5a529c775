/** The page of a cluster with a secret: what each token gets, and what a refused one is told. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { choose, enter, open, says } from './browser.js'
import { PHONE, REFUSALS, follow, has, isAccessible, press } from './console.js'
import { runPage, startSecureNodes } from './nodes.js'

/** What the page may say only of nodes that are dead. */
const OUTAGE = /no answer|not answer|no node answers|\bdown\b|no quorum|nobody leads|no leader is known/i

/** Starts nodes with a topic of the tenant `shop`, and one of another. `grant` returns a `TERCET_URL`. */
async function startShop(context) {
  const cluster = await startSecureNodes(context)
  cluster.run('submit', '--stream', 'shop.orders', 'paid')
  cluster.run('submit', '--stream', 'bank.loans', 'granted')
  const grant = (name, may, ...limits) =>
    cluster.run('token', '--config', cluster.config, '--name', name, '--may', may, ...limits)
  return { ...cluster, grant }
}

/** Opens the page of a node, with the token in a `TERCET_URL` as the password for that node alone. */
function signIn(address, url, viewport, options = REFUSALS) {
  const password = /\/\/(.*)@/.exec(url)[1]
  const httpCredentials = { username: 'any', password, origin: new URL(address).origin }
  return open(address, viewport, { ...options, httpCredentials, ignoreHTTPSErrors: true, bypassCSP: true })
}

const relay = (context, url, ...options) => runPage(context, ['page', ...options], { TERCET_URL: url })

async function enterToken(page, token) {
  await page.locator('[aria-label="The token"]:visible').fill(token)
  await page.keyboard.press('Enter')
}

const barSays = (page, hasText) => page.locator('#bar .verdict', { hasText }).waitFor()

const sections = page => page.locator('.side a').allTextContents()

const showsNoOutage = async page =>
  assert.doesNotMatch(`${await page.title()} ${await page.innerText('body')}`, OUTAGE)

test('a tenant gets its part without an error, and goes on when its node dies', async context => {
  const { nodes, grant, run, kill } = await startShop(context)
  const url = grant('shop', 'append,read', '--prefix', 'shop.')
  const own = await signIn(nodes[0], url, PHONE, {})
  const { address } = await relay(context, url)
  const relayed = await open(`${address}#nodes`, undefined, { bypassCSP: true })
  for (const { page, failed } of [own, relayed]) {
    await has(page, '.topics tr', 'shop.orders')
    assert.equal(await page.innerText('#bar .shown'), 'The part of shop: shop.*')
    assert.deepEqual(await sections(page), ['Topics', 'Groups', 'Queues', 'Clients'])
    assert.equal(await page.locator('#bar :is(.views, .verdict), .notice').count(), 0)
    await isAccessible(page, 'the part of a tenant')
    await page.keyboard.press('v')
    await follow(page, 'Groups')
    await has(page, '.nothing', 'no groups')
    await follow(page, 'Queues')
    await has(page, '.nothing', 'no queues')
    await follow(page, 'Topics')
    await follow(page, 'shop.orders')
    await has(page, '.rows td', 'paid')
    await showsNoOutage(page)
    assert.deepEqual(failed, [])
  }
  await own.close()
  await relayed.close()

  const followers = [
    await signIn(`${nodes[0]}#topic=shop.orders&follow`, url),
    await open(`${address}#topic=shop.orders&follow`, undefined, REFUSALS),
  ]
  for (const { page } of followers) await has(page, '.rows td', 'paid')
  await kill(1)
  await barSays(followers[0].page, 'needs token')
  await enterToken(followers[0].page, url)
  run('submit', '--timeout', '30s', '--stream', 'shop.orders', 'shipped')
  for (const { page, close } of followers) {
    await has(page, '.rows td', 'shipped')
    await follow(page, 'Clients')
    await has(page, '.notice', 'n1 gives no list')
    await showsNoOutage(page)
    await close()
  }
})

test('a tenant is offered changes only of the groups that its token names', async context => {
  const { nodes, grant, run } = await startShop(context)
  for (const group of ['shop-mail', 'audit']) run('read', '--stream', 'shop.orders', '--consumer', group)
  const url = grant('shop', 'operate', '--prefix', 'shop.', '--group', 'shop-*')
  const { page, close } = await signIn(`${nodes[0]}#group=audit`, url)
  await has(page, '.needs', 'the token needs --group audit.')
  assert.equal(await page.locator('.sheet button[aria-disabled=false]').count(), 0)
  await follow(page, 'Groups')
  await follow(page, 'shop-mail')
  await press(page, 'Delete')
  await press(page, 'Delete the group')
  await has(page, '.notice', 'The group shop-mail is deleted.')
  await close()
})

test('a token that may not read is told what it lacks', async context => {
  const { nodes, grant } = await startShop(context)
  const monitor = await signIn(`${nodes[0]}#topics`, grant('prometheus', 'monitor'))
  await has(monitor.page, '.notice', 'need the permission read')
  await has(monitor.page, '.nodes tr', /^n1.*iB$/)
  await has(monitor.page, '.nodes tr', 'n2needs token')
  assert.deepEqual(await sections(monitor.page), ['Nodes'])
  await showsNoOutage(monitor.page)
  await monitor.close()

  const { page, failed, close } = await signIn(`${nodes[0]}#topics`, grant('sensor', 'append'), PHONE)
  await says(page, 'This token may not read.The web UI needs the permission read')
  await showsNoOutage(page)
  await isAccessible(page, 'a token that may not read')
  assert.deepEqual(failed, [])
  await enterToken(page, grant('report', 'read'))
  await has(page, '.topics tr', 'bank.loans')
  await close()
})

test('when the node of the page dies, the others ask for the token, and then serve it all', async context => {
  const { nodes, grant, kill } = await startShop(context)
  const url = grant('admin', 'operate')
  const { page, close } = await signIn(`${nodes[0]}#nodes`, url)
  await has(page, '.nodes tr', /^n1.*iB$/)
  await kill(1)
  await barSays(page, 'needs token')
  for (const row of ['n1no answer', 'n2needs token', 'n3needs token']) await has(page, '.nodes tr', row)
  await follow(page, 'Clients')
  await has(page, 'h1', 'Clients')
  await has(page, '.notice', 'The other nodes need your token.')
  assert.doesNotMatch(await page.innerText('.sheet'), OUTAGE)
  await press(page, 'Consensus')
  await says(page, 'The other nodes need your token.')
  await press(page, 'Console')
  await has(page, '.notice', 'The other nodes need your token.')
  await enterToken(page, url)
  await has(page, '.notice', 'n1 gives no list')
  await barSays(page, 'degraded')
  await press(page, 'Consensus')
  await says(page, 'leads term')
  await close()
})

test('no token is asked for when all nodes are dead', async context => {
  const { nodes, grant, kill } = await startShop(context)
  const { page, close } = await signIn(`${nodes[0]}#clients`, grant('shop', 'read', '--prefix', 'shop.'))
  await has(page, '.notice', 'The other nodes need your token.')
  await Promise.all([1, 2, 3].map(kill))
  await barSays(page, 'no answer')
  await has(page, '.notice', 'No node answers.')
  assert.equal(await page.getByLabel('The token').count(), 0)
  await close()
})

test('the form judges the token that is in it, and a reload keeps a right one', async context => {
  const { nodes, grant } = await startShop(context)
  const url = grant('report', 'read')
  const { page, close } = await signIn(`${nodes[0]}#nodes`, url)
  await enterToken(page, 'wrong')
  await has(page, '.notice', 'refuse this token')
  await enterToken(page, url)
  await page.evaluate(() => new Promise(requestAnimationFrame))
  assert.doesNotMatch(await page.innerText('.console'), /refuse/)
  await has(page, '.nodes tr', /^n2.*iB$/)
  await page.reload()
  await has(page, '.nodes tr', /^n2.*iB$/)
  assert.equal(await page.getByLabel('The token').count(), 0)
  await close()
})

test('a revoked token is no outage, on the page of a node or of tercet page', async context => {
  const { nodes, grant, run } = await startShop(context)
  const url = grant('leaver', 'read')
  const tenantUrl = grant('leaver', 'read', '--prefix', 'shop.')
  const { address } = await relay(context, url)
  const own = await signIn(nodes[0], url)
  const relayed = await open(address, PHONE, REFUSALS)
  const ownTenant = await signIn(nodes[1], tenantUrl)
  const relayedTenant = await open((await relay(context, tenantUrl)).address, undefined, REFUSALS)
  for (const { page } of [own, relayed]) await says(page, 'leads term')
  run('token', 'revoke', 'leaver')
  const late = await open(address, undefined, REFUSALS)
  for (const visitor of [own, relayed, ownTenant, relayedTenant, late]) {
    const { page } = visitor
    await barSays(page, 'token refused')
    const advice = [own, ownTenant].includes(visitor) ? 'Enter a new token' : 'Start tercet page again'
    await page
      .locator('.barrier:visible', { hasText: new RegExp(`"leaver" is revoked.*${advice}`) })
      .waitFor()
    await page.waitForFunction(() => document.title.startsWith('token refused: The token is refused.'))
    await showsNoOutage(page)
  }
  await isAccessible(ownTenant.page, 'a refused token')
  await enterToken(own.page, grant('successor', 'read'))
  await barSays(own.page, 'healthy')
  for (const { close } of [own, relayed, ownTenant, relayedTenant, late]) await close()
})

test('a submit on a page that only reads is refused, and its outcome is not unknown', async context => {
  const { grant, run } = await startShop(context)
  const { address } = await relay(context, grant('admin', 'operate,append'))
  const { page, close } = await open(address, undefined, REFUSALS)
  await says(page, 'leads term')
  await enter(page, 'submit pear')
  await page.waitForSelector('.steps >> text=pear: refused')
  assert.doesNotMatch(await page.innerText('.steps'), /unknown/)
  assert.doesNotMatch(run('read'), /pear/)
  await close()
})

test('a token that expires is no outage either', async context => {
  const { grant } = await startShop(context)
  const { address } = await relay(context, grant('guest', 'read', '--valid-for', '8s'))
  const { page, close } = await open(`${address}#nodes`, undefined, REFUSALS)
  await has(page, '.notice', /The token is refused.*expired/)
  await has(page, '.nodes tr', 'n1token refused')
  await showsNoOutage(page)
  await close()
})

test('tercet page keeps its key out of a copied link, and its end is not that of the nodes', async context => {
  const { grant } = await startShop(context)
  const { address, stop } = await relay(context, grant('report', 'read'))
  const { page, failed, close } = await open(address)
  await says(page, 'leads term')
  assert.deepEqual(failed, [])
  await choose(page, 'own')
  await press(page, 'Copy link')
  await page.waitForSelector('#bar >> text=without this page’s key')
  const link = new URL(await page.evaluate(() => navigator.clipboard.readText()))
  assert.equal(link.pathname, '/')
  assert.match(link.hash, /script=/)
  await choose(page, 'live')
  await stop()
  await says(page, 'The program that serves this page does not answer.')
  await close()
})
