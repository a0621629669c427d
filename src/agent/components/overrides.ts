import type { Timer } from '../../base/tools/index.ts'
import {
  NumberHistory,
  Overrides,
  Overview,
  type Scaling,
  scaleCommands,
  scaledNamesIn,
} from '../../replicas/autoscaler/index.ts'
import { hostsOf } from '../../cluster/tags/index.ts'
import type { Scheduler } from '../../replicas/scheduler/index.ts'
import type { NewNode } from './gossip.ts'

const NOTE_AFTER_MS = 200

/** Creates the store for the replica counts that operators have set with `muster scale`. */
export function keepOverrides(node: NewNode): Overrides {
  return new Overrides(scaledNamesIn(node.config), node, node.scope)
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
export function showReplicas(node: NewNode, { overrides, scaling, scheduler }: ReplicaParts): Overview {
  const { serf, eventLog, scope, components } = node
  const demands = scaling && (() => scaling.demands())
  const problems = () => scheduler.problems()
  const overview = new Overview({ ...node, serf: node.allowed, overrides, demands, problems })
  components.add({
    api: {
      ...scaleCommands({ ...node, overview, overrides }),
      'GET /internal/own-scale': (_request, { isRestricted }) =>
        isRestricted === true ? { ...overview.own(), problems: [] } : overview.own(),
    },
  })
  const history = new NumberHistory(eventLog)
  const note = () =>
    history.note(hostsOf(serf).length > 0 || demands?.().length ? overview.known() : [])
  // Membership can change faster than the replicas can be counted, so wait 20 times as long as the last
  // count took. This limits counting to about 5% of the time.
  let tookMs = 0
  let timer: Timer | undefined
  const noteSoon = () => {
    timer ??= node.clock.after(NOTE_AFTER_MS + 20 * tookMs, () => {
      const startMs = node.clock.nowMs()
      timer = undefined
      note()
      tookMs = node.clock.nowMs() - startMs
    })
  }
  scope.defer(() => timer?.cancel())
  scope.defer(serf.onChange(noteSoon))
  for (const source of [overrides, scaling]) if (source) scope.defer(source.onChange(note))
  note()
  return overview
}
