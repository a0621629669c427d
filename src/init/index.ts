/**
 * Writes a host's initial configuration, and starts its agent. Used by both `muster init` and
 * `muster deploy`.
 */
export { buildJoinCommand, observeCluster } from './drivers/cluster.ts'
export { assertIsNewHost, CONFIG_FILE, configureHost, InitRefusedError } from './drivers/configure.ts'
export { observeHost, listLocalIps, readLogicalWorkingDirectory } from './drivers/host.ts'
export { stopIdleHaproxy } from './drivers/idle-haproxy.ts'
export { waitForAgentStart } from './drivers/start.ts'
export { DEFAULTS, GOSSIP_PORT, type InitOptions } from './options.ts'
export { listBalancerProblems } from './plan.ts'
