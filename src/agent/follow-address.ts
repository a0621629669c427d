import { type Deps, type Scope, watchAddress } from '../base/tools/index.ts'
import type { AgentConfig } from '../config/index.ts'
import type { ClusterAlert } from '../cluster/node/sentences.ts'

interface FollowDeps extends Omit<Deps, 'random'> {
  readonly readConfig: () => AgentConfig
  /** Restarts the agent. Services and HAProxy keep running. */
  readonly restart: () => void
}

/**
 * Restarts the agent when the host's IP address changes. If the configuration sets the old address
 * explicitly, a restart wouldn't help, so an alert is raised instead.
 * @param ip The address at which other members reach this node.
 * @returns a function that returns the current alerts.
 */
export function restartOnAddressChange(
  ip: string,
  { clock, log, readConfig, restart }: FollowDeps,
  scope: Scope,
): () => ClusterAlert[] {
  let alerts: ClusterAlert[] = []
  const onHostIps = (ips: readonly string[]) => {
    alerts = []
    const present = ips.find(own => !isVirtualIp(own, readConfig))
    if (present === undefined) return
    const place = findSettingThatPinsIp(ip, readConfig)
    if (place !== undefined) return void alerts.push({ code: 'address-gone', place, ip, present })
    log.info({ from: ip, to: present }, "this host's address changed; restarting the agent")
    restart()
  }
  watchAddress(ip, onHostIps, clock, scope)
  return () => alerts
}

/**
 * Returns true if `ip` is one of the load balancers' virtual IPs. A virtual IP doesn't count as this
 * host's address, because it can move to another host.
 */
function isVirtualIp(ip: string, readConfig: () => AgentConfig): boolean {
  try {
    return readConfig().balancer?.address.includes(ip) === true
  } catch {
    return false // `findSettingThatPinsIp` reports the invalid configuration, which prevents a restart
  }
}

/**
 * Returns the name of the setting that pins the agent to `ip`, or undefined if a restarted agent could
 * use another address.
 */
function findSettingThatPinsIp(ip: string, readConfig: () => AgentConfig): string | undefined {
  try {
    const { advertise, bind } = readConfig().cluster
    if (advertise?.ip === ip) return 'cluster.advertise'
    return bind.ip === ip ? 'cluster.bind' : undefined
  } catch {
    return 'the configuration, which has an error (see muster plan),'
  }
}
