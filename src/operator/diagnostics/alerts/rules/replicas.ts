/** Alerts about a service or pool with `scale`. */
import { type AlertTypes, count, groupBy, ifKnown, say, shell } from '../../../../base/tools/index.ts'
import { applicationOf } from '../../../../cluster/tags/index.ts'
import type { UnschedulableReason } from '../../../../cluster/tags/local-replicas.ts'
import type { ReplicaHost, Replicas } from '../../../../replicas/autoscaler/index.ts'
import { deployAgain } from '../../../../replicas/applications/sentences.ts'
import type { ReplicasCase } from '../cases.ts'
import { hasDemandAlert, hostsWith, isBlocked, isSetByHand, stuckHosts } from '../replicas.ts'
import { nameIn } from './parts.ts'

/** The condition of each alert. Causes come before their symptoms. */
const CONDITIONS = {
  'starts-fail': c => hostsWith(c, 'starts-fail').length > 0,
  'no-image': c => hostsWith(c, 'no-image').length > 0,
  'missed-deploy': c => outdatedHosts(c).length > 0,
  'too-few-replicas': c => isBlocked(c.replicas),
  'no-other-place': c => stuckHosts(c.replicas).length > 0,
  'at-max': c => hasDemandAlert(c, 'at-max'),
  'needs-concurrency': c => hasDemandAlert(c, 'needs-concurrency'),
  'replicas-no-help': c => hasDemandAlert(c, 'no-help'),
  'hosts-busy': c => hasDemandAlert(c, 'hosts-busy'),
  'number-stays': c =>
    c.replicas.why.code === 'scale-unwatched' && c.facts.cluster.balancers.length === 0,
  'scale-differs': c => new Set(c.replicas.hosts.map(limitsOf)).size > 1,
  'scale-overridden': c => isSetByHand(c.replicas),
} satisfies Record<string, (about: ReplicasCase) => boolean>

export type ReplicaAlert = ReplicasCase & { readonly code: keyof typeof CONDITIONS }

const REPLICAS = { topic: 'replicas', severity: 'warning', subject: nameIn } as const
const OVERLOADED = {
  ...REPLICAS,
  code: 'overloaded',
  summary: ({ name }: ReplicasCase) => say`${name} is overloaded`,
} as const

export const REPLICA_ALERTS: AlertTypes<ReplicaAlert> = {
  'starts-fail': {
    ...REPLICAS,
    code: 'crashed',
    summary: about => say`Replicas of ${about.name} keep failing on ${failingHosts(about)}`,
    description: about =>
      say`replicas of ${about.name} keep failing on ${failingHosts(about)}${detailOf(hostsWith(about, 'starts-fail'))}; Muster tries again`,
    next: ({ name }) => ['To see the output', shell`muster logs ${name} --all-hosts`],
  },
  'no-image': {
    ...REPLICAS,
    summary: about =>
      say`The image of ${about.name} is missing on ${namesOf(hostsWith(about, 'no-image'))}`,
    description: about => {
      const hosts = hostsWith(about, 'no-image')
      return say`${namesOf(hosts)} cannot get the image of ${about.name}, so no replica starts there${detailOf(hosts)}`
    },
    next: ({ name }) => say`Check services.${name}.image, and the engine and its login there`,
  },
  'missed-deploy': {
    ...REPLICAS,
    code: 'release-outdated',
    summary: about => say`${outdatedHosts(about)} missed a deploy of ${about.name}`,
    description: about =>
      say`${outdatedHosts(about)} missed a deploy of ${about.name}, so no replica starts there while another host serves`,
    next: ({ name }) => deployAgain(applicationOf(name)),
  },
  'too-few-replicas': {
    ...REPLICAS,
    summary: ({ name }) => say`${name} has too few replicas`,
    description: about =>
      say`${about.name} has ${about.replicas.serving} of ${count(about.replicas.desired, 'replica')}: ${whyNoCapacity(about)}`,
    next: wayOut,
  },
  'no-other-place': {
    ...REPLICAS,
    code: 'drain-held-back',
    summary: ({ name }) => say`${name} has no other place`,
    description: about =>
      say`${about.name} has no other place, so replicas stay on the drained ${namesOf(stuckHosts(about.replicas))}: ${whyNoCapacity(about)}`,
    next: wayOut,
  },
  'at-max': { ...OVERLOADED, description: atMaximum, next: raiseIt },
  'needs-concurrency': {
    ...OVERLOADED,
    description: ({ name }) =>
      say`requests for ${name} wait while its CPUs idle, so no replica is added`,
    next: addConcurrency,
  },
  'replicas-no-help': {
    ...OVERLOADED,
    description: ({ name, replicas }) =>
      say`more replicas of ${name} have not answered more requests, so the number stays at ${replicas.desired}`,
    next: ({ name }) => [
      'Look at what they wait for, such as a database. To try more anyway',
      shell`muster scale ${name} NUMBER`,
    ],
  },
  'hosts-busy': {
    ...OVERLOADED,
    description: ({ name }) =>
      say`requests for ${name} wait, and the CPUs of all its hosts are busy, so more replicas would not help`,
    next: 'Add a host',
  },
  'number-stays': {
    ...REPLICAS,
    code: 'not-scaled',
    severity: 'info',
    summary: ({ name }) => say`${name} is not scaled`,
    description: ({ name, replicas }) =>
      say`no balancer is alive, so ${name} stays at ${count(replicas.desired, 'replica')} until one is back`,
    next: ({ name }) => ['To change that', shell`muster scale ${name} NUMBER`],
  },
  'scale-differs': {
    ...REPLICAS,
    code: 'scale-conflict',
    severity: 'info',
    summary: ({ name }) => say`${name} has a different scale on its hosts`,
    description: ({ name, replicas }) => {
      const groups = [...groupBy(replicas.hosts, limitsOf)].slice(0, GROUPS_MAX)
      const settings = groups.map(([limits, hosts]) => say`${limits} on ${namesOf(hosts)}`).join('; ')
      return say`hosts have different services.${name}.scale (${settings}). The highest limits count: ${limitsOf(replicas)}`
    },
    next: 'Write the same on all hosts',
  },
  'scale-overridden': {
    ...REPLICAS,
    severity: 'info',
    summary: ({ name }) => say`${name} is scaled by hand`,
    description: ({ name, replicas }) =>
      say`${name} is set to ${count(replicas.desired, 'replica')} by hand`,
    next: ({ name }) => ['To undo', shell`muster scale ${name} --auto`],
  },
}

export function replicaRule(about: ReplicasCase): ReplicaAlert[] {
  const codes = Object.keys(CONDITIONS) as ReplicaAlert['code'][]
  return codes.filter(code => CONDITIONS[code](about)).map(code => ({ ...about, code }))
}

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

function failingHosts(about: ReplicasCase): string | string[] {
  const hosts = hostsWith(about, 'starts-fail')
  return failsEverywhere(about) && hosts.length > 1 ? 'every host' : namesOf(hosts)
}

function detailOf(hosts: readonly ReplicaHost[]): string {
  return ifKnown`: ${hosts.find(({ detail }) => detail !== undefined)?.detail}`
}

function outdatedHosts({ replicas }: ReplicasCase): string[] {
  return namesOf(replicas.hosts.filter(({ isOutdated }) => isOutdated))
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
