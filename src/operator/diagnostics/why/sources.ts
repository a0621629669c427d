import type { CertificateMessage } from '../../../balancer/acme/sentences.ts'
import type {
  AddressReport,
  Alert,
  DrainReport,
  ReportProvider,
  ScheduleReport,
  SinkReport,
} from '../../../cluster/api/index.ts'
import type { HostFacts } from '../responses.ts'
import type { Clock, Log } from '../../../base/tools/index.ts'
import type { BalancerProblem } from '../../../balancer/haproxy/sentences.ts'
import type { EventLog } from '../../../base/event-log/index.ts'
import type { LabeledServerStatus } from '../../../balancer/routes/index.ts'
import type { Overview } from '../../../replicas/autoscaler/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import type { ServiceStatus } from '../../../host/supervisor/index.ts'
import type { BalancerDrains } from '../../../balancer/drain/index.ts'
import type {
  Balancer,
  BalancerSettings,
  BalancerStatus,
  ServerStatistics,
} from '../../../balancer/haproxy/index.ts'
import type { Metrics } from '../../../balancer/metrics/index.ts'
import type { AddressStatus } from '../../../balancer/vip/index.ts'
import type { RaisedAlert } from '../alerts/facts.ts'
import type { OtherAgents } from './other-agents.ts'

/** The facts that this node's load balancer provides. */
export interface BalancerSource {
  readonly balancer: Pick<Balancer, 'onReceipt'>
  readonly metrics: Metrics
  readonly drains: BalancerDrains
  providers(): readonly ReportProvider[]
  status(): BalancerStatus
  settings(): BalancerSettings
  /** Maps each pool that was created from container labels to its display name. */
  poolTitles(): ReadonlyMap<string, string>
  /**
   * The frontends' default pools that have never been used, for example because all sites come from
   * container labels. Requests to these pools get a 404.
   */
  unusedPools(): readonly string[]
  /** @throws RuntimeSocketError */
  serverStatistics(): Promise<readonly ServerStatistics[]>
}

/** The parts of this agent that provide facts. */
export interface Sources {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Serf
  readonly others: OtherAgents
  readonly overview: Pick<Overview, 'listKnownReplicas' | 'fetchReplicas'>
  readonly hasJoinList: boolean
  readonly eventLog: Pick<EventLog, 'read' | 'problem'>
  readonly services: () => readonly ServiceStatus[]
  /**
   * The containers that have labels. A load balancer lists the containers of all hosts, and any other
   * host lists only its own.
   */
  readonly containers: () => readonly LabeledServerStatus[]
  /** The applications on this host that haven't completed their first deploy. */
  readonly undeployed: () => readonly string[]
  readonly schedules: () => readonly ScheduleReport[]
  /** The alerts that the parts of this agent raise. */
  readonly raised: () => RaisedAlert[]
  /** The faults that the other load balancers report. Empty if this node isn't a load balancer. */
  readonly reported: () => readonly Alert[]
  /**
   * Returns the wall clock time at which the condition of a firing alert began. Only load balancers
   * track this time.
   */
  readonly sinceOf: (id: string) => number | undefined
  readonly certificates: () => readonly CertificateMessage[]
  readonly drains: () => Promise<readonly DrainReport[]>
  /** Returns the reports of the log sinks. Empty if `log.ship` is not set. */
  readonly sinks: () => readonly SinkReport[]
  readonly ownSinks: () => HostFacts['sinks']
  /** The status of the virtual IPs. Empty if this node isn't a load balancer. */
  readonly addresses: () => readonly AddressStatus[]
  /**
   * Asks the load balancers for the status of the virtual IPs. Returns an empty list if no load
   * balancer responds.
   */
  readonly askForAddresses: () => Promise<readonly AddressReport[]>
  /** Undefined if this node isn't a load balancer. */
  readonly balancer: BalancerSource | undefined
  /** Returns the error in the configuration files that prevents applying them, if any. */
  readonly fileProblem: () => Promise<BalancerProblem | undefined>
  /**
   * Runs the checks that have to contact other members: the check of the load balancers' settings, and
   * a Serf query. Never throws.
   */
  readonly slowChecks: () => Promise<RaisedAlert[]>
  /**
   * Reads the configuration files, and warns if their keys differ from the keys that this agent uses.
   */
  readonly keyAlerts: () => RaisedAlert[]
}
