/** Diagnoses of a member, its tags, and the ring. */
import { age, count, ifKnown, say } from '../../../messages/index.ts'
import {
  type Case,
  lastProofOfExistence,
  lastRemoval,
  lostMembers,
  unknownPool,
  unreadyPool,
  poolText,
} from '../cases.ts'
import { checkFailure, checkTheHost } from './checks.ts'
import {
  ago,
  type Diagnosis,
  detectionSentence,
  has,
  type Headline,
  is,
  nameAndTraffic,
  NO_ANSWER,
  trafficState,
  warningSentence,
} from './diagnosis.ts'

const SILENT_AGENT: Headline = {
  prefix: ['The agent of', 'The agents of'],
  present: ['does not answer', 'do not answer'],
  past: 'did not answer',
  note: 'its agent does not answer',
}
const HEARS_NOBODY: Headline = {
  present: ['hears no other host', 'hear no other host'],
  past: 'heard no other host',
  note: 'agent not heard',
}

export const MEMBER_DIAGNOSES = {
  announced: {
    severity: 'ok',
    sentence: ({ name, member }) =>
      say`${name} is alive and announces port ${member?.endpoints[0]?.port} for pool ${member?.endpoints[0]?.pool}`,
  },
  'no-pool': {
    severity: 'ok',
    sentence: ({ name }) => say`${name} is alive and serves no pool: it has no tag for a pool`,
  },
  balancer: {
    severity: 'ok',
    sentence: ({ name }) =>
      say`${name} is alive and is a balancer; for details, run muster doctor on that node`,
  },
  leaving: {
    severity: 'wished',
    sentence: about => {
      const { name, server } = about
      if (server === undefined) return say`${name} is leaving the ring`
      return say`${nameAndTraffic(about)}: ${server.reason}${ifKnown`; ${count(server.traffic?.sessions, 'session')} left`}`
    },
  },
  left: {
    severity: 'wished',
    isDetail: true, // where containers are scaled, many members have left
    sentence: about => say`${theMember(about)} left the ring on purpose${sinceStatus(about)}`,
  },
  gone: {
    severity: 'wrong',
    sentence: about =>
      say`${about.name} is not ${lastRemoval(about)?.why === 'unlisted' ? 'listed' : 'in the ring'} any more; its last record is from ${ago(about, lastProofOfExistence(about.facts)?.at)}; to see it: muster history ${about.name}`,
  },

  // failures
  failed: {
    severity: 'wrong',
    sentence: about => {
      const checks = ifKnown`, and HAProxy's checks fail: ${checkFailure(about)}`
      const isSilent = about.server?.why === 'failed-silent'
      const probes = isSilent ? say`, and the server does not answer ${about.facts.node}` : ''
      return say`${theMember(about)} failed${sinceStatus(about)}, its agent or host does not respond${checks}${probes}`
    },
    headline: NO_ANSWER,
    cause: ({ name, server }) =>
      say`The agent of ${name} is not heard${server === undefined ? '' : ', and its server is out of traffic'}`,
    advice: checkTheHost,
  },
  'failed-served': {
    severity: 'wrong',
    sentence: about =>
      say`${nameAndTraffic(about)}: ${about.server?.reason}${ifKnown`; its agent has not responded for ${age(about.member?.statusAgeMs)}`}`,
    headline: SILENT_AGENT,
    cause: ({ name }) => say`The agent of ${name} is not heard, but its server still takes requests`,
    advice: ({ member }) => [say`Restart the agent on ${member?.name}. Its service keeps running.`],
  },
  silent: {
    severity: 'wrong',
    sentence: about =>
      say`${nameAndTraffic(about)}, but the agent of ${about.member?.name} does not answer: it is frozen, disconnected, or shutting down`,
    headline: SILENT_AGENT,
  },
  'failed-members': {
    severity: 'wrong',
    isRepetition: true,
    sentence: about => {
      const failed = lostMembers(about)
      return say`${count(failed.length, 'member')} of the ring failed: ${failed}. To see more: muster why ${failed[0]}. If it does not come back: muster force-leave ${failed[0]}`
    },
  },
  'mass-disappearance': { severity: 'wrong', isRepetition: true, sentence: detectionSentence },
  'cut-off': {
    severity: 'wrong',
    isBlinding: true,
    priority: 1,
    effect: 'cut-off',
    sentence: warningSentence,
    headline: is('cut off from the network'),
    balancerNote: 'is cut off',
    cause: ({ warning }) =>
      warning?.code === 'cut-off' && warning.isLinkDown
        ? 'Its network interface is down, or has no cable'
        : 'No server and no other balancer answers it',
    advice: ({ facts }) => [say`Check the cable and the network of ${facts.node}.`, 'ip link'],
  },
  partition: {
    severity: 'wrong',
    isBlinding: true,
    priority: 2,
    sentence: about => {
      const { member, facts } = about
      const { failed, failedTogether } = facts.cluster
      if (member === undefined)
        return say`${facts.node} is likely cut off by the network: ${count(failedTogether, 'member')} failed together (${failed})`
      return say`${member.name} failed${sinceStatus(about)}, one of ${failedTogether} members that failed together (${failed}): ${facts.node} is likely cut off from them by the network; ${nameAndTraffic(about)}`
    },
    headline: HEARS_NOBODY,
    balancerNote: 'does not hear agents',
    cause: ({ facts }) =>
      say`${facts.node} lost contact with ${count(facts.cluster.failedTogether, 'host')} at about the same time`,
    advice: ({ facts }) => [
      say`Check the network of ${facts.node}, and its gossip port for UDP and TCP.`,
    ],
  },
  alone: {
    severity: 'wrong',
    isVague: true,
    priority: 3,
    sentence: ({ facts }) => say`${facts.node} is alone: no address in its join list has answered`,
    headline: HEARS_NOBODY,
    balancerNote: 'is alone',
    advice: ({ facts }) => [say`Check cluster.join in muster.yaml on ${facts.node}.`],
  },
  'no-balancer': {
    severity: 'wrong',
    sentence: ({ name, facts }) =>
      facts.cluster.isAlone
        ? say`${name} gets no traffic: ${facts.node} has found no member to join`
        : say`${name} gets no traffic: no balancer is alive in the ring`,
  },

  // names and keys
  'name-clash': { severity: 'wrong', sentence: warningSentence },
  'key-mismatch': { severity: 'wrong', sentence: warningSentence, headline: has('another ring key') },
  'stranger-packets': { severity: 'wished', isNotice: true, sentence: warningSentence },
  'no-ring-key': { severity: 'ok', isWarning: true, sentence: warningSentence },
  'rpc-open': { severity: 'ok', isWarning: true, sentence: warningSentence },

  // tags and labels
  withdrawn: {
    severity: 'wrong',
    isVague: true,
    sentence: about => {
      const removal = lastRemoval(about)
      return (
        ifKnown`${about.name} is not in pool ${unreadyPool(about)}: its service is not ready, so it gets no traffic` ||
        say`${about.name} is not in ${poolText(about.facts, removal?.pool)}: its member withdrew it ${ago(about, removal?.at)}`
      )
    },
    headline: is('not ready'),
  },
  refused: {
    severity: 'wrong',
    sentence: ({ name, member }) =>
      say`${name} is in no pool: balancers refuse its announcement: ${member?.refused[0]}`,
  },
  'address-taken': {
    severity: 'wrong',
    sentence: about =>
      say`${nameAndTraffic(about)}: ${about.member?.rival?.name} already has ${about.member?.rival?.endpoint}; one of the two announces a wrong address or port`,
  },
  'unknown-pool': {
    severity: 'wrong',
    sentence: about => {
      const { name, server, facts } = about
      const pool = unknownPool(about)
      const balancer = facts.pools[0]?.balancer
      const known = [...new Set(facts.pools.map(({ name }) => name))]
      if (server !== undefined)
        return say`${nameAndTraffic(about)}, but it also serves pool ${pool}, which ${server.balancer} does not have; its pools are ${known}`
      return say`${name} gets no requests for pool ${pool}, because ${balancer} does not have it; its pools are ${known}`
    },
    headline: has('an unknown pool'),
  },
} satisfies Record<string, Diagnosis>

/** Returns for example `web-2 is not in pool web: its member`, or only the name. */
function theMember(about: Case): string {
  return say`${about.name}${ifKnown` ${trafficState(about)}: its member`}`
}

function sinceStatus({ member }: Case): string {
  return ifKnown` ${age(member?.statusAgeMs)} ago`
}
