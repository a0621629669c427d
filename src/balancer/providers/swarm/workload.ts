/** Reads and sets the replica count of a Swarm service. */
import { StatusError } from '../../../base/outbound/index.ts'
import type { Workload, WorkloadState } from '../workload.ts'
import type { SwarmService } from './responses.ts'
import type { SwarmManagerClient } from './manager.ts'

/**
 * The maximum number of attempts to scale a service. Retries are needed because Swarm refuses an update
 * if the service has changed since it was read.
 */
const TRIES_MAX = 3
/**
 * Maps the update states that block scaling to their descriptions. Muster doesn't scale in these states
 * because changing the replica count resets Swarm's update state. An update that Swarm paused after a
 * failure would then continue to roll out the broken version.
 */
const DEPLOYMENTS = new Map([
  ['updating', 'a rolling update'],
  ['paused', 'a paused update'],
  ['rollback_started', 'a rollback'],
  ['rollback_paused', 'a paused rollback'],
])
/** The service labels that enable a third-party autoscaler. Swarm has no autoscaler of its own. */
const AUTOSCALER_LABELS = ['swarm.autoscaler', 'orbiter']
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g

export function createSwarmWorkload(manager: SwarmManagerClient, name: string): Workload {
  return {
    observe: async signal => toWorkloadState((await manager.readService(name, signal)).service),
    async scaleTo(replicas, signal) {
      for (let tries = 1; ; tries++) {
        const { service, text } = await manager.readService(name, signal)
        const state = toWorkloadState(service)
        if (state.replicas === replicas) return
        if (state.deployment !== undefined) throw new Error(`${state.name} is in ${state.deployment}`)
        try {
          return await manager.updateService(service, buildSpecWithReplicas(replicas, text), signal)
        } catch (failure) {
          const isOutdated =
            failure instanceof StatusError && failure.findInBody(/out of sequence/) !== undefined
          if (!isOutdated || tries === TRIES_MAX) throw failure
        }
      }
    },
  }
}

function toWorkloadState({ Spec, UpdateStatus }: SwarmService): WorkloadState {
  const name = `service ${Spec.Name}`
  if (Spec.Mode.Replicated === undefined)
    throw new Error(
      `${name} is a global service or a job, so it has no replica count; use replicated mode, or remove the pool's "scale" setting`,
    )
  const label = AUTOSCALER_LABELS.find(key => Spec.Labels?.[key] === 'true')
  return {
    name,
    replicas: Spec.Mode.Replicated.Replicas,
    autoscaler: label && `the autoscaler enabled by the label ${label}`,
    deployment: DEPLOYMENTS.get(UpdateStatus?.State ?? ''),
  }
}

/**
 * Returns the `Spec` of a service as JSON, with only the replica count changed, because any other
 * change would restart the tasks. `JSON.parse` would round 64-bit numbers, so each number is replaced
 * with its index in a list before parsing, and restored afterward.
 */
function buildSpecWithReplicas(replicas: number, serviceJson: string): string {
  const numbers = [String(replicas)]
  const indexed = mapNumbers(serviceJson, number => String(numbers.push(number) - 1))
  const { Spec } = JSON.parse(indexed) as { Spec: { Mode: { Replicated: { Replicas: number } } } }
  Spec.Mode.Replicated.Replicas = 0
  return mapNumbers(JSON.stringify(Spec), index => numbers[Number(index)] as string)
}

function mapNumbers(json: string, map: (number: string) => string): string {
  return json.replace(STRING_OR_NUMBER, token => (token.startsWith('"') ? token : map(token)))
}
