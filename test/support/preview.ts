import { loadTemplate } from '../../src/balancer/haproxy/load-template.ts'
import { newServer, type WantedServer } from '../../src/balancer/pool/index.ts'
import {
  assertRunDirUsableForSockets,
  type BalancerConfig,
} from '../../src/balancer/haproxy/config/config.ts'
import { ServerLayout } from '../../src/balancer/haproxy/plan/layout.ts'

/** HAProxy needs these files to check a configuration that `preview` returns. */
export { makeRunFiles } from '../../src/balancer/haproxy/drivers/config-files.ts'

/** Enough file descriptors for any configuration. */
const DESCRIPTORS = 1_048_576

/**
 * Returns the HAProxy configuration that a load balancer with these settings would write for these
 * servers. Doesn't start anything, and doesn't check the result with HAProxy.
 * @throws BalancerConfigError, TemplateError
 */
export async function preview(
  config: BalancerConfig,
  wanted: readonly WantedServer[],
): Promise<string> {
  assertRunDirUsableForSockets(config)
  const decision = { targetState: 'ready', reason: { code: 'new' } } as const
  const servers = wanted.map(server => ({ ...newServer(server, 0), decision }))
  const layout = new ServerLayout(config, await loadTemplate(config), DESCRIPTORS)
  layout.assignSlots(servers)
  return layout.renderFile(servers).text
}
