import { join } from 'node:path'
import { AccessLogReader } from '../../balancer/metrics/index.ts'
import { probeSite, SiteWatch, WATCHED_SITES } from '../../balancer/probes/index.ts'
import { listAllInterfaceIps, messageOf, poll, StateFile } from '../../base/tools/index.ts'
import { listAliveBalancers } from '../../cluster/tags/index.ts'
import { readPublicIps } from '../../replicas/applications/index.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import { readDiskSpace } from '../drivers/usage.ts'
import type { NodeContext } from './context.ts'

/**
 * The maximum number of load balancers that are queried. A limit is needed because a malicious member
 * can claim to be a load balancer.
 */
const BALANCERS_MAX = 16
const REQUEST_TIMEOUT_MS = 3_000
/** With less free space than this, the access log may be missing lines. */
const FREE_BYTES_MIN = 2 ** 20

/**
 * Starts probing the applications' sites. Also adds the API through which another load balancer can ask
 * whether its probes arrived at this one.
 */
export async function watchSites(
  node: NodeContext,
  { balancer }: BalancerWiring,
  sites: ConstructorParameters<typeof SiteWatch>[0]['sites'],
): Promise<void> {
  const { clock, log, config, serf, peers, supervisor, scope, components } = node
  const accessLog = new AccessLogReader(supervisor, balancer)
  const stopped = new AbortController()
  const watch = new SiteWatch({
    clock,
    sites,
    file: new StateFile(join(config.state_dir, 'reached-sites.json'), WATCHED_SITES),
    probe: ({ url, mayWake, application }, all) =>
      probeSite(url, {
        mayWake,
        sites: all.filter(site => site.application === application),
        signal: stopped.signal,
      }),
    async ask(marks, agoMs) {
      const names = [...new Set([node.node, ...listAliveBalancers(serf)])].slice(0, BALANCERS_MAX)
      const request = { body: { marks, agoMs } }
      const options = { timeoutMs: REQUEST_TIMEOUT_MS, signal: stopped.signal }
      const { responses } = await peers.askEach(names, 'POST /internal/probe-log', request, options)
      return names.map(name => responses.get(name))
    },
  })
  await watch.load()
  components.add({
    api: {
      'POST /internal/probe-log': async ({ body: { marks, agoMs } }) => {
        // Search slightly further back than `agoMs`, because this request itself took time to arrive.
        const sinceMs = clock.wallMs() - agoMs - REQUEST_TIMEOUT_MS
        const { seen, isComplete } = accessLog.findMarkedRequests(marks, sinceMs)
        const ips = [
          ...listAllInterfaceIps().slice(0, 250),
          ...(readPublicIps(config.state_dir)?.ips ?? []),
        ]
        const { freeBytes = 0 } = (await readDiskSpace(config.state_dir)) ?? {}
        return { seen, isComplete: isComplete && freeBytes >= FREE_BYTES_MIN, ips }
      },
    },
    alerts: () => watch.alerts(),
    stop: () => stopped.abort(),
  })
  const pass = () =>
    watch
      .probeNextDueSite()
      .catch(failure => log.warn({ reason: messageOf(failure) }, 'cannot probe a site'))
  scope.run(signal => poll(pass, { pauseMs: 1_000, clock, signal }))
}
