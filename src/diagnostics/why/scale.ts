/** Formats the replicas for the API. */
import type { ScaleList, ScaleReport } from '../../api/index.ts'
import { toSentence } from '../../messages/index.ts'
import { type Replicas, replicasSentence } from '../../scaling/index.ts'
import { hostNote } from '../findings/diagnoses/replicas.ts'
import { DIAGNOSES } from '../findings/diagnoses/table.ts'
import { isWarning, sentenceOf } from '../findings/finding.ts'
import { replicaFindings } from '../findings/findings.ts'
import { isBlocked, isSetByHand } from '../findings/replicas.ts'
import { collectFacts } from './collect.ts'
import type { Sources } from './sources.ts'

export function scaleReport(replicas: Replicas): ScaleReport {
  const { name, pool, min, max, number, serving, starting, demand } = replicas
  const alive = replicas.hosts.map(host => ({
    name: host.name,
    serving: host.serving,
    starting: host.starting,
    isLost: false,
    // With a fixed port, each host that runs a replica is at its limit.
    note: hostNote(
      host.obstacle === 'full' && !isBlocked(replicas) ? { ...host, obstacle: undefined } : host,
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
    number,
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
    warnings: [
      ...replicaFindings(facts, replicas)
        .filter(finding => isWarning(finding) || DIAGNOSES[finding.code].isNotice)
        .map(sentenceOf),
      // The command of a pool has warnings of its own.
      ...facts.cluster.warnings
        .filter(warning => 'pool' in warning && warning.pool === replicas.pool && 'caller' in warning)
        .map(toSentence),
      ...facts.cluster.warnings
        .filter(warning => warning.code === 'cannot-ask' && warning.purpose === 'scale')
        .map(toSentence),
    ],
  }))
  return { scale }
}
