/** Alerts about a pool. */
import {
  age,
  type AlertTypes,
  count,
  ifKnown,
  say,
  NORMAL_START_MS,
} from '../../../../base/tools/index.ts'
import { getApplicationPrefix } from '../../../../cluster/tags/index.ts'
import { type AlertSubject, poolText, getPoolTitle } from '../cases.ts'
import type { PoolFacts } from '../facts.ts'
import { isPoolAllowedToBeEmpty } from '../replicas.ts'
import { subjectName, withWhyCommand } from './message-fragments.ts'

export interface PoolCase extends AlertSubject {
  readonly counts: PoolFacts
  /** True if the pool has a member, even if the member is not ready. */
  readonly hasMembers: boolean
  /** True if one of its servers has a fault. */
  readonly hasFault: boolean
}

export type PoolAlert = PoolCase & { readonly code: 'pool-empty' | 'too-few-servers' }

export const POOL_ALERTS: AlertTypes<PoolAlert> = {
  'pool-empty': {
    topic: 'pool',
    severity: 'critical',
    // Wait 5 s before firing, because most restarts finish sooner, and requests wait for a server in
    // the meantime.
    forMs: 5_000,
    subject: subjectName,
    summary: ({ facts, name }) => say`Pool ${getPoolTitle(facts, name)} has no server`,
    description: about => {
      const { backup, holdMs, servers } = about.counts
      const requests =
        ifKnown`, so requests go to the backup server ${backup}` ||
        ifKnown`, so requests wait for up to ${age(holdMs)}`
      const cause = !about.hasMembers && servers === 0 ? ': no member announces it' : ''
      return say`${poolText(about.facts, about.name)} has no server in rotation${otherBalancerSuffix(about)}${requests}${cause}`
    },
    next: about => withWhyCommand(about.hasFault ? 'Fix its servers' : 'Start a server', about),
  },
  'too-few-servers': {
    topic: 'pool',
    severity: 'warning',
    forMs: NORMAL_START_MS,
    subject: subjectName,
    summary: ({ facts, name }) => say`Pool ${getPoolTitle(facts, name)} has too few servers`,
    description: about =>
      say`${poolSummary(about)}, but should have at least ${about.counts.minServers} (min_servers)`,
    next: about => withWhyCommand('Start another server', about),
  },
}

export function evaluatePoolRule(about: PoolCase): PoolAlert | undefined {
  const { ready, minServers, isDisabled } = about.counts
  if (ready >= Math.max(1, minServers) || isInFirstDeploy(about)) return undefined
  if (ready > 0) return { ...about, code: 'too-few-servers' }
  const isUnused = isDisabled || about.facts.unusedPools?.includes(about.name)
  return isUnused || (isPoolAllowedToBeEmpty(about) && !about.hasFault)
    ? undefined
    : { ...about, code: 'pool-empty' }
}

function isInFirstDeploy({ facts, name }: AlertSubject): boolean {
  return facts.undeployed?.includes(getApplicationPrefix(name)) ?? false
}

/** Summarizes a pool, as in `pool web has 1 of 2 servers in rotation`. */
export function poolSummary(about: AlertSubject & Pick<PoolCase, 'counts'>): string {
  const { name, counts } = about
  return say`${poolText(about.facts, name)} has ${counts.ready} of ${count(counts.servers, 'server')} in rotation${otherBalancerSuffix(about)}`
}

function otherBalancerSuffix({ counts, facts }: AlertSubject & Pick<PoolCase, 'counts'>): string {
  return counts.balancer === facts.node ? '' : ifKnown` on ${counts.balancer}`
}
