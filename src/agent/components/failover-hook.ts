import { componentLog } from '../../base/tools/index.ts'
import type { SharedAddresses } from '../../balancer/vip/index.ts'
import type { Balancing } from '../balancer/balancing.ts'
import type { NodeContext } from './context.ts'

/** Calls `balancer.failover.hook` when a shared address has a new active balancer. */
export async function callFailoverHook(
  { clock, log, node, scope, components }: NodeContext,
  parts: { balancing: Balancing | undefined; addresses: SharedAddresses | undefined },
): Promise<void> {
  const { balancing, addresses } = parts
  if (balancing === undefined || addresses === undefined) return
  const { FailoverHook } = await import('../../balancer/vip/index.ts')
  const command = () => balancing.settings().failover.hook
  const hook = new FailoverHook({ clock, log: componentLog(log, 'vip'), node, addresses, command })
  scope.defer(() => hook.stop())
  components.add({
    alerts: () => hook.failures(),
    stop: how => (how === 'stop' ? hook.release() : hook.stop()),
  })
}
