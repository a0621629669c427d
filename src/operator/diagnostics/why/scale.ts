/** Formats the replicas for the API. */
import type { ScaleList, ScaleReport } from '../../../cluster/api/index.ts'
import { alertText } from '../../../base/tools/index.ts'
import { type Replicas, replicasSentence } from '../../../replicas/autoscaler/index.ts'
import { makeAlert } from '../alerts/alert.ts'
import { replicaAlerts } from '../alerts/alerts.ts'
import { isBlocked, isSetByHand } from '../alerts/replicas.ts'
import { hostNote } from '../alerts/rules/replicas.ts'
import { collectFacts } from './collect.ts'
import type { Sources } from './sources.ts'

export function scaleReport(replicas: Replicas): ScaleReport {
  const { name, pool, min, max, desired, serving, starting, demand } = replicas
  const alive = replicas.hosts.map(host => ({
    name: host.name,
    serving: host.serving,
    starting: host.starting,
    isLost: false,
    // With a fixed port, each host that runs a replica is at its limit.
    note: hostNote(
      host.unschedulable === 'full' && !isBlocked(replicas)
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
    isSetByHand: isSetByHand(replicas),
    sentence: replicasSentence(replicas),
    hosts: [...alive, ...lost],
  }
}

/** Answers `GET /v1/scale`. */
export async function scaleList(sources: Sources, shown: readonly Replicas[]): Promise<ScaleList> {
  const facts = await collectFacts(sources, undefined, { isQuick: true })
  const scale = shown.map(replicas => ({
    ...scaleReport(replicas),
    why: replicas.why,
    isBlocked: isBlocked(replicas),
    alerts: [
      ...replicaAlerts(facts, replicas),
      // The command of a pool has alerts of its own.
      ...facts.raised
        .filter(raised =>
          raised.code === 'cannot-ask'
            ? raised.purpose === 'scale'
            : 'caller' in raised && raised.pool === replicas.pool,
        )
        .map(raised => makeAlert(raised, facts)),
    ]
      .filter(({ code }) => code !== 'scale-overridden') // `sentence` says that
      .map(alertText),
  }))
  return { scale }
}
