/**
 * Plans the builds for a new release. Each part of the application is built once for each kind of host
 * (docs/decisions/0059).
 */
import {
  type ApplicationSpec,
  buildCommandsOf,
  dockerBuildOf,
  downloadCommandsOf,
  hostPortsFor,
  MISE,
  originOf,
  processPartOf,
  saltedHash,
  sitePathsOf,
  withAddresses,
} from '../../application/index.ts'
import { groupBy } from '../../base/tools/index.ts'
import { isDatabase } from '../../replicas/applications/index.ts'
import { type Origin, releaseNameOf, type Volume } from '../../replicas/applications/schema.ts'
import { buildDatabasesOf } from './build-databases.ts'
import { type DeployIntent, type HostFacts, labelsOf, type Member } from './facts.ts'
import { planInstall } from './hosts.ts'
import { buildHostsOf, withStandbys } from './secrets.ts'
import { type Site, willBalance } from './site.ts'
import type { Findings, Step } from './steps.ts'
import {
  hasTree,
  keyOf,
  kindOf,
  type Need,
  needsOf,
  type Target,
  targetOf,
  withSiteAddresses,
} from './targets.ts'
import { planVolumes, transferOf, usesIn } from './volumes.ts'

export function* planBuilds(site: Site, intent: DeployIntent): Findings<Target> {
  const { application, history, facts } = site
  const { source, isClean } = intent
  const known =
    history.releases[0]?.origin.salt ?? site.members.find(({ agent }) => agent.salt)?.agent.salt
  // A new salt changes every tree's name, which forces a rebuild.
  const salt = (isClean ? undefined : known) ?? facts.fresh.salt
  const others = site.members
    .flatMap(({ agent }) => agent.applications)
    .filter(({ name }) => name !== application.name)
  const volumes = yield* planVolumes(site, application)
  const ports = hostPortsFor(
    application,
    runningPortsOf(site, volumes),
    others.flatMap(other => other.ports),
  )
  const addressed = {
    ...site,
    application: withPresentAddresses(site, ports),
    unaddressed: withAddresses(application, ports, () => ''),
  }
  const buildHosts = buildHostsOf(application, intent.skipped)
  const trees: Origin['trees'] = {}
  const steps: Step[] = []
  for (const [part, needs] of groupBy(
    needsOf(site, withStandbys(addressed.application)),
    need => need.part,
  )) {
    for (const need of needs) {
      const { tree, step } = planTree(addressed, intent, need, salt)
      if (step?.kind === 'build' && !buildHosts.includes(step.host))
        yield { code: 'no-build-host', hosts: labelsOf(need.hosts), kind: need.kind }
      trees[keyOf(need)] = tree
      if (step) steps.push(step)
    }
    const unbuilt = needs.filter(need => trees[keyOf(need)]?.endsWith(UNBUILT))
    if (unbuilt.length > 1)
      yield {
        code: 'several-builds',
        part,
        kinds: unbuilt.map(({ kind, hosts }) => ({ kind, hosts: labelsOf(hosts) })),
      }
  }
  const same = history.releases.find(past => past.isTrusted && past.origin.code === source.digest)
  const commit = same === undefined ? source.commit : same.origin.commit
  const fileSalt = history.releases.find(past => past.origin.fileSalt)?.origin.fileSalt ?? salt
  const origin = {
    ...originOf({ ...application, commit }, salt, source.digest),
    trees,
    ports,
    fileSalt,
  }
  // A build may read from a database, so snapshots are loaded before building. This needs a temporary
  // release that contains only the databases.
  const isLoading =
    site.transfers.length > 0 && site.transfers.every(({ source: from }) => from.kind === 'snapshot')
  if (isLoading && steps.some(({ kind }) => kind === 'build')) {
    const others = application.services.flatMap(service => (isDatabase(service) ? [] : service.name))
    const name = releaseNameOf(saltedHash(facts.fresh.salt, 'load'))
    yield { code: 'after-loading' }
    return { ...targetOf(site, name, {}, origin, volumes, others), onlyLoads: true }
  }
  for (const host of application.downloads ? site.members : [])
    if (
      !host.system.packages.includes(MISE) &&
      steps.some(step => step.kind === 'build' && step.host === host.label)
    )
      yield* planInstall(site, host, [MISE], false)
  for (const step of steps)
    if (step.kind === 'build') {
      const databases = buildDatabasesOf(site, origin, volumes)
      yield {
        ...step,
        databases: databases.flatMap(({ services }) => services),
        input: { ...step.input, databases },
      }
    } else if (step.kind !== 'take-site') yield step
  yield* steps.filter(({ kind }) => kind === 'take-site')
  const digests = [
    ...origin.services.map(({ digest }) => digest),
    ...Object.values(source.secretDigests),
    ...Object.entries(origin.downloads ?? {}),
  ]
  const name = saltedHash(salt, [origin.code, origin.packages, origin.sections, digests])
  return targetOf(site, releaseNameOf(name), source, origin, volumes)
}

/**
 * Returns the application with the databases' current addresses filled in. A build runs before any data
 * is moved, so it must connect to the hosts that the databases are still on.
 */
function withPresentAddresses(
  site: Pick<Site, 'application' | 'members' | 'witnesses' | 'named' | 'transfers'>,
  ports: Origin['ports'],
): ApplicationSpec {
  const { application, members } = site
  const services = application.services.map(service => {
    const { formerHost } = usesIn([service]).flatMap(use => transferOf(site, use) ?? [])[0] ?? {}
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
function runningPortsOf(
  { application, history, volumes: known }: Pick<Site, 'application' | 'history' | 'volumes'>,
  volumes: readonly Volume[],
): Record<string, number> {
  const ports = { ...history.releases[0]?.origin.ports }
  const services = application.services.map(({ name }) => name)
  for (const { name, host, users } of volumes) {
    const before = known.find(old => old.name === name && old.host === host)?.users ?? []
    const gone = before.find(({ service }) => service in ports && !services.includes(service))
    const heir = users.find(({ service, isDatabase }) => isDatabase && !(service in ports))
    if (gone && heir) ports[heir.service] = ports[gone.service] as number
  }
  return ports
}

/** A placeholder for the digest of a tree that hasn't been built yet. */
const UNBUILT = '0'.repeat(32)

type AddressedSite = Site & { readonly unaddressed: ApplicationSpec }

/** The name of a tree, and the step that builds it if no host has the tree yet. */
interface PlannedTree {
  readonly tree: string
  readonly step?: Step
}

function planTree(site: AddressedSite, intent: DeployIntent, need: Need, salt: string): PlannedTree {
  const { source, isClean } = intent
  const { part, kind, hosts } = need
  const image = dockerBuildOf(site.application, part)
  if (image !== undefined) {
    const prefix = prefixOf(part, salt, [source.digest, image, kind])
    const input = { ...image, prefix, isClean }
    return unlessKnown(site, hosts, prefix, {
      kind: 'build-image',
      service: image.builtAs,
      platform: `linux/${kind}`,
      input,
    })
  }
  const builder =
    part === 'site' ? siteBuilderOf(site, site.members) : kind && chooseBuilder(site, need)
  if (!builder) return { tree: `${part}.${source.secretDigests[part] ?? source.digest}` }
  const only = part === 'site' ? sitePathsOf(site.application) : undefined
  if (only === undefined || processPartOf(site.application, builder.destination) === 'site')
    return planCommands(site, intent, builder, salt, only)
  // Take the static site from the application's build, because a second build could produce different
  // file names.
  const { tree: code } = planCommands(site, intent, builder, salt)
  const prefix = prefixOf(part, salt, [code, only])
  const input = { code, commands: [], only, prefix, salt, isClean }
  return unlessKnown(site, [builder], prefix, { kind: 'take-site', host: builder.label, input })
}

/**
 * Plans the tree that results from running the build commands on `builder`.
 * @param only the paths to keep from the build's output. By default, everything is kept.
 */
function planCommands(
  site: AddressedSite,
  { source, isClean }: DeployIntent,
  builder: Member,
  salt: string,
  only?: string[],
): PlannedTree {
  const { application } = site
  const commandsOf = (spec: ApplicationSpec) => [
    ...downloadCommandsOf(spec, builder.agent.stateDir),
    ...buildCommandsOf(spec, builder.agent.stateDir),
  ]
  const commands = commandsOf(application)
  // The recipe includes the commands' environment variables, because a command can embed them in its
  // output. (A Dockerfile gets no environment variables.) The addresses of other services are left out,
  // because a build that needs its database can't run while that database is moving to a new host.
  const recipe = [
    source.digest,
    [application.packages, commandsOf(site.unaddressed)],
    only ?? kindOf(application, 'app', builder),
  ]
  const prefix = prefixOf(only ? 'site' : 'app', salt, recipe)
  // The commit is not part of the tree's name, so that another commit with the same code doesn't cause
  // a rebuild.
  const own = commands.map(each => ({ ...each, env: { SOURCE_COMMIT: source.commit, ...each.env } }))
  const build = { code: `code.${source.digest}`, commands: own, only, prefix, salt, isClean }
  return unlessKnown(site, [builder], prefix, {
    kind: 'build',
    host: builder.label,
    databases: [],
    input: { build, databases: [] },
  })
}

function prefixOf(part: string, salt: string, recipe: unknown): string {
  return `${part}.${saltedHash(salt, recipe).slice(0, 12)}`
}

function unlessKnown(
  site: Pick<Site, 'facts' | 'members' | 'history'>,
  hosts: readonly Member[],
  prefix: string,
  step: Step,
): PlannedTree {
  // Also accept the trees that `hosts` report, because the load balancers may have missed the deploy
  // that built them. This is safe because a host that builds a tree controls its contents anyway.
  const vouched = site.history.trees(hosts).filter(name => hasTree(site, name))
  const tree = [...vouched, ...site.facts.built].find(name => name.startsWith(prefix))
  return tree === undefined ? { tree: `${prefix}.${UNBUILT}`, step } : { tree }
}

/**
 * Chooses the host that builds the static sites, preferring a host that needs the complete build
 * anyway. Returns undefined if no service has a build command.
 */
export function siteBuilderOf<Host extends HostFacts>(
  site: Pick<Site, 'intent' | 'application' | 'named'>,
  hosts: readonly Host[],
): Host | undefined {
  const { application } = site
  const having = (part: string) =>
    hosts.filter(({ destination }) => processPartOf(application, destination) === part)
  if (!application.services.some(({ build }) => typeof build === 'string')) return undefined
  const allowed = hosts.filter(({ label }) =>
    buildHostsOf(application, site.intent.skipped).includes(label),
  )
  const among = (part: string) => having(part).filter(host => allowed.includes(host))
  return builderFor(site, among('app')) ?? builderFor(site, among('site')) ?? builderFor(site, allowed)
}

/**
 * Chooses the host that builds a part. If none of the hosts that need the part is allowed to build,
 * another host of the same kind is used.
 */
function chooseBuilder(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'named'>,
  { part, kind, hosts }: Need,
): Member | undefined {
  const own = builderFor(site, hosts)
  if (buildHostsOf(site.application, site.intent.skipped).includes(own?.label ?? '')) return own
  const other = siteBuilderOf(site, site.members)
  return other && kindOf(site.application, part, other) === kind ? other : own
}

/**
 * Chooses the most suitable of `hosts` to run a build. It prefers a host that runs the services being
 * built, since that host has their secrets anyway. It avoids hosts with a database, because a build can
 * starve the database of resources.
 */
function builderFor<Host extends HostFacts>(
  site: Pick<Site, 'intent' | 'application' | 'named'>,
  hosts: readonly Host[],
): Host | undefined {
  const { services } = site.application
  const built = services.filter(({ build }) => typeof build === 'string')
  const databases = services.filter(isDatabase)
  const allowed = buildHostsOf(site.application, site.intent.skipped)
  const costOf = (host: Host) => {
    const runs = ({ hosts: own }: (typeof services)[number]) => own.includes(host.destination)
    const hasDatabase = host.muster?.agent?.hasDatabase || databases.some(runs)
    const foreign = built.filter(service => !runs(service)).length
    return (
      (allowed.includes(host.label) ? 0 : 10_000) +
      (foreign === built.length ? 1_000 : foreign * 2) +
      (hasDatabase ? 500 : 0) +
      Number(willBalance(site, host))
    )
  }
  return hosts.toSorted((a, b) => costOf(a) - costOf(b))[0]
}
