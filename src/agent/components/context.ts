import type { Deps, Scope } from '../../base/tools/index.ts'
import type { AgentConfig } from '../../config/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { OwnLog } from '../../host/logs/index.ts'
import type { Keyring } from '../../gossip/memberlist/index.ts'
import type { GossipBackend, Serf } from '../../gossip/serf/index.ts'
import type { Supervisor } from '../../host/supervisor/index.ts'
import type { Components } from '../component.ts'
import type { EventLogWriter } from '../event-log/event-log-writer.ts'
import type { AgentLog } from '../rpc/rpc.ts'
import type { StartupAbort } from '../services/services.ts'
import type { Peers } from '../../cluster/peers/index.ts'
import type { SharedState } from '../../cluster/state/index.ts'

/** The things that the agent gets from its process. */
export interface AgentDeps extends Deps {
  readonly log: AgentLog & OwnLog
  readonly pid: number
  /** Reads files, environment and flags again. @throws ConfigError */
  readonly readConfig: () => AgentConfig
  readonly startupAbort: StartupAbort
  /** Gets the output of the main service. */
  readonly printOutput: (line: string) => void
}

/** The things that the first components can use. */
export interface HostContext extends AgentDeps {
  /** The configuration at the start. */
  readonly config: AgentConfig
  /** Owns all that is started, and releases it in reverse order. */
  readonly scope: Scope
  /** Aborts the start. */
  readonly signal: AbortSignal
  readonly components: Components
}

/** The things that a component can use as soon as this host is a node of the ring. */
export interface NodeContext extends HostContext {
  /** The name of this node. */
  readonly node: string
  readonly eventLog: EventLog
  readonly eventLogWriter: EventLogWriter
  readonly supervisor: Supervisor
  readonly serf: GossipBackend
  /** The same object as `serf`. Undefined if a real Serf agent does the gossip. */
  readonly gossip: Serf | undefined
  readonly peers: Peers
  readonly state: SharedState
  /** The current ring keys. Undefined without encryption. */
  readonly keyring: Keyring | undefined
}
