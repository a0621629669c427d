/** Text fragments that the alerts of this module share. */
import { age, ifKnown, type NextStep, say, shell } from '../../../../base/tools/index.ts'
import type { Detection } from '../../../../balancer/pool/index.ts'
import { type Case, hostOf, type Named, poolsOf, poolText, titleOf } from '../cases.ts'
import type { Facts } from '../facts.ts'
import { toSentence } from '../to-sentence.ts'

/** The `subject` of an alert about a `Case`. */
export function nameIn({ name }: Named): string {
  return name
}

/** Adds the command that shows all about a subject to some advice. */
export function withWhy(advice: string, { name, facts }: Named): NextStep {
  return [`${advice}. For details`, shell`muster why ${titleOf(facts, name)}`]
}

/** Names a server for a summary. A host can serve many pools, so the name says which one is meant. */
export function serverText(about: Case): string {
  const { name, server, labeled, facts } = about
  if (labeled !== undefined) return say`${name} on ${labeled.container.host}`
  const pool = facts.pools.length > 1 ? server?.pool : undefined
  return say`${name}${ifKnown` in ${poolText(facts, pool)}`}`
}

/** Says what outlier detection does now. */
export function detectionSentence(detection: Detection, facts: Facts): string {
  return toSentence({ ...detection, pool: titleOf(facts, detection.pool) })
}

/** Returns the start of most sentences, such as `web-2 has been out of pool web for 42 s`. */
export function nameAndTraffic(about: Case): string {
  return say`${about.name}${ifKnown` on ${hostOf(about)}`}${ifKnown` ${trafficState(about)}`}`
}

/** Returns for example `takes traffic in pool web`. Undefined if that is not known. */
export function trafficState(about: Case): string | undefined {
  const { facts, server, service } = about
  if (server === undefined) {
    const [pool] = poolsOf(about)
    // A running service may be in the pool on another balancer, so do not say that it is not.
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

/** Returns for example `3 m ago`. @param time in ISO 8601 */
export function ago({ facts }: Case, time: string | undefined): string | undefined {
  return ifKnown`${age(facts.nowMs - Date.parse(time ?? ''))} ago` || undefined
}
