/** Alerts about this node, its HAProxy, and the cluster as a whole. */
import type { AddressReport } from '../../../../cluster/api/index.ts'
import {
  type Advice,
  age,
  count,
  DOCTOR,
  ifKnown,
  is,
  say,
  type Title,
  UNWRITABLE_DISK,
} from '../../../../base/tools/index.ts'
import type { Detection } from '../../../../balancer/pool/index.ts'
import { addressSummary } from '../../../../balancer/vip/sentences.ts'
import { type Case, leftBalancers, lostMembers, type Named, withoutBackup } from '../cases.ts'
import type { BalancerFacts, ReportedAlert } from '../facts.ts'
import { toSentence } from '../to-sentence.ts'
import { forceLeaveHint, detectionSentence, nameAndTraffic, typesOf } from './parts.ts'
import { poolSummary } from './pools.ts'

const HEARS_NOBODY: Title = {
  present: ['hears no other host', 'hear no other host'],
  past: 'heard no other host',
  note: 'agent not heard',
}

const OF_NODE = typesOf<Named>('host')({
  well: { level: 'ok', sentence: wellSentence },
  // The samples of HAProxy raise these two. They come each second, so they know more than its state.
  'haproxy-halted': {
    level: 'error',
    impact: 'down',
    sentence: ({ name }) => say`the process of HAProxy on ${name} has ended, or is frozen`,
    title: { ...is('down'), prefix: 'HAProxy on' },
    cause: () => 'Its process has ended, or is frozen',
    advice: askHaproxy,
  },
  'haproxy-busy': {
    level: 'error',
    impact: 'unsure',
    sentence: ({ name }) => say`HAProxy on ${name} runs, but does not report its metrics in time`,
    title: { prefix: 'HAProxy on', present: 'reports no metrics', past: 'reported no metrics' },
    cause: () => 'Its process runs, and may answer all requests. The host may be overloaded',
    advice: askHaproxy,
  },
  'vip-no-backup': {
    level: 'warning',
    sentence: about =>
      say`${withoutBackup(about).map(({ ip }) => ip)} has no backup, because ${leftBalancers(about)} has left the cluster. If ${about.name} fails now, visitors cannot reach the site. Start another balancer`,
  },
})

const OF_CLUSTER = typesOf<Named>('member')({
  alone: {
    level: 'error',
    isSymptom: true,
    sentence: ({ name }) => say`${name} is alone: no address in its join list has answered`,
    title: HEARS_NOBODY,
    balancerNote: 'is alone',
    advice: ({ name }) => [say`Check cluster.join in muster.yaml on ${name}.`],
  },
  'failed-members': {
    level: 'error',
    sentence: about => {
      const failed = lostMembers(about)
      return say`${count(failed.length, 'member')} of the cluster failed: ${failed}. ${forceLeaveHint(failed[0])}`
    },
    cause: about => say`The cluster has lost ${lostMembers(about)}`,
  },
})

export const NODE_ALERTS = {
  ...OF_NODE,
  ...OF_CLUSTER,
  // These two also explain the state of each server.
  ...typesOf<Case>('host')({
    partition: {
      level: 'error',
      name: ({ facts }) => facts.node,
      sentence: about => {
        const { member, facts } = about
        const { failed, failedTogether } = facts.cluster
        const by = facts.raised.some(({ code }) => code === 'key-mismatch')
          ? 'another cluster key'
          : 'the network'
        if (member === undefined)
          return say`${facts.node} is likely cut off by ${by}: ${count(failedTogether, 'member')} failed together (${failed})`
        return say`${member.name} failed${ifKnown` ${age(member.statusAgeMs)} ago`}, one of ${failedTogether} members that failed together (${failed}): ${facts.node} is likely cut off from them by ${by}; ${nameAndTraffic(about)}`
      },
      title: HEARS_NOBODY,
      balancerNote: 'does not hear agents',
      cause: ({ facts }) =>
        say`${facts.node} lost contact with ${count(facts.cluster.failedTogether, 'host')} at about the same time`,
      advice: ({ facts }) => [
        say`Check the network of ${facts.node}, and its gossip port for UDP and TCP.`,
      ],
    },
  }),
  ...typesOf<Case & { readonly balancer: BalancerFacts }>('host')({
    'haproxy-down': {
      level: 'error',
      name: ({ facts }) => facts.node,
      impact: 'unsure',
      sentence: ({ server, balancer, facts }) =>
        say`${ifKnown`${server?.name} may get no traffic: `}HAProxy on ${facts.node} is ${balancer.haproxy}${ifKnown`: ${balancer.problem?.message}`}`,
      title: { prefix: 'HAProxy on', present: 'does not answer', past: 'did not answer' },
      cause: ({ balancer }) => say`HAProxy is ${balancer.haproxy}, so nothing is known of its servers`,
      advice: askHaproxy,
    },
  }),
  ...typesOf<Named & { readonly settings: BalancerFacts['missingSettings'] }>('host')({
    'missing-setting': {
      level: 'warning',
      sentence: ({ settings }) => settings.map(toSentence).join('; '),
    },
  }),
  ...typesOf<Named & { readonly drift: BalancerFacts['drifts'][number] }>('server')({
    drift: {
      level: ({ drift }) => (drift.outcome === 'restored' ? 'info' : 'error'),
      sentence: ({ drift }) =>
        say`somebody changed ${drift.what} by hand ${age(drift.agoMs)} ago: ${toSentence(drift)}`,
    },
  }),
  ...typesOf<Named & { readonly detection: Detection }>('pool')({
    // Each of these servers has an error of its own.
    'mass-disappearance': {
      level: 'warning',
      sentence: ({ detection, facts }) => detectionSentence(detection, facts),
    },
  }),
  ...typesOf<Named & { readonly problem: string }>('host')({
    'event-log': {
      ...UNWRITABLE_DISK,
      sentence: ({ name, problem }) => say`the event log of ${name} cannot be written: ${problem}`,
      cause: ({ name, problem }) => say`${name} cannot write its event log: ${problem}`,
      advice: ({ name }) => [say`Free some space on the disk of ${name}.`],
    },
  }),
  ...typesOf<Named & ReportedAlert>('member')({
    reported: {
      level: 'error',
      name: () => '', // the other agent's title has it
      sentence: ({ sentence }) => say`${sentence}`, // `checkResponse` has marked it as that agent's words
      title: ({ title, pastTitle }) => ({ present: say`${title}`, past: say`${pastTitle}` }),
      advice: ({ node }) => [say`Ask ${node}, on that host.`, DOCTOR],
    },
  }),
  ...typesOf<Named & { readonly address: AddressReport }>('host')({
    'shared-address': { level: 'ok', sentence: ({ address }) => addressSummary(address) },
  }),
}

function askHaproxy({ facts }: Named): Advice {
  return [say`See what is known of it, on ${facts.node}.`, 'muster why haproxy']
}

function wellSentence({ facts }: Named): string {
  const { node, balancer, cluster } = facts
  const pools = facts.pools
    .filter(({ name }) => !facts.unusedPools?.includes(name))
    .map(pool => poolSummary({ facts, name: pool.name, pool }))
  const ready = facts.services.filter(({ state, name }) => state === 'ready' && name !== 'haproxy')
  const services = [...new Set(ready.map(({ name }) => name))] // during a restart, a service has two instances
  const held = facts.addresses.filter(({ active }) => active.includes(node)).map(({ ip }) => ip)
  const haproxy = ifKnown`HAProxy ${balancer?.version} is ${balancer?.haproxy}, `
  return say`nothing is wrong on ${node}: ${ifKnown`${pools}, `}${haproxy}${ifKnown`it holds ${held}, `}${ifKnown`ready: ${services}, `}${count(cluster.alive, 'member')} alive`
}
