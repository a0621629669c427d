import { componentLog, isContainerMainProcess } from '../../base/tools/index.ts'
import { type AgentConfig, type CompleteBalancerSettings, facilityNumber } from '../../config/index.ts'
import {
  type HostLogs,
  type KeptLines,
  loadShipper,
  type Shipper,
  type ShippingSettings,
  type SinkStatus,
} from '../../host/logs/index.ts'
import type { Agent } from '../agent.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import { createLogFormatters } from '../services/logs.ts'
import type { HostContext, NodeContext } from './context.ts'

interface Settings {
  readonly log: AgentConfig['log']
  readonly accessLog: CompleteBalancerSettings['access_log'] | undefined
}

/**
 * The maximum time that a stopping agent spends shipping the remaining log lines. A host keeps unsent
 * lines for its next agent. A container gets more time, because its unsent lines are lost if it is
 * removed.
 */
const FLUSH_MS_MAX = { host: 5_000, container: 30_000 }
/** Docker's default time between SIGTERM and SIGKILL when it stops a container. */
const DOCKER_STOP_MS = 10_000

/**
 * Sets up log shipping for `log.ship` and `balancer.access_log`. This runs before the services start,
 * so that no line is deleted until every sink has received it. Because components stop in reverse
 * order, shipping also outlives the services and the event log.
 */
export async function prepareLogShipping(host: HostContext): Promise<LogShipping> {
  const shipping = new LogShipping(host)
  host.scope.defer(() => shipping.flushAndStop())
  await shipping.configure({})
  return shipping
}

/**
 * Ships this host's logs to the log sinks. The shipping code isn't loaded until a sink is configured.
 */
export class LogShipping {
  readonly #host: HostContext
  #settings: Settings
  #shipper: Shipper | undefined
  #logs: HostLogs | undefined
  #stopBeganMs: number | undefined
  /**
   * Aborts when the agent's stop is forced. Only set when the agent stops completely, not during a
   * handover.
   */
  #forcedStop: AbortSignal | undefined

  constructor(host: HostContext) {
    this.#host = host
    this.#settings = { log: host.config.log, accessLog: host.config.balancer?.access_log }
  }

  readonly keptLines: KeptLines = (path, generation) => this.#shipper?.keptLines(path, generation)

  /** Returns the status of each sink of `log.ship`. */
  status(): SinkStatus[] {
    return this.#shipper?.status().filter(({ sink }) => sink in this.#settings.log.ship) ?? []
  }

  /** Changes some of the settings. */
  async configure(changes: Partial<Settings>): Promise<void> {
    this.#settings = { ...this.#settings, ...changes }
    const settings = { ...this.#settings.log, accessLog: accessLogTarget(this.#settings) }
    const hasSink = [...Object.values(settings.ship), settings.accessLog].some(
      sink => sink !== undefined,
    )
    if (this.#shipper === undefined && hasSink) {
      const { config, clock, random, log } = this.#host
      const Shipper = await loadShipper()
      const ownLog = Object.assign(componentLog(log, 'shipping'), { onOwnLine: log.onOwnLine })
      this.#shipper = new Shipper(config.state_dir, { clock, random, log: ownLog })
      if (this.#logs !== undefined) await this.#shipper.start(this.#logs)
    }
    await this.#shipper?.configure(settings)
  }

  /**
   * Starts shipping logs. Call this after adding every component that can delay a stop. Components are
   * notified of a stop in reverse order, so shipping is then notified first and can record when the
   * stop began.
   */
  async start(node: NodeContext, agent: Agent, balancing: BalancerWiring | undefined): Promise<void> {
    const { components, clock, eventLog } = node
    components.add({
      prepareToLeave: () => void (this.#stopBeganMs = clock.nowMs()),
      stop: how => void (this.#forcedStop = how === 'stop' ? agent.forcedStop : undefined),
    })
    // Use the load balancer's actual settings, because it may have started from saved settings that
    // differ from the files.
    await this.configure({ accessLog: balancing?.settings().access_log })
    this.#logs = {
      node: node.node,
      eventLog,
      ...createLogFormatters(balancing?.balancer),
    }
    await this.#shipper?.start(this.#logs)
  }

  async flushAndStop(): Promise<void> {
    const hurry = this.#forcedStop
    if (hurry === undefined) return await this.#shipper?.stop()
    const { clock, config } = this.#host
    const elapsedMs = clock.nowMs() - (this.#stopBeganMs ?? clock.nowMs())
    const msMax = computeFlushTimeoutMs(elapsedMs, config.stop_timeout, isContainerMainProcess())
    await this.#shipper?.stop({ msMax, hurry })
  }
}

function accessLogTarget({ log, accessLog }: Settings): ShippingSettings['accessLog'] {
  if (typeof accessLog !== 'string') return undefined
  return accessLog === 'syslog'
    ? { facility: facilityNumber(log.syslog_facility) }
    : { path: accessLog }
}

/**
 * Returns how long a stopping agent may spend shipping the remaining log lines. The last 5% of the
 * stop's overall time limit is reserved for the process to exit.
 * @param elapsedMs The time since the stop began.
 * @param stopMsMax The `stop_timeout` setting, if it is set.
 */
export function computeFlushTimeoutMs(
  elapsedMs: number,
  stopMsMax: number | undefined,
  isContainer: boolean,
): number {
  // Docker kills a container after 10 seconds by default. If the stop has already lasted longer than
  // that, the container must have a longer stop timeout, so ignore Docker's default.
  const dockerMs = elapsedMs < DOCKER_STOP_MS ? DOCKER_STOP_MS : undefined
  const limitMs = stopMsMax ?? (isContainer ? dockerMs : undefined)
  if (limitMs === undefined) return FLUSH_MS_MAX.host
  const remainingMs = Math.max(limitMs * 0.95 - elapsedMs, limitMs * 0.02)
  return Math.min(remainingMs, FLUSH_MS_MAX[isContainer ? 'container' : 'host'])
}
