/** Diagnoses of a member, its tags, and the cluster. */
import { isBalancer } from '../../../../cluster/tags/tags.ts'
import {
  age,
  count,
  DOCTOR,
  has,
  ifKnown,
  is,
  NO_RESPONSE,
  say,
  shell,
  type Title,
} from '../../../../base/tools/index.ts'
import {
  type Case,
  type CaseWith,
  lastProofOfExistence,
  lastRemoval,
  poolText,
  unreadyPool,
} from '../cases.ts'
import { checkFailureText, checkTheHost } from './checks.ts'
import { ago, forceLeaveHint, nameAndTraffic, trafficState, typesOf } from './parts.ts'

const SILENT_AGENT: Title = {
  prefix: ['The agent of', 'The agents of'],
  present: ['does not answer', 'do not answer'],
  past: 'did not answer',
  note: 'its agent does not answer',
}

type MemberCase = CaseWith<'member'>

const OF_MEMBERS = typesOf<MemberCase>('member')({
  announced: {
    level: 'ok',
    sentence: ({ name, member }) =>
      say`${name} is alive and announces port ${member.endpoints[0]?.port} for pool ${member.endpoints[0]?.pool}`,
  },
  'no-pool': {
    level: 'ok',
    sentence: ({ name }) => say`${name} is alive and serves no pool: it has no tag for a pool`,
  },
  balancer: {
    level: 'ok',
    sentence: ({ name }) =>
      say`${name} is alive and is a balancer; for details, run \`muster doctor\` on that node`,
  },
  left: {
    level: 'intended',
    sentence: about => say`${theMember(about)} left the cluster${sinceStatus(about)}`,
  },

  // failures
  failed: {
    level: 'error',
    sentence: about => {
      const checks = ifKnown`, and HAProxy's checks fail: ${checkFailureText(about)}`
      const isSilent = about.server?.why === 'failed-silent'
      const probes = isSilent ? say`, and the server does not answer ${about.facts.node}` : ''
      return say`${theMember(about)} failed${sinceStatus(about)}, its agent or host does not respond${checks}${probes}. ${forceLeaveHint(about.member.name)}`
    },
    title: NO_RESPONSE,
    cause: ({ name, server }) =>
      say`The agent of ${name} is not heard${server === undefined ? '' : ', and its server is out of traffic'}`,
    advice: checkTheHost,
  },
  'failed-served': {
    level: 'error',
    sentence: about =>
      say`${nameAndTraffic(about)}: ${about.server?.reason}${ifKnown`; its agent has not responded for ${age(about.member.statusAgeMs)}`}`,
    title: SILENT_AGENT,
    cause: ({ name }) => say`The agent of ${name} is not heard, but its server still takes requests`,
    advice: ({ member }) => [say`Restart the agent on ${member.name}. Its service keeps running.`],
  },
  silent: {
    level: 'error',
    sentence: about =>
      say`${nameAndTraffic(about)}, but the agent of ${about.member.name} does not answer: it is frozen, disconnected, or shutting down, or a firewall closes its port for other agents (api.peer_port)`,
    title: SILENT_AGENT,
  },

  // tags and labels
  withdrawn: {
    // The event log only tells of the past, and an alert ends with its cause.
    level: about => (unreadyPool(about) === undefined ? 'info' : 'error'),
    isSymptom: true,
    sentence: about => {
      const removal = lastRemoval(about)
      return (
        ifKnown`${about.name} is not in pool ${unreadyPool(about)}: its service is not ready, so it gets no traffic` ||
        say`${about.name} is not in ${poolText(about.facts, removal?.pool)}: its member withdrew it ${ago(about, removal?.at)}`
      )
    },
    title: is('not ready'),
    advice: about =>
      about.facts.needsKey
        ? [
            say`Ask on ${about.member.name}. Agents tell each other the cause only with a cluster key.`,
            DOCTOR,
          ]
        : undefined,
  },
  refused: {
    level: 'error',
    sentence: ({ name, member }) =>
      say`${name} is in no pool: balancers refuse its announcement: ${member.refused[0]}`,
  },
  'address-taken': {
    level: 'error',
    sentence: about =>
      say`${nameAndTraffic(about)}: ${about.member.rival?.name} already has ${about.member.rival?.endpoint}; one of the two announces a wrong address or port`,
  },
})

export const MEMBER_ALERTS = {
  ...OF_MEMBERS,
  ...typesOf<Case>('member')({
    gone: {
      level: 'error',
      sentence: about =>
        say`${about.name} is not ${lastRemoval(about)?.why === 'unlisted' ? 'listed' : 'in the cluster'} any more; its last record is from ${ago(about, lastProofOfExistence(about.facts)?.at)}; to see it: ${shell`muster history ${about.name}`}`,
    },
    'no-balancer': {
      level: 'error',
      sentence: ({ name, facts }) =>
        facts.cluster.isAlone
          ? say`${name} gets no traffic: ${facts.node} has found no member to join`
          : facts.members.some(({ status, tags }) => status === 'failed' && isBalancer(tags))
            ? say`${name} may get no traffic: ${facts.node} hears no balancer. One that still runs keeps its servers`
            : say`${name} gets no traffic: no balancer is alive in the cluster`,
    },
    leaving: {
      level: 'intended',
      sentence: about => {
        const { name, server } = about
        if (server === undefined) return say`${name} is leaving the cluster`
        return say`${nameAndTraffic(about)}: ${server.reason}${ifKnown`; ${count(server.traffic?.sessions, 'session')} left`}`
      },
    },
  }),
  ...typesOf<Case & { readonly unknownPool: string }>('member')({
    'unknown-pool': {
      level: 'error',
      sentence: about => {
        const { name, server, facts, unknownPool: pool } = about
        const known = [...new Set(facts.pools.map(({ name }) => name))]
        if (server !== undefined)
          return say`${nameAndTraffic(about)}, but it also serves pool ${pool}, which ${server.balancer} does not have; its pools are ${known}`
        return say`${name} gets no requests for pool ${pool}, because ${facts.pools[0]?.balancer} does not have it; its pools are ${known}`
      },
      title: has('an unknown pool'),
    },
  }),
}

/**
 * Returns the start of a sentence about a member, such as `web-2 is not in pool web: its member`.
 * Returns only the name if the traffic state is unknown.
 */
function theMember(about: MemberCase): string {
  return say`${about.name}${ifKnown` ${trafficState(about)}: its member`}`
}

function sinceStatus({ member }: MemberCase): string {
  return ifKnown` ${age(member.statusAgeMs)} ago`
}
