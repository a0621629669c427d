import { claimKey } from './admission.ts'
import type { RouteClaim } from './route-group.ts'

/**
 * The number of HAProxy configuration checks after which bisecting one member's claims stops. This is
 * enough to find one bad claim among 500. If a member has more bad claims, some of its good claims may
 * be refused too.
 */
const CHECKS_PER_MEMBER_MAX = 20

/**
 * Finds the claims that make HAProxy refuse its configuration, by bisecting the claims of each member.
 * @param checkClaims has HAProxy check a configuration that contains only the given claims. Returns
 *   HAProxy's error message, or undefined if the configuration is valid
 * @returns the error message for each refused claim, keyed by `claimKey`. The map is empty if HAProxy
 *   refuses the configuration even without any claims
 */
export async function findRefusedRoutes(
  claims: readonly RouteClaim[],
  checkClaims: (claims: readonly RouteClaim[]) => Promise<string | undefined>,
): Promise<Map<string, string>> {
  const refused = new Map<string, string>()
  if (claims.length === 0 || (await checkClaims([])) !== undefined) return refused
  const accepted: RouteClaim[] = []
  for (const memberClaims of Map.groupBy(claims, ({ member }) => member).values()) {
    const groups = [memberClaims]
    for (
      let checks = 1, group = groups.shift();
      group !== undefined;
      checks++, group = groups.shift()
    ) {
      const refusal = await checkClaims([...accepted, ...group])
      const half = Math.floor(group.length / 2)
      if (refusal === undefined) accepted.push(...group)
      else if (half > 0 && checks < CHECKS_PER_MEMBER_MAX)
        groups.push(group.slice(0, half), group.slice(half))
      else
        for (const claim of group)
          refused.set(claimKey(claim), `HAProxy refused it: ${extractFirstHaproxyError(refusal)}`)
    }
  }
  return refused
}

/**
 * Returns the first alert in HAProxy's output, without its level, process ID and line number. The line
 * number is useless, because the checked file is not kept.
 */
function extractFirstHaproxyError(refusal: string): string {
  const lines = refusal.split('\n')
  const alert = lines.find(line => line.includes('[ALERT]')) ?? lines[0] ?? ''
  return alert.replace(/^.*\] ?: /, '').slice(0, 200)
}
