/**
 * Collects the facts that `muster status` and `muster doctor` show when they run in an application's
 * directory. Nothing on the hosts is changed.
 */
import { type ApplicationSpec, type HostSpec, toHostLabel } from '../../application/index.ts'
import { probeSite } from '../../balancer/probes/index.ts'
import { JobQueue, messageOf, splitDomain } from '../../base/tools/index.ts'
import { listDesiredBalancers, findBalancersToKeep } from '../plan/balancers.ts'
import { type OutsideFacts, type SiteProbe } from '../plan/outside-view.ts'
import type { Inspection, RequestFor } from '../protocol/operations.ts'
import { findPublicIps } from './observe.ts'
import { Session } from './session.ts'
import { Connection } from './ssh.ts'
import { probeAndVerifyAgainstLogs, type PublicBalancer, probeBalancerPorts } from './outside-probes.ts'
import { applicationPaths } from '../../replicas/applications/schema.ts'
import { NEW_STATE_DIR } from '../plan/setup.ts'

/**
 * The SSH connection timeout. It is shorter than during a deploy, because the site may be down while
 * the operator waits for its status.
 */
const CONNECT_TIMEOUT_SECONDS = 6
const INSPECT_TIMEOUT_MS = 40_000
const VISITS_AT_ONCE = 16

/**
 * Asks the load balancers for the application's status, and probes its public ports and domains from
 * the user's machine.
 * @param withChecks True to also run the checks of `muster doctor`.
 */
export async function inspectApplication(
  application: ApplicationSpec,
  withChecks: boolean,
): Promise<OutsideFacts> {
  using session = new Session(CONNECT_TIMEOUT_SECONDS)
  const { hosts, problems, balancers, connections } = await inspectBalancers(
    session,
    application,
    withChecks,
  )
  const publicBalancers = await Promise.all(
    application.hosts.map(async (spec): Promise<PublicBalancer> => {
      const host = toHostLabel(spec.destination)
      const { httpPort, httpsPort, publicIps, ips = [] } = hosts.get(host) ?? {}
      return {
        host,
        httpPort,
        httpsPort,
        ips: publicIps ?? (balancers.includes(host) ? await findPublicIps(spec, ips) : []),
      }
    }),
  )
  const hasDeploy = [...hosts.values()].some(({ deploy }) => deploy !== undefined)
  const silent = balancers.flatMap(host => {
    const problem = problems.get(host) ?? (hasDeploy ? hosts.get(host)?.problem : undefined)
    return problem === undefined ? [] : { host, problem }
  })
  const anyIp =
    [...hosts.values()].find(({ sharedIp }) => sharedIp)?.sharedIp ??
    publicBalancers.find(({ httpPort }) => httpPort)?.ips[0]
  const pages = hasDeploy || silent.length > 0 ? listProbeTargets(application, [...hosts.values()]) : []
  const triedPorts = probeBalancerPorts(publicBalancers)
  const hasIpv6 = async () => (await triedPorts).some(({ ip, isOpen }) => isOpen && ip.includes(':'))
  const probeLogReaders = balancers.map(host => async (query: RequestFor<'probeLog'>) => {
    const connection = hosts.has(host) ? connections.get(host) : undefined
    if (connection === undefined) throw new Error(`${host} does not answer`)
    return await connection.call(application.name, 'probeLog', query, {
      signal: AbortSignal.timeout(INSPECT_TIMEOUT_MS),
    })
  })
  const queue = new JobQueue(VISITS_AT_ONCE)
  const visitOne = async ({ url, mayWake }: ProbeTarget): Promise<SiteProbe[]> => {
    const requestUrl = toRequestableUrl(url, anyIp)
    const visits = requestUrl
      ? await queue.run(() =>
          probeAndVerifyAgainstLogs(
            () => probeSite(requestUrl, { mayWake, sites: pages }),
            probeLogReaders,
            hasIpv6,
          ),
        )
      : []
    // A wildcard domain is probed through a made-up subdomain. Ignore the probe if that name doesn't
    // resolve, because the real subdomains may each have their own DNS record.
    return visits
      .filter(({ ip }) => ip !== undefined || requestUrl === url)
      .map(each => ({
        ...each,
        url,
        host: publicBalancers.find(({ ips }) => ips.includes(each.ip ?? ''))?.host,
      }))
  }
  const [ports, ...visits] = await Promise.all([triedPorts, ...pages.map(visitOne)])
  return {
    application: application.name,
    hosts,
    silent,
    ports,
    visits: visits.flat(),
  }
}

/**
 * Asks the hosts for the facts that are needed to generate a new `muster.yaml`: whether they already
 * have an application with this name or its data, and which hosts must remain load balancers.
 * @throws Error if this can't be determined for one of the hosts.
 */
export async function surveyCluster(name: string, destinations: readonly string[]) {
  using session = new Session()
  const connections = await session.connectAll(destinations)
  const surveys = await Promise.all(
    destinations.map(async destination => {
      const label = toHostLabel(destination)
      const hostSurvey = await surveyHost(connections.get(label), name).catch((failure: unknown) => {
        throw new Error(`${label}: ${messageOf(failure)}\nNo file was written.`)
      })
      return { destination, label, ...hostSurvey }
    }),
  )
  const members = surveys.flatMap(({ agent, ...host }) => (agent ? { ...host, agent } : []))
  return {
    isDeployed: surveys.some(({ isDeployed }) => isDeployed),
    balancers: findBalancersToKeep(surveys, members),
  }
}

async function surveyHost(connection: Connection | Error | undefined, name: string) {
  if (!(connection instanceof Connection)) throw connection
  const survey = connection.call(
    name,
    'survey',
    {},
    { signal: AbortSignal.timeout(INSPECT_TIMEOUT_MS) },
  )
  const { agent } = (await survey.catch(() => undefined)) ?? {}
  if (agent !== undefined)
    return { agent, isDeployed: agent.application.complete.length + agent.volumes.volumes.length > 0 }
  // No agent responded. The host may be new, but its agent may also be down or of another version, so
  // look for the application's directory.
  const script =
    '! grep -qs "^[^#]*state_dir" /etc/muster/muster.yaml && { [ ! -e "$0" ] || echo "$0"; }'
  const { directory } = applicationPaths(NEW_STATE_DIR, name)
  const failure = `could not find out from the agent whether this host already has an application named ${name}.`
  const output = await connection.run(['sh', '-c', script, directory], { failure })
  return { agent, isDeployed: output.includes(directory) }
}

/**
 * Collects the status from the load balancers. It first asks the hosts that should be load balancers
 * according to `muster.yaml`. If the newest deploy that those hosts report names other load balancers,
 * it asks them too.
 */
async function inspectBalancers(session: Session, application: ApplicationSpec, withChecks: boolean) {
  const connections = new Map<string, Connection>()
  const hosts = new Map<string, Inspection>()
  const problems = new Map<string, string>()
  const labelsOf = (specs: readonly HostSpec[]) =>
    specs.map(({ destination }) => toHostLabel(destination))
  const ask = async (labels: readonly string[]) => {
    const isDue = (label: string) => labels.includes(label) && !hosts.has(label) && !problems.has(label)
    const due = application.hosts
      .map(({ destination }) => destination)
      .filter(each => isDue(toHostLabel(each)))
    const asked = [...(await session.connectAll(due))].map(async ([label, connection]) => {
      const signal = AbortSignal.timeout(INSPECT_TIMEOUT_MS)
      if (connection instanceof Connection) connections.set(label, connection)
      const result =
        connection instanceof Error
          ? messageOf(connection)
          : await connection
              .call(application.name, 'inspect', { withChecks }, { signal })
              .catch(messageOf)
      return [label, result] as const
    })
    for (const [label, result] of await Promise.all(asked))
      if (typeof result === 'string') problems.set(label, result.replace(/\.?\s*\n\s*/g, '. '))
      else hosts.set(label, result)
  }
  const likely = listDesiredBalancers(application).map(toHostLabel)
  await ask(likely)
  if (![...hosts.values()].some(({ isBalancer }) => isBalancer)) await ask(labelsOf(application.hosts))
  const [newest] = [...hosts.values()]
    .flatMap(({ deploy }) => deploy ?? [])
    .sort((a, b) => b.number - a.number)
  const running = [...hosts].flatMap(([label, { isBalancer }]) => (isBalancer ? label : []))
  const balancers = [...new Set([...(newest?.balancers ?? likely), ...running])]
  await ask(balancers)
  return { hosts, problems, balancers, connections }
}

interface ProbeTarget {
  readonly url: string
  readonly mayWake: boolean
}

/**
 * Returns the URLs to probe, based on the domains of the newest active release. If no host reported
 * one, uses the domains in `muster.yaml`.
 */
function listProbeTargets({ services }: ApplicationSpec, hosts: readonly Inspection[]): ProbeTarget[] {
  const all = hosts.flatMap(({ status }) => (status?.active ? status : []))
  const [newest] = all.toSorted((a, b) => (b.active?.number ?? 0) - (a.active?.number ?? 0))
  if (newest !== undefined)
    return newest.domains.map(url => ({
      url,
      mayWake: all.some(({ asleep }) => asleep?.includes(url)),
    }))
  return services.flatMap(({ domains = [], settings: { scale } }) =>
    domains.map(splitDomain).map(({ host, path, isHttps }) => ({
      url: `${isHttps ? 'https' : 'http'}://${host}${path}`,
      mayWake: typeof scale === 'object' && scale.min === 0,
    })),
  )
}

/**
 * Makes a wildcard URL requestable, by replacing `*.` with a made-up subdomain and a bare `*` with
 * `ip`. Returns undefined if the result isn't a valid URL.
 */
function toRequestableUrl(url: string, ip: string | undefined): string | undefined {
  const named = url.replace('//*.', '//muster-probe.')
  const real = named.replace('//*', ip?.includes(':') ? `//[${ip}]` : `//${ip ?? '*'}`)
  return /^https?:\/\/[^*]/.test(real) && URL.canParse(real) ? real : undefined
}
