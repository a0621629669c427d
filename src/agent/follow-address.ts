import { type Deps, type Scope, watchAddress } from '../base/tools/index.ts'
import type { AgentConfig } from '../config/index.ts'
import type { ClusterAlert } from '../cluster/node/sentences.ts'

interface FollowDeps extends Omit<Deps, 'random'> {
  readonly readConfig: () => AgentConfig
  /** Restarts the agent. Services and HAProxy keep running. */
  readonly restart: () => void
}

/**
 * Restarts the agent when the host's IP address changes. If the configuration names the old address, a
 * restart would not help, so an alert is raised instead.
 * @param ip the address at which other members reach this node
 * @returns a function that returns the current alerts
 */
export function followAddress(
  ip: string,
  { clock, log, readConfig, restart }: FollowDeps,
  scope: Scope,
): () => ClusterAlert[] {
  let alerts: ClusterAlert[] = []
  const onLook = (ips: readonly string[]) => {
    alerts = []
    const present = ips.find(own => !isShared(own, readConfig))
    if (present === undefined) return
    const place = settingWith(ip, readConfig)
    if (place !== undefined) return void alerts.push({ code: 'address-gone', place, ip, present })
    log.info({ from: ip, to: present }, "this host's address changed; restarting the agent")
    restart()
  }
  watchAddress(ip, onLook, clock, scope)
  return () => alerts
}

/**
 * True if `ip` is a shared address of the balancers. It is not this host's own address, because it can
 * move to another host.
 */
function isShared(ip: string, readConfig: () => AgentConfig): boolean {
  try {
    return readConfig().balancer?.address.includes(ip) === true
  } catch {
    return false // `settingWith` names the error, and no agent starts
  }
}

/**
 * Returns the name of the setting that pins the agent to `ip`. Undefined if a restarted agent could use
 * another address.
 */
function settingWith(ip: string, readConfig: () => AgentConfig): string | undefined {
  try {
    const { advertise, bind } = readConfig().cluster
    if (advertise?.ip === ip) return 'cluster.advertise'
    return bind.ip === ip ? 'cluster.bind' : undefined
  } catch {
    return 'the configuration, which has an error (see muster plan),'
  }
}
