/** The alerts about a site that a probe can't reach. */
import { type AlertTypes, ifKnown, say, shell } from '../../base/tools/index.ts'
import type { Probe } from './judge.ts'

export type SiteAlert = Probe & {
  readonly application?: string
  readonly pool?: string
} & (
    | {
        readonly code: 'site-down'
        /**
         * True if some users still get a page, either from another IP address of the domain or from the
         * old server of a site that is being migrated.
         */
        readonly isPartial: boolean
        /**
         * Another load balancer that is responding, and to which the failover hook can send the users.
         */
        readonly other?: string | undefined
      }
    | { readonly code: 'site-unverified' }
  )

const PROBE_ALERT_BASE = {
  topic: 'host',
  subject: ({ url }: SiteAlert) => url,
  description: ({ url, ip, result, node }: SiteAlert & { node: string }) =>
    say`${node} requested ${url}${ifKnown` at ${ip}`}: ${result}`,
} as const

export const SITE_ALERTS: AlertTypes<SiteAlert> = {
  'site-down': {
    ...PROBE_ALERT_BASE,
    severity: ({ isPartial }) => (isPartial ? 'warning' : 'critical'),
    summary: ({ url, ip, outcome, isPartial }) =>
      say`${url} ${outcome === 'elsewhere' ? 'does not reach this cluster' : 'does not work'}${isPartial ? ifKnown` at ${ip}` : ''}`,
    next: ({ outcome, isOurs, isTlsFailure, status, other }) => {
      if (other !== undefined)
        return [say`${other} is answering. To send users there`, shell`muster move-address ${other}`]
      if (isOurs) return "Check the other alerts and the application's log"
      if (isTlsFailure)
        return 'No request was sent, because the TLS handshake failed. Check the certificate at that address, which belongs to your CDN if you use one'
      if (outcome === 'bad' && status === undefined)
        return "A server accepted the connection, so check the application's log first, and then the DNS records"
      return outcome === 'elsewhere' || outcome === 'bad'
        ? "Point its DNS records, or the origin of its CDN, to a load balancer. If they are right, check that the hosts' firewalls let the CDN connect"
        : 'Its DNS records must point to a load balancer that is running and whose ports are open'
    },
  },
  'site-unverified': {
    ...PROBE_ALERT_BASE,
    severity: 'info',
    summary: ({ url, node }) => say`${node} cannot tell whether ${url} works`,
    next: 'Try it in a browser. If that fails too, check DNS, the hosts and their firewalls',
  },
}
