/** Diagnoses of a pool and its requests. */
import { age, count, has, ifKnown, type Level, ofPool, say } from '../../../../base/tools/index.ts'
import { type Named, poolText } from '../cases.ts'
import type { PoolFacts } from '../facts.ts'
import { isSetByHand } from '../replicas.ts'
import { typesOf } from './parts.ts'

/** The fields of an alert about a pool. */
export interface PoolCase extends Named {
  readonly pool: PoolFacts
  /** True if the pool has a member, even if the member is not ready. */
  readonly hasMembers: boolean
  /**
   * The alert that explains the pool's state. It is about one server, or else about the list of servers.
   */
  readonly cause: { readonly level: Level; readonly sentence: string } | undefined
}

export const POOL_ALERTS = typesOf<PoolCase>('pool')({
  'pool-well': { level: 'ok', sentence: poolSummary },
  'pool-unused': {
    level: 'ok',
    sentence: ({ name }) =>
      say`pool ${name} has never had a server. Until it gets one, requests for other names than those of labels get a 404`,
  },
  'pool-disabled': {
    level: 'ok',
    sentence: ({ name }) =>
      say`pool ${name} has no member, and the template has all its servers disabled`,
  },
  'pool-degraded': {
    level: ({ cause }) => cause?.level ?? 'error',
    sentence: about => say`${poolSummary(about)}${causeText(about)}`,
  },
  'pool-below-minimum': {
    level: 'error',
    isSymptom: true,
    sentence: about =>
      say`${poolSummary(about)} and should have ${about.pool.minServers} (min_servers)${causeText(about)}`,
    title: ofPool(has('too few servers')),
  },
  'pool-empty': {
    level: 'error',
    isSymptom: true,
    sentence: about =>
      say`${poolText(about.facts, about.name)} has no server in traffic${onOtherBalancer(about)}${ifKnown`, requests go to the backup server ${about.pool.backup}` || ifKnown`, requests wait up to ${age(about.pool.holdMs)}`}${causeText(about)}`,
    title: ofPool(has('no server')),
    impact: 'idle',
  },
  'pool-asleep': {
    level: 'ok',
    sentence: ({ name, facts }) => {
      const replicas = facts.scaled.find(({ pool }) => pool === name)
      if (isSetByHand(replicas))
        return say`pool ${name} has no server, because its number is set to 0 by hand`
      return replicas?.desired === 0
        ? say`pool ${name} sleeps; the next request starts a replica`
        : say`pool ${name} wakes up; requests wait for its first replica`
    },
  },
})

export const SITE_ALERTS = typesOf<Named>('pool')({
  'no-site': {
    level: 'intended',
    sentence: ({ name }) =>
      say`no container takes the requests for ${name} that fit no other route, so they get a 503`,
  },
})

/** Returns for example `pool web has 1 of 2 servers in traffic`. */
export function poolSummary(about: Pick<PoolCase, 'facts' | 'name' | 'pool'>): string {
  const { name, pool } = about
  return say`${poolText(about.facts, name)} has ${pool.ready} of ${count(pool.servers, 'server')} in traffic${onOtherBalancer(about)}`
}

function onOtherBalancer({ pool, facts }: Pick<PoolCase, 'facts' | 'name' | 'pool'>): string {
  return pool.balancer === facts.node ? '' : ifKnown` on ${pool.balancer}`
}

function causeText({ cause, hasMembers, pool }: PoolCase): string {
  if (cause !== undefined) return say`: ${cause.sentence}`
  return !hasMembers && pool.servers === 0 ? ': no member announces it' : ''
}
