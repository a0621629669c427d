/** The alerts about the ports of this host's services, and their messages. */
import { type AlertTypes, ifKnown, say } from '../../base/tools/index.ts'

export type FirewallAlert =
  /** The table cannot be loaded, so these ports are open, such as `6379` or `5353/udp`. */
  | { readonly code: 'ports-open'; readonly problem: string; readonly ports: readonly string[] }
  /** The ports of these services stay open, because other systems send them requests. */
  | { readonly code: 'ports-announced'; readonly services: readonly string[] }
  /** The table has refused a cloud's metadata service to a process or a build. */
  | { readonly code: 'metadata-refused'; readonly application: string }
  /** The table has refused these private addresses. `allow` is the present setting. */
  | {
      readonly code: 'ports-refused'
      readonly addresses: readonly string[]
      readonly allow: readonly string[]
    }

const PORTS_OPEN = {
  code: 'ports-open',
  topic: 'host',
  summary: ({ node }: { readonly node: string }) => say`${node} has open ports`,
} as const

export const FIREWALL_ALERTS: AlertTypes<FirewallAlert> = {
  'ports-open': {
    ...PORTS_OPEN,
    severity: 'warning',
    description: ({ problem, ports }) =>
      say`the ports of this host's services are open to everybody${ifKnown` (${ports})`}, because Muster cannot load the table of its firewall (${problem})`,
    next: 'It needs the package nftables, and root or NET_ADMIN. If another firewall closes the ports, set firewall.enabled: false',
  },
  'ports-announced': {
    ...PORTS_OPEN,
    severity: 'info',
    description: ({ services }) =>
      say`the ports of ${services} stay open to everybody, because this host announces them to other systems (register or api.traefik)`,
    next: 'Close them to strangers with another firewall',
  },
  'metadata-refused': {
    topic: 'host',
    severity: 'info', // many libraries only ask to learn where they run
    subject: ({ application }) => application,
    summary: ({ application, node }) =>
      say`${node} has refused the cloud's metadata service to ${application}`,
    description: ({ application, node }) =>
      say`in the last hour, ${application} or its build has tried to reach the cloud's metadata service, which has the secrets of ${node}. The firewall has refused that`,
    next: 'If it needs the service, such as for an IAM role, write cloud_metadata: true in its service',
  },
  'ports-refused': {
    topic: 'host',
    severity: 'info',
    summary: ({ node }) => say`The firewall of ${node} has refused neighbours`,
    description: ({ addresses }) =>
      say`${addresses} tried to connect to a service of this host, but only the hosts of the cluster may`,
    next: ({ addresses, allow }) =>
      say`If you trust them, write this line under firewall in muster.yaml, and run muster apply: allow: ${JSON.stringify([allow, addresses].flat())}`,
  },
}
