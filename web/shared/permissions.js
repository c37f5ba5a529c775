/** What a token may do, and which parts of the page that gives it. */

/**
 * The answer of `/v1/permissions`. Nodes of 0.4.0 have no `groups`.
 * @typedef {{name: string, may: string[], prefixes?: string[], groups?: string[]}} Permissions
 */

/**
 * What the page shows:
 * - `cluster`: the board and the whole console
 * - `part`: the topics with the token's prefixes, and their groups, queues and clients
 * - `nodes`: the overview of the nodes
 * - `none`: only why it shows nothing
 * @typedef {'cluster' | 'part' | 'nodes' | 'none'} Scope
 */

/**
 * @param {Permissions | undefined} permissions
 * @param {string} permission
 */
export const allows = (permissions, permission) =>
  !!permissions?.may.some(one => one === permission || one === 'operate')

/**
 * @param {Permissions | undefined} permissions undefined where nothing limits them
 * @returns {Scope}
 */
export function scopeOf(permissions) {
  if (!permissions) return 'cluster'
  if (allows(permissions, 'read')) return permissions.prefixes?.length ? 'part' : 'cluster'
  return allows(permissions, 'monitor') ? 'nodes' : 'none'
}

/**
 * Returns whether a token with `operate` needs `--group` to change a group. Only one with a prefix can.
 * @param {Permissions | undefined} permissions
 * @param {string} group
 */
export function lacksGroup(permissions, group) {
  if (!permissions?.prefixes?.length || !permissions.groups) return false
  const matches = (/** @type {string} */ pattern) =>
    pattern.endsWith('*') ? group.startsWith(pattern.slice(0, -1)) : group === pattern
  return !permissions.groups.some(matches)
}

/**
 * Names the part of a token with prefixes: "The part of shop: shop.*".
 * @param {Permissions} permissions
 */
export const partName = ({ name, prefixes = [] }) =>
  `The part of ${name}: ${prefixes.map(prefix => `${prefix}*`).join(', ')}`
