/** A host has one public address for all applications. So `failover.hook` gets a new one from any deploy. */
import { isDeepStrictEqual } from 'node:util'
import type { PublicIps } from '../../replicas/applications/schema.ts'
import { isPublic } from './facts.ts'
import type { Site } from './site.ts'
import type { Findings } from './steps.ts'

/** Returns the addresses that count. A file that says nothing does not overrule one that has `public_ip`. */
export function chosenIps(
  found: PublicIps,
  saved: PublicIps | undefined,
  application: string,
): PublicIps {
  if (saved === undefined || found.writtenIn !== undefined || saved.writtenIn === application)
    return found
  // Behind NAT, only a computer that does not come through a VPN sees the public address.
  const hasPublicIpv4 = ({ ips }: PublicIps) => ips.some(ip => isPublic(ip) && !ip.includes(':'))
  return saved.writtenIn !== undefined || (hasPublicIpv4(saved) && !hasPublicIpv4(found))
    ? saved
    : found
}

export function* planPublicIps({
  members,
  application,
}: Pick<Site, 'application' | 'members'>): Findings {
  const hasHook =
    application.sections.balancer?.failover?.hook || members.some(({ agent }) => agent.hasFailoverHook)
  for (const { label: host, agent, publicIp, publicIps } of members) {
    const saved = agent.publicIps
    const found = {
      ips: [...publicIps],
      ...(publicIp !== undefined && { writtenIn: application.name }),
    }
    const input = chosenIps(found, saved, application.name)
    const isSame = isDeepStrictEqual(input.ips, saved?.ips) && !input.writtenIn === !saved?.writtenIn
    const isNeeded = saved !== undefined || publicIp !== undefined || (hasHook && agent.isBalancer)
    if (isNeeded && !isSame && input.ips.length > 0)
      yield { kind: 'public-ips', host, ips: input.ips, input }
  }
}
