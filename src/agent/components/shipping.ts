import { componentLog, isMainOfContainer } from '../../base/tools/index.ts'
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
import type { Balancing } from '../balancer/balancing.ts'
import { hostLogsOf } from '../services/logs.ts'
import type { HostContext, NodeContext } from './context.ts'

interface Settings {
  readonly log: AgentConfig['log']
  readonly accessLog: CompleteBalancerSettings['access_log'] | undefined
}

/**
 * The maximum time to ship the remaining log lines when the agent stops. A host keeps unsent lines for
 * its next agent. A container gets more time, because it may be removed together with these lines.
 */
const LAST_LINES_MS_MAX = { host: 5_000, container: 30_000 }
/** Docker's default time between SIGTERM and SIGKILL when it stops a container. */
const DOCKER_STOP_MS = 10_000

/**
 * Prepares log shipping: `log.ship` and the copy of `balancer.access_log`. Shipping is prepared before
 * the services start, so that no line is deleted before every sink has received it. Parts end in
 * reverse order, so shipping ends after the services and after the event log.
 */
export async function prepareShipping(host: HostContext): Promise<Shipping> {
  const shipping = new Shipping(host)
  host.scope.defer(() => shipping.end())
  await shipping.configure({})
  return shipping
}

/** Ships the logs of this host. Until there is a sink, it loads nothing and does no work. */
export class Shipping {
  readonly #host: HostContext
  #settings: Settings
  #shipper: Shipper | undefined
  #logs: HostLogs | undefined
  #stopBeganMs: number | undefined
  /**
   * A signal that aborts when the agent's `stop` is called a second time. Set only if the whole host
   * stops, and not for a handover.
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
   * Starts to send logs. Call this after adding all components that can delay a stop. Components learn
   * of a stop in reverse order. So shipping learns of it first, and knows when the stop really began.
   */
  async start(node: NodeContext, agent: Agent, balancing: Balancing | undefined): Promise<void> {
    const { components, clock, eventLog } = node
    components.add({
      prepareToLeave: () => void (this.#stopBeganMs = clock.nowMs()),
      stop: how => void (this.#forcedStop = how === 'stop' ? agent.forcedStop : undefined),
    })
    // The balancer can have started with saved settings, and not with those in the files.
    await this.configure({ accessLog: balancing?.settings().access_log })
    this.#logs = {
      node: node.node,
      eventLog,
      ...hostLogsOf(balancing?.balancer),
    }
    await this.#shipper?.start(this.#logs)
  }

  async end(): Promise<void> {
    const hurry = this.#forcedStop
    if (hurry === undefined) return await this.#shipper?.stop()
    const { clock, config } = this.#host
    const elapsedMs = clock.nowMs() - (this.#stopBeganMs ?? clock.nowMs())
    const msMax = lastLinesMs(elapsedMs, config.stop_timeout, isMainOfContainer())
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
 * Returns how long the stopping agent may spend on shipping the remaining log lines. The last 5 % of
 * the time limit for the whole stop is reserved for the process to exit.
 */
export function lastLinesMs(
  elapsedMs: number,
  stopMsMax: number | undefined,
  isContainer: boolean,
): number {
  // A container that still runs after Docker's default has been given more time.
  const dockerMs = elapsedMs < DOCKER_STOP_MS ? DOCKER_STOP_MS : undefined
  const limitMs = stopMsMax ?? (isContainer ? dockerMs : undefined)
  if (limitMs === undefined) return LAST_LINES_MS_MAX.host
  const restMs = Math.max(limitMs * 0.95 - elapsedMs, limitMs * 0.02)
  return Math.min(restMs, LAST_LINES_MS_MAX[isContainer ? 'container' : 'host'])
}
