import { RefusedError } from '../../cluster/api/index.ts'
import { isContainerMainProcess } from '../../base/tools/index.ts'
import type { HostConditions } from '../../host/announce/index.ts'
import { Agent } from '../agent.ts'
import type { ConfigManager } from '../apply/config-manager.ts'
import type { HostServices } from '../services/services.ts'
import type { NodeContext } from './context.ts'

const HANDOVER_ENDS_CONTAINER =
  'nothing was done: this agent is the main process of a container, which would exit with it. Restart the container instead'

/** Creates the `Agent` object, through which signal handlers and commands shut the agent down. */
export function createAgent(
  node: NodeContext,
  parts: { services: HostServices; configuring: ConfigManager; conditions: HostConditions },
): Agent {
  const agent = new Agent({ ...node, ...parts, stopTimeoutMs: node.config.stop_timeout })
  const handover = () => {
    if (isContainerMainProcess()) throw new RefusedError(HANDOVER_ENDS_CONTAINER)
    void agent.handover() // not awaited, so that the client gets its response before the API shuts down
    return { handover: 'begun' } as const
  }
  node.components.add({ api: { 'POST /v1/handover': handover } })
  return agent
}
