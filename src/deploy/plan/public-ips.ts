/**
 * Keeps the public IP addresses that are saved on each host up to date. All applications on a host
 * share these addresses, so a deploy of any application can change the address that `failover.hook`
 * receives.
 */
import { isDeepStrictEqual } from 'node:util'
import type { PublicIps } from '../../replicas/applications/schema.ts'
import { isPublic } from './facts.ts'
import type { Site } from './site.ts'
import type { RuleResults } from './steps.ts'

/**
 * Chooses between the public addresses that this deploy found and those saved on the host. An
 * application that doesn't set `public_ip` never overrides another application that does.
 */
export function choosePublicIps(
  found: PublicIps,
  saved: PublicIps | undefined,
  application: string,
): PublicIps {
  if (saved === undefined || found.writtenIn !== undefined || saved.writtenIn === application)
    return found
  // For a host behind NAT, the public IPv4 address can't be discovered when the user connects through a
  // VPN, so keep the saved address in that case.
  const hasPublicIpv4 = ({ ips }: PublicIps) => ips.some(ip => isPublic(ip) && !ip.includes(':'))
  return saved.writtenIn !== undefined || (hasPublicIpv4(saved) && !hasPublicIpv4(found))
    ? saved
    : found
}

export function* planPublicIps({
  members,
  application,
}: Pick<Site, 'application' | 'members'>): RuleResults {
  const hasHook =
    application.sections.balancer?.failover?.hook || members.some(({ agent }) => agent.hasFailoverHook)
  for (const { label: host, agent, publicIp, publicIps } of members) {
    const saved = agent.publicIps
    const found = {
      ips: [...publicIps],
      ...(publicIp !== undefined && { writtenIn: application.name }),
    }
    const input = choosePublicIps(found, saved, application.name)
    const isSame = isDeepStrictEqual(input.ips, saved?.ips) && !input.writtenIn === !saved?.writtenIn
    const isNeeded = saved !== undefined || publicIp !== undefined || (hasHook && agent.isBalancer)
    if (isNeeded && !isSame && input.ips.length > 0)
      yield { kind: 'public-ips', host, ips: input.ips, input }
  }
}
