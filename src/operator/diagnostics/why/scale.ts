/** Converts the state of a service's replicas into API responses. */
import type { ScaleList, ScaleReport } from '../../../cluster/api/index.ts'
import { alertText } from '../../../base/tools/index.ts'
import { type Replicas, replicasSentence } from '../../../replicas/autoscaler/index.ts'
import { makeAlert } from '../alerts/alert.ts'
import { findReplicaAlerts } from '../alerts/alerts.ts'
import { isScaleUpBlocked, isScaledManually } from '../alerts/replicas.ts'
import { describeUnschedulableHost } from '../alerts/rules/replicas.ts'
import { collectFacts } from './collect.ts'
import type { Sources } from './sources.ts'

export function toScaleReport(replicas: Replicas): ScaleReport {
  const { name, pool, min, max, desired, serving, starting, demand } = replicas
  const alive = replicas.hosts.map(host => ({
    name: host.name,
    serving: host.serving,
    starting: host.starting,
    isLost: false,
    // Only mention that a host is `full` if scaling is blocked. For a service with a fixed port, being
    // full is normal, because each host can run only one replica.
    note: describeUnschedulableHost(
      host.unschedulable === 'full' && !isScaleUpBlocked(replicas)
        ? { ...host, unschedulable: undefined }
        : host,
    ),
  }))
  const lost = replicas.lostHosts.map(host => ({
    name: host.name,
    serving: 0,
    starting: 0,
    isLost: true,
    note: 'lost',
  }))
  return {
    name,
    pool,
    min,
    max,
    desired,
    serving,
    starting,
    need: demand && Math.round(demand.need * 100) / 100,
    isSetByHand: isScaledManually(replicas),
    sentence: replicasSentence(replicas),
    hosts: [...alive, ...lost],
  }
}

/** Builds the response to `GET /v1/scale`. */
export async function buildScaleList(sources: Sources, shown: readonly Replicas[]): Promise<ScaleList> {
  const facts = await collectFacts(sources, undefined, { isQuick: true })
  const scale = shown.map(replicas => ({
    ...toScaleReport(replicas),
    why: replicas.why,
    isBlocked: isScaleUpBlocked(replicas),
    alerts: [
      ...findReplicaAlerts(facts, replicas),
      // Add the separate alerts that a pool's scale command raises.
      ...facts.raised
        .filter(raised =>
          raised.code === 'cannot-ask'
            ? raised.purpose === 'scale'
            : 'caller' in raised && raised.pool === replicas.pool,
        )
        .map(raised => makeAlert(raised, facts)),
    ]
      .filter(({ code }) => code !== 'scale-overridden') // `sentence` already says this
      .map(alertText),
  }))
  return { scale }
}
