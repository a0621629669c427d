/**
 * Describes the applications on this load balancer: their releases, their deploys, and their replicas
 * on all hosts.
 */
import {
  filterAlertsByScope,
  type ApplicationReport,
  type ApplicationStatus,
  sumRequestCounts,
  NotFoundError,
  type ReportApplication,
  type ReportDeploy,
  type ReportMoment,
  type ReportPool,
  type ReportReplica,
  type ReportService,
  type ScheduleReport,
  summarizeReport,
  type VolumeReport,
} from '../../../cluster/api/index.ts'
import type { EventLog, EventLogRecord } from '../../../base/event-log/index.ts'
import type { Scope } from '../../../base/tools/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import { toFullName } from '../../../cluster/tags/tags.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import { listDomainChanges } from '../../../replicas/applications/index.ts'
import { EMPTY_RELEASE, type Release, releaseNameOf } from '../../../replicas/applications/schema.ts'
import type { HostFacts } from '../responses.ts'
import type { Builds } from './builds.ts'

interface ApplicationListDeps {
  readonly serf: Pick<Serf, 'members'>
  readonly peers: Pick<Peers, 'askEach'>
  readonly eventLog: Pick<EventLog, 'read' | 'listeners'>
  readonly builds: Pick<Builds, 'listAsDeploys'>
  readonly reports: () => readonly ApplicationReport[]
  readonly schedules: () => readonly ScheduleReport[]
  readonly volumes: () => readonly VolumeReport[]
  /**
   * Reads a release from disk.
   * @throws if the release's file can't be read
   */
  readonly readRelease: (application: string, id: string) => Release
  readonly ports: () => {
    readonly httpPort: number | undefined
    readonly httpsPort: number | undefined
  }
}

const DEPLOYS_MAX = 10
/** When the agent starts, it searches this many command records in the event log for deploys. */
const RECORDS_MAX = 1_000
const PEER_TIMEOUT_MS = 3_000

export class ApplicationList {
  readonly #deps: ApplicationListDeps
  /** The deploys found in the event log, by application, newest first. */
  readonly #recorded = new Map<string, readonly ReportDeploy[]>()
  /**
   * A cache of each application's active release. A release's file never changes, and the report is
   * built many times per second.
   */
  readonly #releases = new Map<string, { readonly id: string; readonly release: Release }>()

  constructor(deps: ApplicationListDeps) {
    this.#deps = deps
  }

  async start(scope: Scope): Promise<void> {
    const { eventLog } = this.#deps
    for (const record of (await eventLog.read({ kinds: ['command'], limit: RECORDS_MAX })).records)
      this.#addDeployRecord(record, { isOld: true })
    scope.defer(eventLog.listeners.add(record => this.#addDeployRecord(record, { isOld: false })))
  }

  /** Lists the applications, or returns undefined if there are none. */
  list(): ReportApplication[] | undefined {
    const all = this.#deps.reports().flatMap(own => this.#describeForDashboard(own) ?? [])
    return all.length === 0 ? undefined : all
  }

  /**
   * Lists the sites to which a request can be sent. Wildcard domains are left out, because they don't
   * name a specific site.
   */
  sites({ scale = [] }: Pick<ReportMoment['report'], 'scale'>) {
    return this.#deps.reports().flatMap(own =>
      this.#listDomains(own)
        .filter(({ url }) => !url.includes('*'))
        .map(site => ({
          ...site,
          application: own.name,
          mayWake: scale.some(({ pool, min }) => pool === site.pool && min === 0),
        })),
    )
  }

  /**
   * Builds the response to `GET /v1/application`, and queries the application's hosts for their
   * services.
   * @throws NotFoundError if this load balancer doesn't have the application, or missed a restore of it
   */
  async fetchStatus(name: string, { report, traffic }: ReportMoment): Promise<ApplicationStatus> {
    const applicationReport = this.#deps.reports().find(other => other.name === name)
    const application = applicationReport && this.#describeForDashboard(applicationReport)
    if (applicationReport === undefined || application === undefined)
      throw new NotFoundError(`${report.node} has no such application`)
    if (applicationReport.isFenced)
      throw new NotFoundError(
        `${report.node} missed a restore of this application. Use another load balancer`,
      )
    const scope = { name, pools: application.pools, application: name }
    const hosts = this.#listHosts(applicationReport)
    const asked = hosts.filter(({ isAlive }) => isAlive).map(host => host.name)
    const { peers } = this.#deps
    const [facts, { responses: usage }] = await Promise.all([
      peers.askEach(asked, 'GET /internal/facts', {}, { timeoutMs: PEER_TIMEOUT_MS }),
      peers.askEach(
        asked,
        'GET /internal/own-usage',
        { application: name },
        { timeoutMs: PEER_TIMEOUT_MS },
      ),
    ])
    const findVolumeBytes = (volume: VolumeReport) =>
      usage
        .get(hosts.find(({ label }) => label === volume.host)?.name ?? '')
        ?.volumes?.find(each => each.name === volume.name)?.bytes
    const isScaledToZero = (pool: string) =>
      report.scale?.some(each => each.pool === pool && each.min === 0 && each.desired === 0)
    return {
      ...application,
      summary: summarizeReport({ ...report, recent: traffic?.recent }, scope),
      alerts: filterAlertsByScope(report, scope),
      recent: sumRequestCounts(traffic?.recent, application.pools),
      services: this.#listServices(applicationReport, report.pools, facts.responses),
      asleep: this.#listDomains(applicationReport).flatMap(({ pool, url }) =>
        isScaledToZero(pool) ? url : [],
      ),
      usage: hosts.flatMap(({ name: host }) => {
        const { cpus, memoryBytes, diskBytes } = usage.get(host) ?? {}
        return usage.has(host) ? { host, cpus, memoryBytes, diskBytes } : []
      }),
      backups: this.#deps
        .volumes()
        .filter(volume => volume.application === name)
        .map(volume => ({ ...volume, bytes: findVolumeBytes(volume) })),
      deploys: this.#listDeploys(applicationReport),
    }
  }

  /**
   * Adds the deploy in an event log record to the list of deploys. Other records are ignored.
   * @param isOld true if a previous agent wrote the record. If such a record says that the deploy is
   *   running, its outcome is listed as `unknown`. A deploy that really is still running will produce a
   *   new record.
   */
  #addDeployRecord(record: EventLogRecord, { isOld }: { isOld: boolean }): void {
    if (record.kind !== 'command' || record.deploy === undefined) return
    const { application, number, offer, reason, buildLines } = record.deploy
    const known = this.#recorded.get(application) ?? []
    // The record of a deploy's end doesn't contain details such as the release (`offer`), so take them
    // from the deploy's earlier record.
    const begun = offer ?? known.find(deploy => deploy.number === number)
    if (begun === undefined) return
    const outcome = isOld && record.deploy.outcome === 'running' ? 'unknown' : record.deploy.outcome
    this.#recorded.set(
      application,
      selectLatestDeploys([...known, { ...begun, number, outcome, reason, buildLines }]),
    )
  }

  /**
   * Lists an application's deploys and builds, newest first. The host's own list of complete deploys
   * takes precedence over what a deploy job reported.
   */
  #listDeploys({ name, complete }: ApplicationReport): ReportDeploy[] {
    const building = this.#deps.builds.listAsDeploys(name)
    const completed = complete.map(
      ({ isLeft, ...deploy }): ReportDeploy => ({
        ...deploy,
        outcome: isLeft ? 'rolled back' : 'complete',
      }),
    )
    return selectLatestDeploys([...(this.#recorded.get(name) ?? []), ...building, ...completed])
  }

  /**
   * Describes an application for the report. Returns undefined if the application was removed or never
   * deployed.
   */
  #describeForDashboard(applicationReport: ApplicationReport): ReportApplication | undefined {
    const [complete] = applicationReport.complete
    const [last] = this.#listDeploys(applicationReport)
    const newer = last?.number === complete?.number ? undefined : last
    const isActive = complete !== undefined && !complete.release.startsWith(EMPTY_RELEASE)
    if (!isActive && newer === undefined) return undefined
    const release = this.#readActiveRelease(applicationReport)
    const isStatic = (pool: string) =>
      Number(
        release?.origin?.services.some(
          ({ name, written }) => written.static && toFullName(applicationReport.name, name) === pool,
        ) ?? 0,
      )
    return {
      name: applicationReport.name,
      domains: this.#listDomains(applicationReport).map(({ url }) => url),
      pools: Object.keys(release?.settings.balancer?.pools ?? {}).sort(
        (a, b) => isStatic(a) - isStatic(b),
      ),
      active: isActive ? selectLatestDeploys([{ ...complete, outcome: 'complete' }])[0] : undefined,
      newer: newer && { ...newer, buildLines: newer.buildLines && [] },
    }
  }

  #listDomains(applicationReport: ApplicationReport): { pool: string; url: string }[] {
    const release = this.#readActiveRelease(applicationReport)
    const { httpPort = 80, httpsPort = 443 } = this.#deps.ports()
    return (release ? listDomainChanges(release) : []).map(({ name, isHttps, pool }) => ({
      pool,
      url: isHttps
        ? buildUrl('https', name, httpsPort === 443 ? '' : `:${httpsPort}`)
        : buildUrl('http', name, httpPort === 80 ? '' : `:${httpPort}`),
    }))
  }

  #readActiveRelease({ name, complete: [active] }: ApplicationReport): Release | undefined {
    if (active === undefined) return undefined
    const id = active.release
    try {
      if (this.#releases.get(name)?.id !== id)
        this.#releases.set(name, { id, release: this.#deps.readRelease(name, id) })
      return this.#releases.get(name)?.release
    } catch {
      return undefined // One of the application's alerts already reports this error.
    }
  }

  #listHosts(applicationReport: ApplicationReport) {
    return Object.entries(this.#readActiveRelease(applicationReport)?.hosts ?? {})
      .map(([label, ip]) => {
        const members = this.#deps.serf.members().filter(member => member.ip === ip)
        const alive = members.find(({ status }) => status === 'alive')
        return { label, name: (alive ?? members[0])?.name ?? label, isAlive: alive !== undefined }
      })
      .sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  #listServices(
    applicationReport: ApplicationReport,
    pools: readonly ReportPool[],
    responses: ReadonlyMap<string, HostFacts>,
  ): ReportService[] {
    const origin = this.#readActiveRelease(applicationReport)?.origin
    const hosts = this.#listHosts(applicationReport)
    const schedules = this.#deps.schedules()
    return (origin?.services ?? []).map(({ name, variables = [], hosts: labels, written }) => {
      const fullName = toFullName(applicationReport.name, name)
      const schedule = schedules.find(({ service }) => service === fullName)
      if (schedule !== undefined) return { name, variables, replicas: [], schedule }
      const replicas = hosts
        .filter(({ label }) => labels?.includes(label) ?? true)
        .flatMap(host => listReplicasOnHost(host.name, responses.get(host.name), fullName, pools))
      const pool = written.settings.pool ?? (written.domains && name)
      return { name, pool: pool && toFullName(applicationReport.name, pool), variables, replicas }
    })
  }
}

/**
 * Returns the latest `DEPLOYS_MAX` deploys, newest first. If several entries have the same deploy
 * number, the last one wins.
 */
function selectLatestDeploys(deploys: readonly ReportDeploy[]): ReportDeploy[] {
  return [...new Map(deploys.map(deploy => [deploy.number, deploy])).values()]
    .sort((a, b) => b.number - a.number)
    .slice(0, DEPLOYS_MAX)
    .map(deploy => ({ ...deploy, release: releaseNameOf(deploy.release) }))
}

/**
 * Lists the replicas of `service` on one host.
 * @param facts undefined if the host did not respond
 */
function listReplicasOnHost(
  host: string,
  facts: HostFacts | undefined,
  service: string,
  pools: readonly ReportPool[],
): ReportReplica[] {
  if (facts === undefined) return [{ host, state: 'unknown', note: 'its agent is not responding' }]
  const instances = facts.services.filter(({ name }) => name.replace(/\.\d+$/, '') === service)
  return instances.map(({ state, isFrozen, reason = '', pool, port }) => {
    const server = pools
      .find(({ name }) => name === pool)
      ?.servers.find(({ id }) => id === `${pool}/${host}:${port}`)
    if (state === 'ready' && server !== undefined && server.state !== 'ready')
      return { host, state: server.state, note: server.note }
    return { host, state: isFrozen ? 'frozen' : state, note: reason }
  })
}

/**
 * Builds a URL.
 * @param domain a domain, optionally followed by a path
 * @param port a suffix such as `:8443`, or an empty string for the default port
 */
function buildUrl(scheme: string, domain: string, port: string): string {
  return `${scheme}://${domain.replace(/\/|$/, end => port + end)}`
}
