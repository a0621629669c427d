/** Alerts about a service or pool that has a `scale` setting. */
import { type AlertTypes, count, ifKnown, say, shell } from '../../../../base/tools/index.ts'
import { getApplicationPrefix } from '../../../../cluster/tags/index.ts'
import type { UnschedulableReason } from '../../../../cluster/tags/local-replicas.ts'
import type { ReplicaHost, Replicas } from '../../../../replicas/autoscaler/index.ts'
import { deployAgainText } from '../../../../replicas/applications/sentences.ts'
import type { ReplicasCase } from '../cases.ts'
import {
  hasDemandAlert,
  findUnschedulableHosts,
  isScaleUpBlocked,
  isScaledManually,
  findStuckDrainedHosts,
} from '../replicas.ts'
import { subjectName } from './message-fragments.ts'

/** The condition of each alert. Causes come before their symptoms. */
const CONDITIONS = {
  'starts-fail': c => findUnschedulableHosts(c, 'starts-fail').length > 0,
  'no-image': c => findUnschedulableHosts(c, 'no-image').length > 0,
  'missed-deploy': c => listOutdatedHosts(c).length > 0,
  'too-few-replicas': c => isScaleUpBlocked(c.replicas),
  'no-other-place': c => findStuckDrainedHosts(c.replicas).length > 0,
  'at-max': c => hasDemandAlert(c, 'at-max'),
  'needs-concurrency': c => hasDemandAlert(c, 'needs-concurrency'),
  'replicas-no-help': c => hasDemandAlert(c, 'no-help'),
  'hosts-busy': c => hasDemandAlert(c, 'hosts-busy'),
  'number-stays': c =>
    c.replicas.why.code === 'scale-unwatched' && c.facts.cluster.balancers.length === 0,
  'scale-differs': c => new Set(c.replicas.hosts.map(formatScaleLimits)).size > 1,
  'scale-overridden': c => isScaledManually(c.replicas),
} satisfies Record<string, (about: ReplicasCase) => boolean>

export type ReplicaAlert = ReplicasCase & { readonly code: keyof typeof CONDITIONS }

const REPLICAS = { topic: 'replicas', severity: 'warning', subject: subjectName } as const
const OVERLOADED = {
  ...REPLICAS,
  code: 'overloaded',
  summary: ({ name }: ReplicasCase) => say`${name} is overloaded`,
} as const

export const REPLICA_ALERTS: AlertTypes<ReplicaAlert> = {
  'starts-fail': {
    ...REPLICAS,
    code: 'crashed',
    summary: about => say`Replicas of ${about.name} keep failing on ${describeFailingHosts(about)}`,
    description: about =>
      say`replicas of ${about.name} keep failing on ${describeFailingHosts(about)}${formatFirstDetail(findUnschedulableHosts(about, 'starts-fail'))}; Muster keeps retrying`,
    next: ({ name }) => ['To see the output', shell`muster logs ${name} --all-hosts`],
  },
  'no-image': {
    ...REPLICAS,
    summary: about =>
      say`The image of ${about.name} is missing on ${namesOf(findUnschedulableHosts(about, 'no-image'))}`,
    description: about => {
      const hosts = findUnschedulableHosts(about, 'no-image')
      return say`${namesOf(hosts)} cannot get the image of ${about.name}, so no replica can start there${formatFirstDetail(hosts)}`
    },
    next: ({ name }) =>
      say`Check services.${name}.image, and check Docker and its registry login on the affected hosts`,
  },
  'missed-deploy': {
    ...REPLICAS,
    code: 'release-outdated',
    summary: about => say`${listOutdatedHosts(about)} missed a deploy of ${about.name}`,
    description: about =>
      say`${listOutdatedHosts(about)} missed a deploy of ${about.name}, so no replica will start there as long as another host is serving the application`,
    next: ({ name }) => deployAgainText(getApplicationPrefix(name)),
  },
  'too-few-replicas': {
    ...REPLICAS,
    summary: ({ name }) => say`${name} has too few replicas`,
    description: about =>
      say`${about.name} has ${about.replicas.serving} of ${count(about.replicas.desired, 'replica')}: ${explainNoCapacity(about)}`,
    next: suggestMoreCapacity,
  },
  'no-other-place': {
    ...REPLICAS,
    code: 'drain-held-back',
    summary: ({ name }) => say`No other host can run ${name}`,
    description: about =>
      say`no other host can run ${about.name}, so its replicas stay on ${namesOf(findStuckDrainedHosts(about.replicas))} despite the drain: ${explainNoCapacity(about)}`,
    next: suggestMoreCapacity,
  },
  'at-max': { ...OVERLOADED, description: describeAtMaximum, next: suggestHigherMaximum },
  'needs-concurrency': {
    ...OVERLOADED,
    description: ({ name }) =>
      say`requests for ${name} are queuing while its CPUs are idle, so Muster does not add replicas`,
    next: suggestConcurrencySetting,
  },
  'replicas-no-help': {
    ...OVERLOADED,
    description: ({ name, replicas }) =>
      say`adding replicas of ${name} did not increase its throughput, so the replica count stays at ${replicas.desired}`,
    next: ({ name }) => [
      'Find out what the replicas are waiting for, such as a database. To add replicas anyway',
      shell`muster scale ${name} NUMBER`,
    ],
  },
  'hosts-busy': {
    ...OVERLOADED,
    description: ({ name }) =>
      say`requests for ${name} are queuing, and the CPUs of all its hosts are busy, so more replicas would not help`,
    next: 'Add a host',
  },
  'number-stays': {
    ...REPLICAS,
    code: 'not-scaled',
    severity: 'info',
    summary: ({ name }) => say`${name} is not being autoscaled`,
    description: ({ name, replicas }) =>
      say`no load balancer is alive, so ${name} stays at ${count(replicas.desired, 'replica')} until a load balancer is back`,
    next: ({ name }) => ['To set the replica count manually', shell`muster scale ${name} NUMBER`],
  },
  'scale-differs': {
    ...REPLICAS,
    code: 'scale-conflict',
    severity: 'info',
    summary: ({ name }) => say`The hosts of ${name} have different scale settings`,
    description: ({ name, replicas }) => {
      const groups = [...Map.groupBy(replicas.hosts, formatScaleLimits)].slice(0, GROUPS_MAX)
      const settings = groups.map(([limits, hosts]) => say`${limits} on ${namesOf(hosts)}`).join('; ')
      return say`services.${name}.scale differs between hosts (${settings}). The highest limits apply: ${formatScaleLimits(replicas)}`
    },
    next: 'Use the same setting on all hosts',
  },
  'scale-overridden': {
    ...REPLICAS,
    severity: 'info',
    summary: ({ name }) => say`${name} is scaled manually`,
    description: ({ name, replicas }) =>
      say`${name} was manually set to ${count(replicas.desired, 'replica')}`,
    next: ({ name }) => ['To undo', shell`muster scale ${name} --auto`],
  },
}

export function evaluateReplicaRule(about: ReplicasCase): ReplicaAlert[] {
  const codes = Object.keys(CONDITIONS) as ReplicaAlert['code'][]
  return codes.filter(code => CONDITIONS[code](about)).map(code => ({ ...about, code }))
}

const GROUPS_MAX = 4

const UNSCHEDULABLE_NOTES: Readonly<Record<UnschedulableReason, string>> = {
  full: 'at its limit',
  'no-memory': 'not enough memory',
  'no-image': 'no image',
  'starts-fail': 'replicas keep failing',
  'hosts-missing': 'at twice its usual load while most hosts are missing',
}

/** Returns a short note on why a host can't take more replicas, or an empty string if it can. */
export function describeUnschedulableHost({
  isDrained,
  isOutdated,
  unschedulable,
}: ReplicaHost): string {
  if (isDrained) return 'drained'
  if (isOutdated) return 'missed a deploy'
  return unschedulable === undefined ? '' : UNSCHEDULABLE_NOTES[unschedulable]
}

/**
 * Explains why no host can start a replica, as in `no more replicas can start on web-1 and web-2 (not
 * enough memory), web-3 (lost)`.
 */
function explainNoCapacity({ replicas }: ReplicasCase): string {
  const { hosts, lostHosts } = replicas
  const groups = [
    ...Map.groupBy(hosts, describeUnschedulableHost),
    ...(lostHosts.length > 0 ? [['lost', lostHosts] as const] : []),
  ]
  return `no more replicas can start on ${groups.map(([note, same]) => say`${namesOf(same)} (${note})`).join(', ')}`
}

function suggestMoreCapacity(about: ReplicasCase): string {
  const { name, replicas } = about
  if (failsEverywhere(about) && replicas.hosts.length) return 'Fix the service'
  const lower = isScaledManually(replicas)
    ? say`run ${shell`muster scale ${name}`} with a lower number`
    : replicas.desired === replicas.min && say`lower services.${name}.scale`
  const suggestions = [
    findUnschedulableHosts(about, 'no-memory').length > 0 && 'free some memory',
    findUnschedulableHosts(about, 'full').length > 0 &&
      say`allow more replicas per host (\`port: auto\`, scale.max_per_host)`,
    lower,
  ].filter(Boolean)
  return ['Add a host', ...suggestions].join(', or ')
}

function failsEverywhere(about: ReplicasCase): boolean {
  return findUnschedulableHosts(about, 'starts-fail').length === about.replicas.hosts.length
}

function describeFailingHosts(about: ReplicasCase): string | string[] {
  const hosts = findUnschedulableHosts(about, 'starts-fail')
  return failsEverywhere(about) && hosts.length > 1 ? 'every host' : namesOf(hosts)
}

function formatFirstDetail(hosts: readonly ReplicaHost[]): string {
  return ifKnown`: ${hosts.find(({ detail }) => detail !== undefined)?.detail}`
}

function listOutdatedHosts({ replicas }: ReplicasCase): string[] {
  return namesOf(replicas.hosts.filter(({ isOutdated }) => isOutdated))
}

function formatScaleLimits({ min, max }: Pick<Replicas, 'min' | 'max'>): string {
  return min === max ? String(min) : `${min} to ${max}`
}

function describeAtMaximum({ name, replicas }: ReplicasCase): string {
  const limit = isScaledManually(replicas) ? 'was manually set to' : 'is at its maximum of'
  return say`${name} ${limit} ${count(replicas.desired, 'replica')}, and requests are queuing`
}

function suggestHigherMaximum(about: ReplicasCase): string {
  return isScaledManually(about.replicas)
    ? 'Set a higher number with muster scale'
    : say`Raise ${formatScaleSettingPath(about)}.max`
}

function suggestConcurrencySetting(about: ReplicasCase): string {
  return say`Add \`concurrency: N\` to ${formatScaleSettingPath(about)}, where N is the number of workers × threads in one replica`
}

function formatScaleSettingPath({ name, replicas }: ReplicasCase): string {
  return say`${replicas.hosts.length === 0 ? 'balancer.pools' : 'services'}.${name}.scale`
}

function namesOf(list: readonly { readonly name: string }[]): string[] {
  return list.map(({ name }) => name)
}
