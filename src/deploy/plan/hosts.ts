/**
 * The rules that apply to each host: whether a deploy can trust the host, and what has to be installed
 * on it.
 */
import {
  type ApplicationSpec,
  chooseReleasePartForProcesses,
  parseRuntimePackageName,
} from '../../application/index.ts'
import { isNewerVersion } from '../../base/tools/index.ts'
import { isContainer } from '../../replicas/applications/index.ts'
import type { System } from '../protocol/survey.ts'
import { checkBalancerClaims } from './balancers.ts'
import { type HostFacts, labelsOf, filterMembers } from './facts.ts'
import type { Site } from './site.ts'
import type { RuleResults } from './steps.ts'

/**
 * The CPU architectures for which Muster has a Node.js binary. Maps Debian's name for each to Node's.
 */
export const CPUS: Readonly<Record<string, string>> = { amd64: 'x64', arm64: 'arm64' }
/** The oldest supported version of each distribution. Load balancers need HAProxy 2.6 or later. */
const VERSIONS_MIN: Readonly<Record<string, number>> = { debian: 12, ubuntu: 24 }
/** The free disk space that an installation needs, in MiB. */
const FREE_MIB_MIN = 400

export function* checkHosts({
  facts,
  hosts,
  application,
  volumes,
}: Pick<Site, 'facts' | 'application' | 'hosts' | 'volumes'>): RuleResults {
  for (const { host, problem, isInvalid } of facts.failures)
    yield {
      code: isInvalid ? 'invalid-response' : 'unreachable',
      host,
      problem,
      maySkip: hosts.length > 0,
      hasData: volumes.some(volume => volume.isCurrent && volume.host === host),
    }
  for (const hostFacts of hosts) {
    const { label: host, muster, system } = hostFacts
    const version = findMusterVersion(hostFacts) ?? ''
    if (isNewerVersion(version, facts.muster.version))
      yield { code: 'newer-muster', host, version, own: facts.muster.version }
    // An upgrade may be what repairs an older agent.
    const isDown =
      muster !== undefined && muster.agent === undefined && system.has.includes('configuration')
    if (isDown && !needsUpgradeFirst(facts, hostFacts)) yield { code: 'agent-down', host }
  }
  // A host's claim to be a load balancer may need to be confirmed by another host, so only check these
  // claims if all hosts responded.
  if (facts.failures.length === 0 && !hosts.some(host => needsUpgradeFirst(facts, host)))
    yield* checkBalancerClaims(hosts, application)
  yield* checkSameCluster(hosts)
}

function* checkSameCluster(hosts: readonly HostFacts[]): RuleResults {
  const members = filterMembers(hosts)
  const [first] = members
  if (first === undefined) return
  const otherClusterMember = members.find(({ agent }) => agent.clusterKey !== first.agent.clusterKey)
  if (otherClusterMember !== undefined)
    return yield { code: 'two-clusters', hosts: labelsOf([first, otherClusterMember]) }
  if (hosts.length > 1 && first.agent.clusterKey === undefined)
    yield { code: 'no-cluster-key', host: first.label }
  for (const [node, same] of Map.groupBy(members, ({ agent }) => agent.node))
    if (same.length > 1) yield { code: 'same-member', hosts: labelsOf(same), node }
}

/**
 * Plans an upgrade for each host that has an older version of Muster, or a build that doesn't speak this
 * protocol. Such a host may describe its state in an older format, which no other rule knows.
 * @returns true if there is such a host, in which case nothing else can be planned until it is upgraded
 */
export function* planProtocolUpgrades(site: Pick<Site, 'facts' | 'hosts'>): RuleResults<boolean> {
  const old = site.hosts.filter(host => needsUpgradeFirst(site.facts, host))
  for (const host of old) yield* planInstall(site, host, [], true)
  if (old.length > 0) yield { code: 'after-upgrade', hosts: labelsOf(old) }
  return old.length > 0
}

export function* planInstall(
  { facts }: Pick<Site, 'facts'>,
  hostFacts: HostFacts,
  packages: string[],
  withMuster: boolean,
): RuleResults {
  const { label: host, system } = hostFacts
  if (!withMuster && packages.length === 0) return
  const isUpgrade = withMuster && system.programs.includes('muster')
  if (isUpgrade && system.muster === undefined) yield { code: 'foreign-muster', host }
  const needsApt = withMuster || packages.some(name => parseRuntimePackageName(name) === undefined)
  if (needsApt && !isSupported(system)) yield { code: 'wrong-system', host, system: system.name }
  else if (!Object.hasOwn(CPUS, system.cpu)) yield { code: 'wrong-cpu', host, cpu: system.cpu }
  if (system.freeKib < FREE_MIB_MIN * 1024) yield { code: 'disk-full', host, mib: FREE_MIB_MIN }
  yield {
    kind: 'install',
    host,
    muster: withMuster ? facts.muster.version : undefined,
    isUpgrade,
    packages,
  }
}

export function needsMusterInstall(
  { facts }: Pick<Site, 'facts'>,
  { muster, system }: HostFacts,
): boolean {
  return muster?.digest !== facts.muster.digest || system.muster?.isBroken === true
}

/**
 * Returns the packages that the application needs on a host and that aren't installed yet.
 * @param builds true if the host builds a static site. A host that only serves the site needs no
 *   language runtime.
 */
export function listMissingPackages(
  { system, destination, muster }: HostFacts,
  isBalancer: boolean,
  application: ApplicationSpec,
  builds = false,
): string[] {
  const {
    services,
    sections: { balancer },
  } = application
  const needsRuntimes = builds || chooseReleasePartForProcesses(application, destination) !== 'site'
  const packages = application.packages.filter(name => needsRuntimes || !parseRuntimePackageName(name))
  const hasContainer = services.some(
    service => isContainer(service) && service.hosts.includes(destination),
  )
  const needs = [
    ['haproxy', 'haproxy', isBalancer],
    [
      'keepalived',
      'keepalived',
      isBalancer && balancer?.address !== undefined && !balancer.failover?.hook,
    ],
    ['docker', 'docker.io', hasContainer],
    ['nft', 'nftables', muster?.agent === undefined],
  ] as const
  return [
    ...needs.flatMap(([program, name, isNeeded]) =>
      isNeeded && !system.programs.includes(program) ? name : [],
    ),
    ...packages.filter(
      name => !system.packages.includes(name) && parseRuntimePackageName(name)?.name !== 'mise',
    ),
  ]
}

function needsUpgradeFirst(facts: Site['facts'], host: HostFacts): boolean {
  const { muster, system } = host
  const isHalfInstalled = system.muster?.isBroken === true && muster?.agent === undefined
  if (muster !== undefined)
    return isHalfInstalled || isNewerVersion(facts.muster.version, muster.version)
  return system.programs.includes('muster') || system.muster !== undefined
}

function findMusterVersion({ muster, system }: HostFacts): string | undefined {
  return (muster ?? system.muster)?.version
}

function isSupported({ name, has }: System): boolean {
  const [system = '', version = 'Infinity'] = name.split(' ').filter(Boolean)
  return Number.parseFloat(version) >= (VERSIONS_MIN[system] ?? Number.NaN) && has.includes('systemd')
}
