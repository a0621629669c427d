/** Diagnoses of a service or pool with `scale`. */
import { applicationOf, poolsIn } from '../../../../cluster/tags/index.ts'
import {
  age,
  count,
  groupBy,
  has,
  ifKnown,
  is,
  NO_RESPONSE,
  say,
  shell,
} from '../../../../base/tools/index.ts'
import type { UnschedulableReason } from '../../../../cluster/tags/local-replicas.ts'
import {
  type ReplicaHost,
  type Replicas,
  replicasSentence,
} from '../../../../replicas/autoscaler/index.ts'
import { deployAgain } from '../../../../replicas/applications/sentences.ts'
import type { Case, ReplicasCase } from '../cases.ts'
import { hostsWith, isSetByHand, sharedBy, stuckHosts } from '../replicas.ts'
import { forceLeaveHint, typesOf } from './parts.ts'

export const REPLICA_ALERTS = typesOf<ReplicasCase>('replicas')({
  replicas: {
    level: 'ok',
    sentence: ({ replicas }) => replicasSentence(replicas),
  },
  'set-by-hand': {
    level: 'intended',
    sentence: ({ name, replicas }) =>
      say`${name} is set to ${count(replicas.desired, 'replica')} by hand; to undo: ${shell`muster scale ${name} --auto`}`,
  },

  // the hosts
  'too-few-replicas': {
    level: 'error',
    sentence: about =>
      say`${about.name} has ${about.replicas.serving} of ${count(about.replicas.desired, 'replica')}: ${whyNoCapacity(about)}. ${wayOut(about)}`,
    title: has('too few replicas'),
    cause: about =>
      say`${about.replicas.serving} of ${about.replicas.desired} serve: ${whyNoCapacity(about)}`,
    advice: about => [`${wayOut(about)}.`, shell`muster scale ${about.name}`],
  },
  'starts-fail': {
    level: 'error',
    sentence: about =>
      say`replicas of ${keepFailing(about)}; Muster tries again. To see the output: ${shell`muster logs ${about.name} --all-hosts`}`,
    title: about => {
      const where = failsEverywhere(about) ? '' : say` on ${namesOf(hostsWith(about, 'starts-fail'))}`
      return {
        present: [`keeps failing${where}`, `keep failing${where}`],
        past: `kept failing${where}`,
      }
    },
    cause: about => say`Replicas of ${keepFailing(about)}`,
    advice: ({ name }) => ['Read the log.', shell`muster logs ${name} --all-hosts`],
  },
  'no-image': {
    level: 'error',
    sentence: about => {
      const hosts = hostsWith(about, 'no-image')
      return say`${namesOf(hosts)} cannot get the image of ${about.name}, so no replica starts there${detailOf(hosts)}. Check services.${about.name}.image, and the engine and its login there`
    },
    title: {
      prefix: 'The image of',
      present: 'is missing on a host',
      past: 'was missing on a host',
    },
    advice: ({ name }) => ['See the error of the engine.', shell`muster scale ${name}`],
  },
  'no-other-place': {
    level: 'error',
    sentence: about =>
      say`${about.name} has no other place, so replicas stay on the drained ${namesOf(stuckHosts(about.replicas))}: ${whyNoCapacity(about)}. ${wayOut(about)}`,
    title: has('no other place'),
  },
  'missed-deploy': {
    level: 'error',
    sentence: about =>
      say`${outdatedHosts(about)} missed a deploy of ${about.name}, so no replica starts there while another host serves. ${deployAgain(applicationOf(about.name))}`,
    title: { prefix: 'A host of', present: 'has missed a deploy', past: 'had missed a deploy' },
    cause: about => say`${outdatedHosts(about)} may have the old version, and starts no replica`,
    advice: about => [`${deployAgain(applicationOf(about.name))}.`],
  },
  'scale-differs': {
    level: 'notice',
    sentence: ({ name, replicas }) => {
      const groups = [...groupBy(replicas.hosts ?? [], limitsOf)].slice(0, GROUPS_MAX)
      const settings = groups.map(([limits, hosts]) => say`${limits} on ${namesOf(hosts)}`).join('; ')
      return say`hosts have different services.${name}.scale (${settings}). The highest limits count: ${limitsOf(replicas)}. Write the same on all hosts`
    },
  },
  'number-stays': {
    level: 'notice',
    sentence: ({ name, replicas }) =>
      say`no balancer is alive, so ${name} stays at ${count(replicas.desired, 'replica')} until one is back. To change that: ${shell`muster scale ${name} NUMBER`}`,
  },

  // the traffic
  'at-max': {
    level: 'error',
    impact: 'queue',
    sentence: about => say`${atMaximum(about)}. ${raiseIt(about)}`,
    title: about => is(isSetByHand(about.replicas) ? 'overloaded' : 'at the maximum'),
    cause: atMaximum,
    advice: about => [`${raiseIt(about)}.`],
  },
  'needs-concurrency': {
    level: 'error',
    impact: 'queue',
    sentence: about =>
      say`requests for ${about.name} wait while its CPUs idle, so no replica is added. ${addConcurrency(about)}`,
    title: is('overloaded'),
    cause: () => 'Requests wait while the CPUs idle, so no replica is added',
    advice: about => [`${addConcurrency(about)}.`],
  },
  'replicas-no-help': {
    level: 'error',
    impact: 'queue',
    sentence: ({ name, replicas }) =>
      say`more replicas of ${name} have not answered more requests, so the number stays at ${replicas.desired}. Look at what they wait for, such as a database. To try more anyway: ${shell`muster scale ${name} NUMBER`}`,
    title: is('overloaded'),
    cause: () => 'More replicas have not answered more requests',
    advice: () => ['Look at what the replicas wait for, such as a database.'],
  },
  'hosts-busy': {
    level: 'error',
    impact: 'queue',
    sentence: ({ name }) =>
      say`requests for ${name} wait, and the CPUs of all its hosts are busy, so more replicas would not help. Add a host`,
    title: is('overloaded'),
    cause: () => 'The CPUs of all its hosts are busy',
    advice: () => ['Add a host.'],
  },
})

export const REPLICA_HOST_ALERTS = typesOf<Case>('member')({
  'no-replica': {
    level: 'ok',
    sentence: about =>
      say`${about.name} is alive, and has no replica of ${namesOf(sharedBy(about))} in traffic now`,
  },
  'replica-starting': {
    level: 'intended',
    sentence: ({ name, service, server }) =>
      server !== undefined
        ? say`${name} is a new replica, and is entering pool ${server.pool}`
        : say`${service?.node} has been starting the new replica ${service?.name} for ${age(service?.stateAgeMs)}`,
  },
  'host-lost': {
    level: 'error',
    sentence: about =>
      say`${about.name} failed${ifKnown` ${age(about.member?.statusAgeMs)} ago`}, its agent or host does not respond; ${replacement(about)}. ${forceLeaveHint(about.name)}`,
    title: about => (isReplaced(about) ? is('lost, and replaced') : NO_RESPONSE),
    cause: about => say`The agent of ${about.name} is not heard; ${replacement(about)}`,
    advice: ({ name }) => [
      say`Check the host ${name}. If it does not come back, remove it.`,
      shell`muster force-leave ${name}`,
    ],
  },
})

const GROUPS_MAX = 4

const UNSCHEDULABLE_NOTES: Readonly<Record<UnschedulableReason, string>> = {
  full: 'at its limit',
  'no-memory': 'no memory for more',
  'no-image': 'no image',
  'starts-fail': 'replicas fail',
  'hosts-missing': 'at twice its usual load, while most hosts are missing',
}

/** Says in a few words why a host takes no more replicas. Empty if it does. */
export function hostNote({ isDrained, isOutdated, unschedulable }: ReplicaHost): string {
  if (isDrained) return 'drained'
  if (isOutdated) return 'missed a deploy'
  return unschedulable === undefined ? '' : UNSCHEDULABLE_NOTES[unschedulable]
}

/** Returns for example `web-1 and web-2 (no memory for more), web-3 (lost)`. */
function whyNoCapacity({ replicas }: ReplicasCase): string {
  const { hosts, lostHosts } = replicas
  const groups = [
    ...groupBy(hosts, hostNote),
    ...(lostHosts.length > 0 ? [['lost', lostHosts] as const] : []),
  ]
  return `no more can start on ${groups.map(([note, same]) => say`${namesOf(same)} (${note})`).join(', ')}`
}

function wayOut(about: ReplicasCase): string {
  const { name, replicas } = about
  if (failsEverywhere(about) && replicas.hosts.length) return 'Repair the service'
  const lower = isSetByHand(replicas)
    ? say`run ${shell`muster scale ${name}`} with a lower number`
    : replicas.desired === replicas.min && say`lower services.${name}.scale`
  const ways = [
    hostsWith(about, 'no-memory').length > 0 && 'free some memory',
    hostsWith(about, 'full').length > 0 &&
      say`allow more on a host (\`port: auto\`, scale.max_per_host)`,
    lower,
  ].filter(Boolean)
  return ['Add a host', ...ways].join(', or ')
}

function failsEverywhere(about: ReplicasCase): boolean {
  return hostsWith(about, 'starts-fail').length === about.replicas.hosts.length
}

/**
 * Returns the end of a sentence such as "replicas of web keep failing on every host", from `web` on.
 * "Failing" covers both cases: the replicas never get ready, or they crash later.
 */
function keepFailing(about: ReplicasCase): string {
  const hosts = hostsWith(about, 'starts-fail')
  const where = failsEverywhere(about) && hosts.length > 1 ? 'every host' : namesOf(hosts)
  return say`${about.name} keep failing on ${where}${detailOf(hosts)}`
}

function detailOf(hosts: readonly ReplicaHost[]): string {
  return ifKnown`: ${hosts.find(({ detail }) => detail !== undefined)?.detail}`
}

function outdatedHosts({ replicas }: ReplicasCase): string[] {
  return namesOf(replicas.hosts.filter(({ isOutdated }) => isOutdated))
}

function isReplaced(about: Case): boolean {
  const hasAll = sharedBy(about).every(({ serving, desired }) => serving >= desired)
  return hasAll && poolsWithoutScale(about).length === 0
}

/** Returns the pools of a member in which nobody replaces its server. */
function poolsWithoutScale(about: Case): string[] {
  const scaled = about.facts.scaled.map(({ pool }) => pool)
  return poolsIn(about.member?.tags ?? {}).filter(pool => !scaled.includes(pool))
}

function replacement(about: Case): string {
  const wanted = sharedBy(about).filter(({ desired }) => desired > 0)
  const states = wanted.map(
    ({ name, serving, desired }) => say`${name} has ${serving} of ${count(desired, 'replica')}`,
  )
  const unscaled = poolsWithoutScale(about).map(pool => {
    const ready = about.facts.pools.find(({ name }) => name === pool)?.ready
    return say`pool ${pool} ${ifKnown`has ${count(ready, 'server')} left` || 'gets no replacement'}`
  })
  if (states.length + unscaled.length === 0) return 'no replica is missing'
  return say`${isReplaced(about) ? 'other hosts have replaced it: ' : 'without it, '}${[...states, ...unscaled]}`
}

function limitsOf({ min, max }: Pick<Replicas, 'min' | 'max'>): string {
  return min === max ? String(min) : `${min} to ${max}`
}

function atMaximum({ name, replicas }: ReplicasCase): string {
  const limit = isSetByHand(replicas) ? 'is set by hand to' : 'is at its maximum of'
  return say`${name} ${limit} ${count(replicas.desired, 'replica')}, and requests wait`
}

function raiseIt(about: ReplicasCase): string {
  return isSetByHand(about.replicas)
    ? 'Set a higher number with muster scale'
    : say`Raise ${settingOf(about)}.max`
}

function addConcurrency(about: ReplicasCase): string {
  return say`Add \`concurrency: N\` to ${settingOf(about)}, where N is the workers × threads of one replica`
}

function settingOf({ name, replicas }: ReplicasCase): string {
  return say`${replicas.hosts.length === 0 ? 'balancer.pools' : 'services'}.${name}.scale`
}

function namesOf(list: readonly { readonly name: string }[]): string[] {
  return list.map(({ name }) => name)
}
