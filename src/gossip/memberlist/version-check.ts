import type { Member } from './member.ts'
import { MEMBER_STATES, type PushPullNode, type Versions } from './wire/messages.ts'

/**
 * Checks whether a peer's members (`remote`) and this node's members (`local`) can form one cluster.
 * That requires each member to use protocol versions that every alive member understands. Members that
 * report no versions are ignored, whereas in Go's memberlist a single such member prevents every join.
 * @returns a message that describes the first incompatible member, or undefined if all are compatible
 */
export function findVersionIncompatibility(
  remote: readonly PushPullNode[],
  local: () => Iterable<Member>,
): string | undefined {
  // The version ranges that every alive member understands. `p` stands for memberlist's protocol, and
  // `d` for the delegate's (Serf's).
  let pMin = 0
  let pMax = 255
  let dMin = 0
  let dMax = 255
  const narrow = ([pLowest, pHighest, , dLowest, dHighest]: Versions) => {
    pMin = Math.max(pMin, pLowest)
    pMax = Math.min(pMax, pHighest)
    dMin = Math.max(dMin, dLowest)
    dMax = Math.min(dMax, dHighest)
  }
  for (const { vsn, state } of remote)
    if (vsn !== undefined && MEMBER_STATES[state] === 'alive') narrow(vsn)
  for (const { vsn, state } of local()) if (state === 'alive') narrow(vsn)
  for (const { name, vsn } of [...remote, ...local()]) {
    if (vsn === undefined) continue
    const [, , p, , , d] = vsn
    if (p < pMin || p > pMax)
      return `${name} uses memberlist protocol version ${p}, but the cluster needs ${pMin} to ${pMax}`
    if (d < dMin || d > dMax)
      return `${name} uses Serf protocol version ${d}, but the cluster needs ${dMin} to ${dMax}`
  }
  return undefined
}

/**
 * True if the current protocol version is between the minimum and the maximum. This is stricter than
 * Go's memberlist, which does not check `pCur` of an alive message.
 */
export function areValidVersions([pMin, pMax, pCur]: Versions): boolean {
  return pMin > 0 && pMin <= pCur && pCur <= pMax
}
