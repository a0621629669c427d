import { join } from 'node:path'
import { componentLog, StateFile } from '../../base/tools/index.ts'
import type { NodeTags } from '../../host/announce/index.ts'
import { SavedState, SharedState } from '../../cluster/state/index.ts'
import type { NodeContext } from './context.ts'

/**
 * Loads this node's copy of the shared state, and keeps it in sync with the copies on the other hosts.
 */
export async function startSharedState(
  node: Omit<NodeContext, 'state' | 'allowed'> & { readonly tags: NodeTags },
): Promise<SharedState> {
  const { config, scope, components } = node
  const file = new StateFile(join(config.state_dir, 'shared-state.json'), SavedState)
  const state = await SharedState.start({ ...node, log: componentLog(node.log, 'agent'), file }, scope)
  components.add({
    api: { 'POST /internal/state': request => state.respondToSync(request) },
    alerts: () => state.alerts(),
  })
  return state
}
