import { groupBy } from '../../base/tools/index.ts'
import { claimKey } from './admission.ts'
import type { RouteClaim } from './route-group.ts'

/**
 * The limit of HAProxy checks for one member. That is enough to find one bad claim among 500. If a
 * member has more bad claims, some of its good claims can be refused, too.
 */
const CHECKS_PER_MEMBER_MAX = 20

/**
 * Finds the claims that make HAProxy refuse its configuration, by bisecting the claims of each member.
 * @param refusalWith lets HAProxy check a configuration with only these claims. Returns HAProxy's error
 * message if it refuses
 * @returns the error message by `claimKey`. Empty if HAProxy also refuses the configuration without any
 * claim
 */
export async function findRefusedRoutes(
  claims: readonly RouteClaim[],
  refusalWith: (claims: readonly RouteClaim[]) => Promise<string | undefined>,
): Promise<Map<string, string>> {
  const refused = new Map<string, string>()
  if (claims.length === 0 || (await refusalWith([])) !== undefined) return refused
  const good: RouteClaim[] = []
  for (const ofMember of groupBy(claims, ({ member }) => member).values()) {
    const groups = [ofMember]
    for (
      let checks = 1, group = groups.shift();
      group !== undefined;
      checks++, group = groups.shift()
    ) {
      const refusal = await refusalWith([...good, ...group])
      const half = Math.floor(group.length / 2)
      if (refusal === undefined) good.push(...group)
      else if (half > 0 && checks < CHECKS_PER_MEMBER_MAX)
        groups.push(group.slice(0, half), group.slice(half))
      else
        for (const claim of group)
          refused.set(claimKey(claim), `HAProxy refused it: ${firstAlert(refusal)}`)
    }
  }
  return refused
}

/**
 * Returns the first alert in HAProxy's output, without its level, process ID and line number. The line
 * number is useless, because the checked file is not kept.
 */
function firstAlert(refusal: string): string {
  const lines = refusal.split('\n')
  const alert = lines.find(line => line.includes('[ALERT]')) ?? lines[0] ?? ''
  return alert.replace(/^.*\] ?: /, '').slice(0, 200)
}
