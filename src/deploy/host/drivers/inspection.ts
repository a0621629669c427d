/**
 * Collects this host's part of the output of `muster status` and `muster doctor`, without changing
 * anything.
 */
import { messageOf } from '../../../base/tools/index.ts'
import { apiRequest } from '../../../cluster/api/index.ts'
import { readPublicIps, readReleaseIfAny } from '../../../replicas/applications/index.ts'
import { fetchDoctorChecks } from '../../../operator/diagnostics/checks.ts'
import type { Inspection } from '../../protocol/operations.ts'
import { observeNetwork } from './network.ts'

/**
 * Asks the local agent for the application's status, the cluster's members and, if `withChecks` is set,
 * the results of the doctor's checks.
 * @throws Error if the agent doesn't respond.
 */
export async function inspectHost(
  socket: string,
  application: string,
  withChecks: boolean,
): Promise<Inspection> {
  const host = await apiRequest(socket, 'GET /internal/application', { application })
  const { node, isBalancer, httpPort, httpsPort, stateDir } = host
  const [status, volumes, checks, { members }, shared, { ips, tunnel }] = await Promise.all([
    apiRequest(socket, 'GET /v1/application', { name: application }).catch(messageOf),
    isBalancer && !withChecks
      ? apiRequest(socket, 'GET /internal/volumes', { application, isQuick: true }).catch(
          () => undefined,
        )
      : undefined,
    withChecks ? fetchDoctorChecks(socket) : undefined,
    apiRequest(socket, 'GET /v1/members'),
    isBalancer ? apiRequest(socket, 'GET /v1/status') : undefined,
    observeNetwork(),
  ])
  const [active] = host.application.complete
  const {
    origin,
    hosts = {},
    balancers = [],
  } = (active && readReleaseIfAny(stateDir, application, active.release)) ?? {}
  const named = Object.keys(hosts).filter(label => balancers.includes(hosts[label] ?? ''))
  return {
    node,
    isBalancer,
    hasHook: host.hasFailoverHook === true,
    httpPort,
    httpsPort,
    ips,
    publicIps: readPublicIps(stateDir)?.ips,
    sharedIp: shared?.addresses?.find(({ ip }) => ip !== 'DNS')?.ip,
    tunnelPort: tunnel?.self.port,
    failed: members.flatMap(member => (member.status === 'failed' ? member.name : [])),
    deploy: active && origin && { number: active.number, balancers: named },
    ...(typeof status === 'string' ? { problem: status } : { status }),
    volumes,
    checks,
  }
}
