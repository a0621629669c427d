import { sumOf } from '../../../src/base/tools/index.ts'
import { ScalingRule } from '../../../src/replicas/autoscaler/rule.ts'
import { sum } from '../statistics.ts'
import { type Application, type Counts, LIMITS, type Scaler } from './site.ts'

const DOWN_AFTER_MS = 600_000
const CPU_PERIOD_SECONDS = 5

/**
 * Runs Muster's real `ScalingRule` on each load balancer, and uses the higher of the two replica
 * counts. Every message is delayed by one second: the other load balancer's request counts, the hosts'
 * CPU time, and the desired replica count that is sent to the hosts. `concurrency` is only set for an
 * application with several worker slots.
 */
export function musterScaler({ slots }: Application, first: number): Scaler {
  const settings = { ...LIMITS, downAfterMs: DOWN_AFTER_MS, concurrency: slots > 1 ? slots : undefined }
  const rules = [new ScalingRule(), new ScalingRule()]
  for (const rule of rules) rule.raiseReplicasTo(first)
  let earlier: readonly Readonly<Counts>[] = []
  let cpu: number | undefined
  let wanted = first
  return ({ second, balancers, replicas }) => {
    const serving = replicas.filter(({ readyAtSecond }) => readyAtSecond <= second)
    if (second > CPU_PERIOD_SECONDS && second % CPU_PERIOD_SECONDS === 1)
      cpu = sum(serving.map(replica => replica.cores(second - 1 - CPU_PERIOD_SECONDS, second - 1)))
    const advices = rules.map((rule, own) => {
      const counts = balancers.flatMap((now, index) => (index === own ? now : (earlier[index] ?? [])))
      const traffic = {
        arrived: sumOf(counts, 'arrived'),
        good: sumOf(counts, 'good'),
        failed: sumOf(counts, 'failed'),
        inFlight: sumOf(counts, 'inFlight'),
      }
      return rule.step({ ...traffic, ready: serving.length, cpu }, settings)
    })
    const active = wanted
    wanted = Math.max(...advices.map(advice => advice.wanted))
    earlier = balancers
    return active
  }
}
