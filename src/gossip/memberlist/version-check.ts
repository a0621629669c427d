import type { Member } from './member.ts'
import { MEMBER_STATES, type PushPullNode, type Versions } from './wire/messages.ts'

/**
 * Checks whether the members of both lists can be in one cluster. Each member must use
 * versions that every alive member understands. Ignores members without versions. (In Go's
 * memberlist, one such member prevents every join.)
 * @returns an error about the first incompatible member; undefined if all are compatible
 */
export function incompatibilityError(
  remote: readonly PushPullNode[],
  local: () => Iterable<Member>,
): string | undefined {
  // Versions that every alive member understands: `p` of memberlist, `d` of the delegate.
  let [pMin, pMax, dMin, dMax] = [0, 255, 0, 255]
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
