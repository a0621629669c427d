/**
 * Copies the active releases of the cluster's other applications ("neighbors") to a new host or a new
 * load balancer. The releases are relayed from host to host through the user's machine, so their
 * repositories aren't needed. A problem with a neighbor never stops this deploy.
 */
import { recreateApplication, restrictOriginToHost } from '../../application/index.ts'
import { toShortName } from '../../cluster/tags/tags.ts'
import { listAffectedDatabases } from '../../replicas/applications/index.ts'
import type { ApplicationSummary } from '../protocol/survey.ts'
import { isRunningBalancer } from './balancers.ts'
import { labelsOf, type Member } from './facts.ts'
import type { PastRelease } from './history.ts'
import { listMissingPackages } from './hosts.ts'
import { listIpsWithStatus, type Site, buildSite, willBeBalancer } from './site.ts'
import type { Copy, RuleResults } from './steps.ts'
import { isTreeOnAnyMember, toTreeKey, listNeededReleaseParts, buildTarget } from './targets.ts'

export function* planOtherApplications(
  site: Pick<Site, 'intent' | 'facts' | 'application' | 'members' | 'trustedMembers'>,
): RuleResults {
  for (const { summary, lacking, isRouted } of listOtherApplications(site)) {
    const { name: application } = summary
    const lacks = site.members.flatMap(host =>
      lacking.includes(host) ? [] : (findApplicationOnHost(host, application)?.lacks ?? []),
    )
    if (lacking.length > 0 && !isRouted) yield { code: 'neighbour-without-routes', application }
    else if (lacking.length > 0) lacks.push(...(yield* planApplicationCopies(site, summary, lacking)))
    if (lacks.length > 0)
      yield { code: 'neighbour-incomplete', application, lacks: [...new Set(lacks)] }
  }
}

/**
 * Returns the names of the cluster's other applications that have to be copied to at least one host.
 * The list is empty until every host runs an agent with its planned role (load balancer or not).
 */
export function listApplicationsToCopy(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
): string[] {
  const isSetUp = site.hosts.every(
    host => host.muster?.agent?.isBalancer === willBeBalancer(site, host),
  )
  const wanted = isSetUp
    ? listOtherApplications(site).filter(({ lacking, isRouted }) => lacking.length > 0 && isRouted)
    : []
  return wanted.map(({ summary }) => summary.name)
}

/**
 * Lists the cluster's other applications, and the hosts that lack each of them. If no load balancer has
 * routes for an application, it is reported but never copied, because a compromised host could have
 * invented it in order to take over domains.
 */
function listOtherApplications(site: Pick<Site, 'application' | 'members' | 'trustedMembers'>) {
  const { members, application } = site
  const routed = members
    .flatMap(({ agent }) => (agent.isBalancer ? agent.applications : []))
    .filter(({ hasRoutes }) => hasRoutes)
  const known = [...routed, ...members.flatMap(({ agent }) => agent.applications)]
  return [...Map.groupBy(known, ({ name }) => name).values()].flatMap(([summary]) =>
    summary === undefined || summary.name === application.name
      ? []
      : {
          summary,
          lacking: members.filter(host => lacksApplication(site, host, summary)),
          isRouted: routed.includes(summary),
        },
  )
}

/**
 * Returns true if a host should have an application but doesn't, or if it is a load balancer that lacks
 * the application's routes.
 */
function lacksApplication(
  site: Pick<Site, 'members' | 'trustedMembers'>,
  host: Member,
  summary: ApplicationSummary,
): boolean {
  const { trustedMembers, members } = site
  const { isBalancer, applications } = host.agent
  const own = findApplicationOnHost(host, summary.name)
  if (own !== undefined) return isBalancer && !own.hasRoutes
  if (findLabelInApplication(site, summary, host) !== undefined) return true
  // A new load balancer also needs the application if one of the application's own load balancers is
  // lost.
  const alive = trustedMembers
    .flatMap(({ agent }) => agent.members)
    .filter(({ status }) => status === 'alive')
  const isAlive = (ip: string) =>
    [...alive, ...members.map(({ agent }) => agent)].some(other => other.ip === ip && other.isBalancer)
  return (
    isBalancer && applications.every(({ hasRoutes }) => !hasRoutes) && !summary.balancers.every(isAlive)
  )
}

/**
 * Plans the steps that copy another application to the hosts that lack it.
 * @returns the parts of the application that those hosts will still lack afterward
 */
function* planApplicationCopies(
  currentSite: Pick<Site, 'intent' | 'facts' | 'members' | 'trustedMembers'>,
  summary: ApplicationSummary,
  lacking: readonly Member[],
): RuleResults<string[]> {
  const { name: application } = summary
  const site = buildOtherApplicationSite(currentSite, summary, lacking)
  const past = site.history.releases.find(
    ({ deploy, host }) => deploy.number === host.agent.application.inCluster?.number,
  )
  const lacks: string[] = []
  for (const { label: host, agent } of lacking) {
    const member = site.members.find(other => other.agent.node === agent.node)
    const input =
      member && past?.isTrusted && past.hasRoutes ? buildReleaseCopy(site, past, member) : undefined
    if (input !== undefined || currentSite.facts.neighbors[application] === undefined)
      yield { kind: 'copy', host, application, input }
    else yield { code: 'neighbour-not-copied', host, application, problem: undefined }
    lacks.push(...(input?.delivery.release.lacks ?? []))
  }
  return lacks
}

/**
 * Builds the `Site` of another application. Its `muster.yaml` may use different labels for the same
 * hosts. Its load balancers are taken to be the ones that this deploy has already verified.
 */
function buildOtherApplicationSite(
  site: Pick<Site, 'intent' | 'facts' | 'members' | 'trustedMembers'>,
  summary: ApplicationSummary,
  lacking: readonly Member[],
): Site {
  const { intent, facts, members } = site
  const { name } = summary
  const hosts = members.flatMap(host => {
    const label =
      findLabelInApplication(site, summary, host) ?? `${host.label} of ${intent.application.name}`
    const told = facts.neighbors[name]?.[host.label]
    if (!host.muster || !told || !(lacking.includes(host) || findApplicationOnHost(host, name)))
      return []
    const { application, releases, trees, running } = told
    const muster = { ...host.muster, agent: { ...host.agent, application, releases, trees, running } }
    return { ...host, destination: label, label, muster }
  })
  const labels = new Set([...Object.keys(summary.hosts), ...labelsOf(hosts)])
  const balancers = labelsOf(hosts.filter(isRunningBalancer))
  const application = {
    ...intent.application,
    name,
    hosts: [...labels].map(destination => ({ destination })),
    balancers,
  }
  return buildSite({ ...intent, application }, { ...facts, hosts })
}

/**
 * Builds the copy of another application's release for one host. It omits the services that have
 * volumes, and those whose settings or files are no longer available. Returns undefined if the copy
 * would restart a database.
 */
function buildReleaseCopy(
  site: Pick<Site, 'application' | 'members' | 'trustedMembers' | 'named' | 'history'>,
  past: PastRelease,
  host: Member,
): Copy | undefined {
  const { history } = site
  const { label, agent } = host
  const services = past.origin.services.map(service => ({
    ...service,
    // A service without `hosts` runs on all the hosts that the release `past` had. A load balancer that
    // was added later to replace a lost one isn't among those hosts, so it runs no services.
    hosts: service.hosts ?? Object.keys(past.ips),
    written: history.findServiceSettings(past, service) ?? service.written,
  }))
  const origin = { ...past.origin, services, secrets: history.collectSecrets(past) }
  const application = recreateApplication(origin, site.application)
  const hasFiles = listNeededReleaseParts(site, application).every(
    need => !need.hosts.includes(host) || isTreeOnAnyMember(site, origin.trees[toTreeKey(need)]),
  )
  const present = Object.keys(agent.releases[0]?.settings.services ?? {}).map(toShortName)
  const omitted = services
    .filter(({ name, hosts }) => hosts.includes(label) && !present.includes(name))
    .filter(service => !hasFiles || service.hasVolumes || !history.findServiceSettings(past, service))
    .map(({ name }) => name)
  const { release: whole, assets } = buildTarget(
    site,
    past.name,
    past.deploy,
    origin,
    past.volumes,
    omitted,
  ).partOf(host)
  const hasMoved = ![undefined, agent.ip].includes(past.ips[label])
  const lacks = [...omitted, ...(hasMoved ? [`the new address of ${label}`] : [])]
  const release = {
    ...whole,
    // A new load balancer isn't one of the application's hosts, so it can't be a backup host either.
    ...(!Object.hasOwn(past.ips, label) &&
      whole.origin && {
        origin: restrictOriginToHost(whole.origin, {
          destination: label,
          isBalancer: agent.isBalancer,
        }),
        standbyTrees: undefined,
      }),
    hosts: past.ips,
    balancers: past.balancers,
    ...(lacks.length > 0 && { lacks }),
  }
  const { release: id, number, commit, subject, user } = past.deploy
  // An application's database may only be restarted by a deploy of that application.
  if (agent.running && listAffectedDatabases(agent.running, release).length > 0) return undefined
  return {
    packages: listMissingPackages(host, agent.isBalancer, application),
    delivery: { id, release, assets, keepsDatabases: false, salt: origin.salt, isClean: false },
    offer:
      agent.application.complete[0]?.number === number
        ? undefined
        : { release: id, number, commit, subject, user },
  }
}

function findApplicationOnHost({ agent }: Member, name: string): ApplicationSummary | undefined {
  return agent.applications.find(other => other.name === name)
}

/**
 * Returns the label that another application's `muster.yaml` uses for a host, or undefined if the host
 * isn't one of that application's hosts.
 */
function findLabelInApplication(
  site: Pick<Site, 'trustedMembers'>,
  { hosts }: ApplicationSummary,
  { label, agent }: Member,
): string | undefined {
  // Two applications can use the same label for different machines, so prefer to match by IP address.
  // Match by label only if no live member has the address that the application recorded for that label.
  const isReplaced =
    Object.hasOwn(hosts, label) && !listIpsWithStatus(site, 'alive').includes(hosts[label] ?? '')
  return Object.keys(hosts).find(name => hosts[name] === agent.ip) ?? (isReplaced ? label : undefined)
}
