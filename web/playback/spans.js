/** The times in which a node had one role in one term: what the time lanes show. */
/** @import { Cluster, Member } from '../shared/cluster.js' */

/** It lasts until the next one begins. @typedef {{from: number, member: Member}} Span */

/**
 * Adds a span for each node that changed.
 * @param {Span[][]} spans by node
 * @param {Cluster} cluster
 * @param {number} moment
 */
export function addSpans(spans, cluster, moment) {
  cluster.members.forEach((member, i) => {
    const list = (spans[i] ??= [])
    const last = list.at(-1)
    if (!last) list.push({ from: 0, member })
    else if (!isSame(last.member, member)) list.push({ from: moment, member })
  })
}

/**
 * @param {Member} a
 * @param {Member} b
 */
const isSame = (a, b) =>
  a === b || (a.up === b.up && a.paused === b.paused && a.role === b.role && a.term === b.term)
