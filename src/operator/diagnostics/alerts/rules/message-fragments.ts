/** Message fragments that are shared by the alerts in this module. */
import { age, ifKnown, type NextStep, say, shell } from '../../../../base/tools/index.ts'
import type { Detection } from '../../../../balancer/pool/index.ts'
import {
  type Case,
  findHostToMention,
  type AlertSubject,
  listCasePools,
  poolText,
  getPoolTitle,
} from '../cases.ts'
import type { Facts } from '../facts.ts'
import { toSentence } from '../to-sentence.ts'

/** Returns the `subject` for an alert about a `Case`, which is the case's name. */
export function subjectName({ name }: AlertSubject): string {
  return name
}

/**
 * Builds a next step from `advice` and the `muster why` command that shows the details of the subject.
 */
export function withWhyCommand(advice: string, { name, facts }: AlertSubject): NextStep {
  return [`${advice}. For details`, shell`muster why ${getPoolTitle(facts, name)}`]
}

/**
 * Formats a server's name for an alert summary. If there are several pools, the pool is included,
 * because one host can serve more than one of them.
 */
export function serverText(about: Case): string {
  const { name, server, labeled, facts } = about
  if (labeled !== undefined) return say`${name} on ${labeled.container.host}`
  const pool = facts.pools.length > 1 ? server?.pool : undefined
  return say`${name}${ifKnown` in ${poolText(facts, pool)}`}`
}

/** Describes what outlier detection is currently doing about a server. */
export function outlierDetectionSentence(detection: Detection, facts: Facts): string {
  return toSentence({ ...detection, pool: getPoolTitle(facts, detection.pool) })
}

/**
 * Returns the server's name and rotation state, which is how most descriptions begin:
 * `web-2 has been out of pool web for 42 s`.
 */
export function nameAndRotationText(about: Case): string {
  return say`${about.name}${ifKnown` on ${findHostToMention(about)}`}${ifKnown` ${describeRotationState(about)}`}`
}

/**
 * Describes whether a server is in rotation, as in `is in rotation in pool web`. Returns undefined if
 * that is not known.
 */
export function describeRotationState(about: Case): string | undefined {
  const { facts, server, service } = about
  if (server === undefined) {
    const [pool] = listCasePools(about)
    // A running service may be in the pool on another load balancer, so don't claim that it is not in
    // the pool.
    const mayServe = service?.state === 'ready' || service?.state === 'stopping'
    return pool === undefined || mayServe ? undefined : `is not in ${poolText(facts, pool)}`
  }
  const pool = `${poolText(facts, server.pool)}${server.balancer === facts.node ? '' : ` on ${server.balancer}`}`
  if (server.state === 'ready')
    return server.why === 'backup-line' ? `is a backup server in ${pool}` : `is in rotation in ${pool}`
  if (server.state === 'entering') return `is not in ${pool} yet`
  if (server.state === 'drain') return `gets no new clients in ${pool}`
  if (server.statusAgeMs === undefined) return `is out of ${pool}`
  return `has been out of ${pool} for ${age(server.statusAgeMs)}`
}

/**
 * Formats how long ago `time` was, as in `3 m ago`.
 * @param time an ISO 8601 timestamp
 */
export function formatTimeAgo({ facts }: Case, time: string | undefined): string | undefined {
  return ifKnown`${age(facts.nowMs - Date.parse(time ?? ''))} ago` || undefined
}
