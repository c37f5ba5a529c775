/**
 * How a request reaches a node or the program of this page, and with which token.
 *
 * The browser sends its password only to the host of the page, and shows it to no script. So the other
 * nodes get a token only after the user has entered it here.
 */
/** @import { Barrier } from './barrier.js' */
/** @import { Permissions } from './permissions.js' */

/** How long a host may take to say what a token may do, in milliseconds. */
const TIMEOUT = 4000

const TOKEN_KEY = 'token'

/** The token that the user has entered. It takes the place of the password, on all nodes. */
let token = tabStorage()?.getItem(TOKEN_KEY) ?? ''

/**
 * By host: why it has refused the password or the token. It is not asked with that one again, because the
 * browser would open its dialog at each request, and a node that is cut off would let a revoked token in.
 * @type {Map<string, string>}
 */
const refusals = new Map()

/** Returns the storage that lasts until the tab closes, unless the browser blocks it. */
function tabStorage() {
  try {
    return globalThis.sessionStorage
  } catch {
    return undefined
  }
}

/** Returns the path below which the host of this page serves it. */
const folder = () => location.pathname.replace(/[^/]*$/, '')

/** Returns whether the address has the key of `tercet page`, which gives its holder the page's access. */
export const hasKey = () => /^\/[\w-]{20,}\/$/.test(folder())

/**
 * Makes a request of a node, or of the program that serves this page.
 * @param {string} host
 * @param {string} path without a slash at its beginning
 * @param {Omit<RequestInit, 'headers'> & {headers?: Record<string, string>}} [options]
 * @param {string} [candidate] a token to try in place of the entered one
 * @returns {Promise<Response>}
 */
export async function request(host, path, options = {}, candidate = '') {
  if (!candidate && refusals.has(host)) {
    const problem = { reason: 'UNAUTHENTICATED', detail: refusals.get(host), outcome: 'not_appended' }
    return Response.json(problem, { status: 401 })
  }
  const bearer = candidate || token
  const isHome = host === location.host
  const address = `${location.protocol}//${host}${isHome ? folder() : '/'}${path}`
  if (bearer) {
    const headers = { ...options.headers, authorization: `Bearer ${bearer}` }
    // Without its own credentials, the browser does not ask for a password when the token is refused.
    return fetch(address, { ...options, headers, credentials: 'omit' })
  }
  const noteRefusal = refusalRecorder(host)
  const response = await fetch(address, options)
  const asksForPassword = response.status === 401 && response.headers.has('www-authenticate')
  if (isHome && asksForPassword) noteRefusal(await detailOf(response.clone()))
  return response
}

/**
 * Returns what a status 401 means. A node that got no token has not refused one.
 * @param {string} host
 * @param {string} why in the words of that host
 * @returns {Barrier}
 */
export const refusalBy = (host, why) => ({
  kind: token || host === location.host ? 'token refused' : 'needs token',
  why,
})

/**
 * Returns a function that notes why a host refuses the present password or token. It does nothing once the
 * user has entered another token.
 * @param {string} host
 * @returns {(why: string) => void}
 */
export function refusalRecorder(host) {
  const sent = token
  return why => {
    if (token === sent) refusals.set(host, why)
  }
}

/**
 * Returns why a host does not give this page the cluster, or null if it has no cluster or reaches none.
 * @param {string} host
 * @param {Response} response with an error
 * @returns {Promise<Barrier | null>}
 */
export async function barrierOf(host, response) {
  if (response.status === 401) return refusalBy(host, await detailOf(response))
  if (isProblem(response)) return { kind: 'not served', why: await detailOf(response) }
  // Another run of the program has the port now, and another key.
  return response.status === 403 && hasKey() ? { kind: 'page ended' } : null
}

/** @param {Response} response */
const isProblem = response => !!response.headers.get('content-type')?.includes('json')

/**
 * @param {Response} response with an error
 * @returns {Promise<string>}
 */
const detailOf = async response => (isProblem(response) ? (await response.json()).detail : response.text())

/**
 * @param {string} host
 * @param {string} [bearer]
 */
const askPermissions = (host, bearer) =>
  request(host, 'v1/permissions', { signal: AbortSignal.timeout(TIMEOUT), cache: 'no-store' }, bearer)

/**
 * Returns what this page may do, or undefined if its host does not say so.
 * @returns {Promise<Permissions | undefined>}
 */
export async function ownPermissions() {
  const response = await askPermissions(location.host).catch(() => null)
  if (response?.status === 401 && token) {
    // The user may have signed in anew since they entered that token.
    useToken('')
    return ownPermissions()
  }
  return response?.ok ? response.json() : undefined
}

/**
 * Returns what a token may do, by the first node that accepts it. Throws an error that says why none does.
 * @param {string} candidate
 * @param {string[]} hosts
 * @returns {Promise<Permissions>}
 */
export async function tryToken(candidate, hosts) {
  let failure = 'No node answers.'
  const ask = async (/** @type {string} */ host) => {
    const response = await askPermissions(host, candidate)
    if (response.ok) return response.json()
    failure = `The nodes refuse this token: ${await detailOf(response)}`
    throw new Error(failure)
  }
  return Promise.any(hosts.map(ask)).catch(() => Promise.reject(new Error(failure)))
}

/**
 * Returns the token in a text, which may be all that `tercet token` prints.
 * @param {string} text
 */
export const tokenIn = text => encodeURI(text.trim().replace(/^tercet:\/\/|@.*/g, ''))

/**
 * Sends a token with all requests, until the tab closes.
 * @param {string} accepted
 */
export function useToken(accepted) {
  token = accepted
  refusals.clear()
  try {
    tabStorage()?.setItem(TOKEN_KEY, accepted)
  } catch {
    // With a full storage, the token lasts until the page is loaded again.
  }
}
