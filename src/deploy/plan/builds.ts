/**
 * Plans the builds for a new release. Each part of the application is built once for each kind of host
 * (docs/decisions/0059).
 */
import {
  type ApplicationSpec,
  listBuildCommands,
  findDockerBuild,
  createDownloadCommands,
  chooseHostPorts,
  MISE,
  createReleaseOrigin,
  chooseReleasePartForProcesses,
  saltedHash,
  listSitePaths,
  withAddresses,
} from '../../application/index.ts'
import { isDatabase } from '../../replicas/applications/index.ts'
import { type Origin, releaseNameOf, type Volume } from '../../replicas/applications/schema.ts'
import { planBuildDatabases } from './build-databases.ts'
import { type DeployIntent, type HostFacts, labelsOf, type Member } from './facts.ts'
import { planInstall } from './hosts.ts'
import { listBuildHosts, withBackupHosts } from './secrets.ts'
import { type Site, willBeBalancer } from './site.ts'
import type { RuleResults, Step } from './steps.ts'
import {
  isTreeOnAnyMember,
  toTreeKey,
  describeHostKindForBuild,
  type NeededPart,
  listNeededReleaseParts,
  type Target,
  buildTarget,
  withSiteAddresses,
} from './targets.ts'
import { planVolumes, findTransfer, listUsedVolumes } from './volume-rules.ts'

export function* planBuilds(site: Site, intent: DeployIntent): RuleResults<Target> {
  const { application, history, facts } = site
  const { source, isClean } = intent
  const previousSalt =
    history.releases[0]?.origin.salt ?? site.members.find(({ agent }) => agent.salt)?.agent.salt
  // The salt is hashed into the name of every build result. A clean deploy uses a new salt, so that no
  // earlier result has a matching name and everything is rebuilt.
  const salt = (isClean ? undefined : previousSalt) ?? facts.fresh.salt
  const others = site.members
    .flatMap(({ agent }) => agent.applications)
    .filter(({ name }) => name !== application.name)
  const volumes = yield* planVolumes(site, application)
  const ports = chooseHostPorts(
    application,
    computeRunningPorts(site, volumes),
    others.flatMap(other => other.ports),
  )
  const addressed = {
    ...site,
    application: withCurrentAddresses(site, ports),
    unaddressed: withAddresses(application, ports, () => ''),
  }
  const { trees, steps } = yield* planTrees(site, addressed, intent, salt)
  const releaseWithSameCode = history.releases.find(
    past => past.isTrusted && past.origin.code === source.digest,
  )
  const commit = releaseWithSameCode === undefined ? source.commit : releaseWithSameCode.origin.commit
  const fileSalt = history.releases.find(past => past.origin.fileSalt)?.origin.fileSalt ?? salt
  const origin = {
    ...createReleaseOrigin({ ...application, commit }, salt, source.digest),
    trees,
    ports,
    fileSalt,
  }
  // A build may read from a database, so restore the snapshots before building. Restoring them needs a
  // temporary release that contains only the databases.
  const isLoading =
    site.transfers.length > 0 && site.transfers.every(({ source: from }) => from.kind === 'snapshot')
  if (isLoading && steps.some(({ kind }) => kind === 'build')) {
    const others = application.services.flatMap(service => (isDatabase(service) ? [] : service.name))
    const name = releaseNameOf(saltedHash(facts.fresh.salt, 'load'))
    yield { code: 'after-loading' }
    return { ...buildTarget(site, name, {}, origin, volumes, others), onlyLoads: true }
  }
  yield* planBuildSteps(site, steps, origin, volumes)
  const digests = [
    ...origin.services.map(({ digest }) => digest),
    ...Object.values(source.secretDigests),
    ...Object.entries(origin.downloads ?? {}),
  ]
  const name = saltedHash(salt, [
    origin.code,
    origin.packages,
    origin.sections,
    digests,
    origin.isIsolated,
  ])
  return buildTarget(site, releaseNameOf(name), source, origin, volumes)
}

/**
 * Chooses a file tree for each part of the release and each kind of host, and returns the steps that
 * create the missing trees. Hosts are of the same kind if they can share a build, for example because
 * they have the same CPU and libraries.
 * @param addressed the site, with the databases' addresses filled in
 */
function* planTrees(
  site: Site,
  addressed: AddressedSite,
  intent: DeployIntent,
  salt: string,
): RuleResults<{ trees: Origin['trees']; steps: Step[] }> {
  const buildHosts = listBuildHosts(site.application, intent.skipped)
  const trees: Origin['trees'] = {}
  const steps: Step[] = []
  for (const [part, needs] of Map.groupBy(
    listNeededReleaseParts(site, withBackupHosts(addressed.application)),
    need => need.part,
  )) {
    for (const need of needs) {
      const { tree, step } = planTree(addressed, intent, need, salt)
      if (step?.kind === 'build' && !buildHosts.includes(step.host))
        yield { code: 'no-build-host', hosts: labelsOf(need.hosts), kind: need.kind }
      trees[toTreeKey(need)] = tree
      if (step) steps.push(step)
    }
    const unbuilt = needs.filter(need => trees[toTreeKey(need)]?.endsWith(UNBUILT))
    if (unbuilt.length > 1)
      yield {
        code: 'several-builds',
        part,
        kinds: unbuilt.map(({ kind, hosts }) => ({ kind, hosts: labelsOf(hosts) })),
      }
  }
  return { trees, steps }
}

/**
 * Yields the steps from `planTrees` in order, together with the tools and databases that the builds
 * need.
 */
function* planBuildSteps(
  site: Site,
  steps: readonly Step[],
  origin: Origin,
  volumes: Volume[],
): RuleResults {
  for (const host of site.application.downloads ? site.members : [])
    if (
      !host.system.packages.includes(MISE) &&
      steps.some(step => step.kind === 'build' && step.host === host.label)
    )
      yield* planInstall(site, host, [MISE], false)
  for (const step of steps)
    if (step.kind === 'build') {
      const databases = planBuildDatabases(site, origin, volumes)
      yield {
        ...step,
        databases: databases.flatMap(({ services }) => services),
        input: { ...step.input, databases },
      }
    } else if (step.kind !== 'take-site') yield step
  yield* steps.filter(({ kind }) => kind === 'take-site')
}

/**
 * Returns the application with the databases' current addresses filled in. A build runs before any data
 * is moved, so it must connect to the hosts that the databases are still on.
 */
function withCurrentAddresses(
  site: Pick<Site, 'application' | 'members' | 'trustedMembers' | 'named' | 'transfers'>,
  ports: Origin['ports'],
): ApplicationSpec {
  const { application, members } = site
  const services = application.services.map(service => {
    const { formerHost } =
      listUsedVolumes([service]).flatMap(use => findTransfer(site, use) ?? [])[0] ?? {}
    const former = members.find(({ label }) => label === formerHost)
    return former && service.hosts.length === 1 ? { ...service, hosts: [former.destination] } : service
  })
  const addressed = withSiteAddresses(site, { ...application, services }, ports)
  const placed = addressed.services.map((service, index) => ({
    ...service,
    hosts: application.services[index]?.hosts ?? [],
  }))
  return { ...addressed, services: placed }
}

/**
 * Returns the host ports of the running release, by service. A renamed database inherits the port of
 * its old name, so that the running release can still reach it.
 */
function computeRunningPorts(
  { application, history, volumes: known }: Pick<Site, 'application' | 'history' | 'volumes'>,
  volumes: readonly Volume[],
): Record<string, number> {
  const ports = { ...history.releases[0]?.origin.ports }
  const services = application.services.map(({ name }) => name)
  for (const { name, host, users } of volumes) {
    const before = known.find(old => old.name === name && old.host === host)?.users ?? []
    const gone = before.find(({ service }) => service in ports && !services.includes(service))
    const successor = users.find(({ service, isDatabase }) => isDatabase && !(service in ports))
    if (gone && successor) ports[successor.service] = ports[gone.service] as number
  }
  return ports
}

/** A placeholder for the digest of a build's output, for use before the build has run. */
const UNBUILT = '0'.repeat(32)

type AddressedSite = Site & { readonly unaddressed: ApplicationSpec }

/** The name of a tree, and the step that builds it if no host has the tree yet. */
interface PlannedTree {
  readonly tree: string
  readonly step?: Step
}

function planTree(
  site: AddressedSite,
  intent: DeployIntent,
  need: NeededPart,
  salt: string,
): PlannedTree {
  const { source, isClean } = intent
  const { part, kind, hosts } = need
  const image = findDockerBuild(site.application, part)
  if (image !== undefined) {
    const prefix = computeTreePrefix(part, salt, [source.digest, image, kind])
    const input = { ...image, prefix, isClean }
    return reuseOrBuildTree(site, hosts, prefix, {
      kind: 'build-image',
      service: image.builtAs,
      platform: `linux/${kind}`,
      input,
    })
  }
  const builder =
    part === 'site' ? chooseStaticSiteBuilder(site, site.members) : kind && chooseBuilder(site, need)
  if (!builder) return { tree: `${part}.${source.secretDigests[part] ?? source.digest}` }
  const only = part === 'site' ? listSitePaths(site.application) : undefined
  if (
    only === undefined ||
    chooseReleasePartForProcesses(site.application, builder.destination) === 'site'
  )
    return planTreeFromCommands(site, intent, builder, salt, only)
  // Take the static site from the application's build, because a second build could produce different
  // file names.
  const { tree: code } = planTreeFromCommands(site, intent, builder, salt)
  const prefix = computeTreePrefix(part, salt, [code, only])
  const input = { code, commands: [], only, prefix, salt, isClean }
  return reuseOrBuildTree(site, [builder], prefix, { kind: 'take-site', host: builder.label, input })
}

/**
 * Plans the tree that results from running the build commands on `builder`.
 * @param only the paths to keep from the build's output. By default, everything is kept.
 */
function planTreeFromCommands(
  site: AddressedSite,
  { source, isClean }: DeployIntent,
  builder: Member,
  salt: string,
  only?: string[],
): PlannedTree {
  const { application } = site
  const listCommands = (spec: ApplicationSpec) => [
    ...createDownloadCommands(spec, builder.agent.stateDir),
    ...listBuildCommands(spec, builder.agent.stateDir),
  ]
  const commands = listCommands(application)
  // The recipe lists the build's inputs, and a change to it causes a rebuild. It includes the commands'
  // environment variables, because a command can embed them in its output. (A Dockerfile gets no
  // environment variables.) It leaves out the addresses of other services. Otherwise moving a database
  // to a new host would cause a rebuild, and a build that needs the database can't run during the move.
  const recipe = [
    source.digest,
    [application.packages, listCommands(site.unaddressed)],
    only ?? describeHostKindForBuild(application, 'app', builder),
  ]
  const prefix = computeTreePrefix(only ? 'site' : 'app', salt, recipe)
  // Add the Git commit only after the build's name (`prefix`) has been computed, so that another commit
  // with the same code doesn't cause a rebuild.
  const commandsWithCommit = commands.map(each => ({
    ...each,
    env: { SOURCE_COMMIT: source.commit, ...each.env },
  }))
  const build = {
    code: `code.${source.digest}`,
    commands: commandsWithCommit,
    only,
    prefix,
    salt,
    isClean,
  }
  return reuseOrBuildTree(site, [builder], prefix, {
    kind: 'build',
    host: builder.label,
    databases: [],
    input: { build, databases: [] },
  })
}

function computeTreePrefix(part: string, salt: string, recipe: unknown): string {
  return `${part}.${saltedHash(salt, recipe).slice(0, 12)}`
}

function reuseOrBuildTree(
  site: Pick<Site, 'facts' | 'members' | 'history'>,
  hosts: readonly Member[],
  prefix: string,
  step: Step,
): PlannedTree {
  // Look for an existing tree (a directory of built files) to reuse. Normally a tree is only trusted if
  // a load balancer reports it, but the load balancers may have missed the deploy that built it. So
  // also accept a tree that all of `hosts` report. This is safe because those hosts would otherwise
  // build the tree, so they control its contents anyway.
  const vouched = site.history.listTrustedTrees(hosts).filter(name => isTreeOnAnyMember(site, name))
  const tree = [...vouched, ...site.facts.built].find(name => name.startsWith(prefix))
  return tree === undefined ? { tree: `${prefix}.${UNBUILT}`, step } : { tree }
}

/**
 * Chooses the host that builds the static sites, preferring a host that needs the complete build
 * anyway. Returns undefined if no service has a build command.
 */
export function chooseStaticSiteBuilder<Host extends HostFacts>(
  site: Pick<Site, 'intent' | 'application' | 'named'>,
  hosts: readonly Host[],
): Host | undefined {
  const { application } = site
  const having = (part: string) =>
    hosts.filter(({ destination }) => chooseReleasePartForProcesses(application, destination) === part)
  if (!application.services.some(({ build }) => typeof build === 'string')) return undefined
  const allowed = hosts.filter(({ label }) =>
    listBuildHosts(application, site.intent.skipped).includes(label),
  )
  const among = (part: string) => having(part).filter(host => allowed.includes(host))
  return (
    chooseBestBuildHost(site, among('app')) ??
    chooseBestBuildHost(site, among('site')) ??
    chooseBestBuildHost(site, allowed)
  )
}

/**
 * Chooses the host that builds a part of the release. If none of the hosts that need the part is
 * allowed to build, it chooses another host whose builds are compatible with them (see
 * `describeHostKindForBuild`).
 */
function chooseBuilder(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'named'>,
  { part, kind, hosts }: NeededPart,
): Member | undefined {
  const preferred = chooseBestBuildHost(site, hosts)
  if (listBuildHosts(site.application, site.intent.skipped).includes(preferred?.label ?? ''))
    return preferred
  const other = chooseStaticSiteBuilder(site, site.members)
  return other && describeHostKindForBuild(site.application, part, other) === kind ? other : preferred
}

/**
 * Chooses the most suitable of `hosts` to run a build. It prefers a host that runs the services being
 * built, since that host has their secrets anyway. It avoids hosts with a database, because a build can
 * starve the database of resources.
 */
function chooseBestBuildHost<Host extends HostFacts>(
  site: Pick<Site, 'intent' | 'application' | 'named'>,
  hosts: readonly Host[],
): Host | undefined {
  const { services } = site.application
  const built = services.filter(({ build }) => typeof build === 'string')
  const databases = services.filter(isDatabase)
  const allowed = listBuildHosts(site.application, site.intent.skipped)
  const computeCost = (host: Host) => {
    const runs = ({ hosts: own }: (typeof services)[number]) => own.includes(host.destination)
    const hasDatabase = host.muster?.agent?.hasDatabase || databases.some(runs)
    const foreign = built.filter(service => !runs(service)).length
    return (
      (allowed.includes(host.label) ? 0 : 10_000) +
      (foreign === built.length ? 1_000 : foreign * 2) +
      (hasDatabase ? 500 : 0) +
      Number(willBeBalancer(site, host))
    )
  }
  return hosts.toSorted((a, b) => computeCost(a) - computeCost(b))[0]
}
