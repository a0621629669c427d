/** The alerts about the ports of this host's services, and their messages. */
import { type AlertTypes, ifKnown, say } from '../../base/tools/index.ts'

export type FirewallAlert =
  /**
   * The firewall rules can't be loaded, so `ports` are open to everyone. Ports are written like `6379`
   * or `5353/udp`.
   */
  | { readonly code: 'ports-open'; readonly problem: string; readonly ports: readonly string[] }
  /** The ports of these services stay open, because other systems send them requests. */
  | { readonly code: 'ports-announced'; readonly services: readonly string[] }
  /**
   * The firewall blocked an application from reaching the cloud metadata service.
   */
  | { readonly code: 'metadata-refused'; readonly application: string }
  /** The firewall refused an application's connections to these ports, such as `10.0.0.2:6379`. */
  | {
      readonly code: 'connection-refused'
      readonly application: string
      readonly addresses: readonly string[]
    }
  /**
   * The firewall blocked connections from these private addresses. `allow` is the current value of
   * `firewall.allow`.
   */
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
      say`the ports of this host's services are open to everyone${ifKnown` (${ports})`}, because Muster cannot load its firewall rules (${problem})`,
    next: 'The firewall needs the nftables package, and either root or NET_ADMIN. If another firewall already protects these ports, set firewall.enabled: false',
  },
  'ports-announced': {
    ...PORTS_OPEN,
    severity: 'info',
    description: ({ services }) =>
      say`the ports of ${services} stay open to everyone, because this host announces them to other systems (register or api.traefik)`,
    next: 'Use another firewall to restrict access to these ports',
  },
  'metadata-refused': {
    topic: 'host',
    severity: 'info', // Many libraries only query it to detect where they run.
    subject: ({ application }) => application,
    summary: ({ application, node }) =>
      say`${node} blocked ${application} from reaching the cloud metadata service`,
    description: ({ application, node }) =>
      say`in the last hour, ${application} or its build tried to reach the cloud metadata service, which holds secrets for ${node}. The firewall blocked the connection`,
    next: 'If the application needs the metadata service, for example for an IAM role, set cloud_metadata: true on the service that uses it',
  },
  'connection-refused': {
    topic: 'host',
    severity: 'info',
    subject: ({ application }) => application,
    summary: ({ application, node }) =>
      say`${node} refused connections that ${application} tried to open`,
    description: ({ application, addresses, node }) =>
      say`in the last hour, ${application} on ${node} tried to connect to ${addresses}. The firewall refused, because an application may not use the ports of other applications or of Muster`,
    next: ({ application }) =>
      say`To share a service, add this line to it in the muster.yaml of its own application, and deploy that application: shared_with: [${application}]`,
  },
  'ports-refused': {
    topic: 'host',
    severity: 'info',
    summary: ({ node }) => say`The firewall on ${node} blocked connections from the private network`,
    description: ({ addresses }) =>
      say`${addresses} tried to connect to a service on this host, but only hosts in the cluster are allowed to connect`,
    next: ({ addresses, allow }) =>
      say`If you trust these addresses, allow them in your application's muster.yaml (then deploy) or in the agent's configuration (then run muster apply). Add this line to the firewall section: allow: ${JSON.stringify([allow, addresses].flat())}`,
  },
}
