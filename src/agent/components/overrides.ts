import type { Timer } from '../../base/tools/index.ts'
import {
  DesiredReplicasHistory,
  Overrides,
  Overview,
  type Scaling,
  createScaleHandlers,
  listScaledServicesAndPools,
} from '../../replicas/autoscaler/index.ts'
import { listHostsWithService } from '../../cluster/tags/index.ts'
import type { Scheduler } from '../../replicas/scheduler/index.ts'
import type { NewNode } from './gossip.ts'

const RECORD_DELAY_MS = 200

/** Creates the store for the replica counts that operators have set with `muster scale`. */
export function createOverrides(node: NewNode): Overrides {
  return new Overrides(listScaledServicesAndPools(node.config), node, node.scope)
}

interface ReplicaParts {
  readonly overrides: Overrides
  readonly scaling: Scaling | undefined
  readonly scheduler: Scheduler
}

/**
 * Adds the API that lets operators view the replica counts and set them manually. Also records every
 * change to a count in the event log.
 */
export function addScaleCommands(
  node: NewNode,
  { overrides, scaling, scheduler }: ReplicaParts,
): Overview {
  const { serf, eventLog, scope, components } = node
  const demands = scaling && (() => scaling.demands())
  const problems = () => scheduler.problems()
  const overview = new Overview({ ...node, serf: node.allowed, overrides, demands, problems })
  components.add({
    api: {
      ...createScaleHandlers({ ...node, overview, overrides }),
      'GET /internal/own-scale': (_request, { isRestricted }) =>
        isRestricted === true
          ? { ...overview.reportOwnScale(), problems: [] }
          : overview.reportOwnScale(),
    },
  })
  const history = new DesiredReplicasHistory(eventLog)
  const recordCounts = () =>
    history.recordChanges(
      listHostsWithService(serf).length > 0 || demands?.().length ? overview.listKnownReplicas() : [],
    )
  // Membership can change faster than the replicas can be counted, so wait 20 times as long as the last
  // count took. This limits counting to about 5% of the time.
  let tookMs = 0
  let timer: Timer | undefined
  const scheduleRecording = () => {
    timer ??= node.clock.after(RECORD_DELAY_MS + 20 * tookMs, () => {
      const startMs = node.clock.nowMs()
      timer = undefined
      recordCounts()
      tookMs = node.clock.nowMs() - startMs
    })
  }
  scope.defer(() => timer?.cancel())
  scope.defer(serf.onChange(scheduleRecording))
  for (const source of [overrides, scaling]) if (source) scope.defer(source.onChange(recordCounts))
  recordCounts()
  return overview
}
