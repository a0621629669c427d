/** Helpers and text fragments that the alert types of this module share. */
import { age, type AlertType, ifKnown, say, shell, type Topic } from '../../../../base/tools/index.ts'
import type { Detection } from '../../../../balancer/pool/index.ts'
import { type Case, hostOf, type Named, poolsOf, poolText, titleOf } from '../cases.ts'
import type { Facts } from '../facts.ts'
import { toSentence } from '../to-sentence.ts'

/** Makes alert types with the same topic and the same fields. Their subject is the field `name`. */
export function typesOf<Fields extends Named>(topic: Topic) {
  return <Code extends string>(rows: Record<Code, Omit<AlertType<Fields>, 'topic'>>) => {
    const entries = Object.entries<Omit<AlertType<Fields>, 'topic'>>(rows)
    const types = entries.map(([code, row]) => [code, { topic, subject: nameIn, ...row }])
    return Object.fromEntries(types) as Record<Code, AlertType<Fields>>
  }
}

function nameIn({ name }: Named): string {
  return name
}

/** Returns the command that shows all about a subject. */
export function whyCommand({ name, facts }: Named): string {
  return shell`muster why ${titleOf(facts, name)}`
}

/** Says how to remove a failed member. */
export function forceLeaveHint(member: string | undefined): string {
  return say`Check that host. If it does not come back: ${shell`muster force-leave ${member}`}`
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
    return server.why === 'backup-line' ? `is a backup in ${pool}` : `takes traffic in ${pool}`
  if (server.state === 'entering') return `is not in ${pool} yet`
  if (server.state === 'drain') return `takes no new clients in ${pool}`
  if (server.statusAgeMs === undefined) return `is out of ${pool}`
  return `has been out of ${pool} for ${age(server.statusAgeMs)}`
}

/** Returns for example `3 m ago`. @param time in ISO 8601 */
export function ago({ facts }: Case, time: string | undefined): string | undefined {
  return ifKnown`${age(facts.nowMs - Date.parse(time ?? ''))} ago` || undefined
}
