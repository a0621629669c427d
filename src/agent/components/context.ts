import type { Deps, Scope } from '../../base/tools/index.ts'
import type { AgentConfig, ReleaseSets } from '../../config/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { OwnLog } from '../../host/logs/index.ts'
import type { Keyring } from '../../gossip/memberlist/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { Supervisor } from '../../host/supervisor/index.ts'
import type { Components } from '../component.ts'
import type { EventLogWriter } from '../event-log/event-log-writer.ts'
import type { AgentLog } from '../rpc/rpc.ts'
import type { StartupAbort } from '../services/services.ts'
import type { Peers } from '../../cluster/peers/index.ts'
import type { MemberRecords } from '../../cluster/records/index.ts'
import type { SharedState } from '../../cluster/state/index.ts'
import type { AllowedMembers } from '../../replicas/scheduler/index.ts'

/** The dependencies that the process passes to the agent. */
export interface AgentDeps extends Deps {
  readonly log: AgentLog & OwnLog
  readonly pid: number
  /**
   * Reads the configuration again from the files, environment variables and command-line flags.
   * @throws ConfigError
   */
  readonly readConfig: (releaseSets: ReleaseSets) => AgentConfig
  /**
   * Returns a copy of `config` in which only the applications' releases are replaced.
   * @throws ConfigError
   */
  readonly withReleaseSets: (config: AgentConfig, releaseSets: ReleaseSets) => AgentConfig
  readonly startupAbort: StartupAbort
  /** Called with each line that the main service prints. */
  readonly printOutput: (line: string) => void
}

/** The context for the components that start before gossip. */
export interface HostContext extends AgentDeps {
  /** The configuration with which the agent started. */
  readonly config: AgentConfig
  /** Owns every resource that the agent starts, and releases them in reverse order. */
  readonly scope: Scope
  /** Aborts if the agent's startup is canceled. */
  readonly signal: AbortSignal
  readonly components: Components
}

/**
 * The context for the components that start after gossip, once this host is a member of the cluster.
 */
export interface NodeContext extends HostContext {
  /** The name of this node. */
  readonly node: string
  readonly eventLog: EventLog
  readonly eventLogWriter: EventLogWriter
  readonly supervisor: Supervisor
  readonly serf: Serf
  readonly peers: Peers
  readonly records: MemberRecords
  readonly state: SharedState
  /**
   * A filtered view of the cluster's members. If a pool's `allow_servers` excludes a member, the view
   * hides that member's services in the pool. Components that count replicas use this instead of
   * `serf`.
   */
  readonly allowed: AllowedMembers
  /** The current cluster keys, or undefined if gossip isn't encrypted. */
  readonly keyring: Keyring | undefined
}
