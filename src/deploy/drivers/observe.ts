/** Collects the facts that the planner needs, without changing anything on the hosts. */
import { randomBytes, randomUUID } from 'node:crypto'
import { lookup } from 'node:dns/promises'
import { type HostSpec, toHostLabel } from '../../application/index.ts'
import {
  isPrivate,
  messageOf,
  generateKey,
  ProgramError,
  readScript,
  VERSION,
} from '../../base/tools/index.ts'
import { isDatabase, listDeclaredPaths, listVolumeUses } from '../../replicas/applications/index.ts'
import {
  listBackedUpVolumes,
  chooseHostToListOffsiteSnapshots,
  getOffsiteLocation,
} from '../plan/backups.ts'
import { findDivergedCopies } from '../plan/diverged.ts'
import { type Facts, type HostFacts, type Intent, ipsOf, isPublic, labelsOf } from '../plan/facts.ts'
import { listDomainsOfFormerHosts, listFormerHosts } from '../plan/former-hosts.ts'
import { listLanguagesToQuery } from '../plan/languages.ts'
import { listApplicationsToCopy } from '../plan/neighbors.ts'
import { chooseHostsToProbe } from '../plan/network.ts'
import { choosePublicIps } from '../plan/public-ips.ts'
import { listDomainsToResolve } from '../plan/roles.ts'
import { guessStateDir } from '../plan/setup.ts'
import { type Site, buildSite } from '../plan/site.ts'
import { findActiveDeploy } from '../plan/switch.ts'
import { INSTALL_LOCK, computeBuildDigest } from '../protocol/drivers/own-files.ts'
import type { RequestFor } from '../protocol/operations.ts'
import { InvalidResponseError, parseSystemSurvey, Survey, type System } from '../protocol/survey.ts'
import { compareCommitWithHead } from './source.ts'
import { type Connection, resolveSshHostname } from './ssh.ts'
import { callHost, runOnEachHost, type CommandContext } from './work.ts'

/** Returns the initial facts of a command, before any host has been contacted. */
export function createInitialFacts(): Facts {
  return {
    hosts: [],
    failures: [],
    former: [],
    muster: { version: VERSION, digest: computeBuildDigest() },
    fresh: {
      salt: randomBytes(32).toString('hex'),
      balancerKey: generateKey(),
      backupSeed: generateKey(),
      clusterKey: generateKey(),
    },
    built: [],
    ways: {},
    dns: {},
    neighbors: {},
    runningCommit: 'included',
  }
}

/**
 * Surveys the hosts and returns the current facts.
 * @param before The facts from the previous planning round. Each host's `system` and the results of the
 *   private network test (`ways`) are reused instead of being read again.
 * @throws Error if a host responds to the survey but then becomes unreachable.
 */
export async function observe(
  intent: Intent,
  before: Facts,
  work: CommandContext,
  connect: (formerHost: string) => Promise<void>,
): Promise<Facts> {
  const wanted = intent.application.hosts.map(spec => ({
    ...spec,
    label: toHostLabel(spec.destination),
  }))
  const results = await Promise.all(
    wanted
      .filter(({ label }) => !intent.skipped.includes(label))
      .map(host =>
        surveyHost(
          host,
          before.hosts.find(({ label }) => label === host.label),
          intent,
          work,
        ).catch((failure: unknown) => ({
          host: host.label,
          problem: messageOf(failure),
          isInvalid: failure instanceof InvalidResponseError,
        })),
      ),
  )
  work.signal.throwIfAborted()
  const facts = {
    ...before,
    hosts: results.filter(each => 'label' in each),
    failures: results.filter(each => 'problem' in each),
  }
  if (facts.failures.length > 0) return facts
  const site = buildSite(intent, facts)
  const lastWrites = before.lastWrites ?? (await readLastWriteTimes(site, work))
  const offsite = before.offsite ?? (await listOffsiteSnapshots(site, work))
  if (intent.kind === 'restore') {
    const skipped =
      before.skipped ??
      (await mapSequentially(intent.skipped, host => readSkippedHostVolumes(host, site, work)))
    return { ...facts, lastWrites, offsite, skipped }
  }
  if (intent.kind === 'rollback') return { ...facts, lastWrites }
  const former = await Promise.all(
    listFormerHosts(site).map(async host => {
      const { label } = host
      try {
        await connect(label)
        return {
          ...host,
          found: await surveyHost({ destination: label, label }, undefined, intent, work),
        }
      } catch (failure) {
        return { ...host, problem: messageOf(failure) }
      }
    }),
  )
  if (intent.kind === 'remove') return { ...facts, lastWrites, former }
  const domains = [
    ...listDomainsToResolve(site),
    ...listDomainsOfFormerHosts({ ...site, facts: { ...facts, former } }),
  ]
  const [ways, dns, neighbors, runningCommit] = await Promise.all([
    probePrivateNetwork(site, work),
    mapSequentially([...new Set(domains)], resolveDomain),
    mapSequentially(listApplicationsToCopy(site), name => surveyOtherApplication(name, site, work)),
    compareCommitWithHead(findActiveDeploy(site.members)?.commit),
  ])
  return { ...facts, lastWrites, former, offsite, ways, dns, neighbors, runningCommit }
}

async function readLastWriteTimes(
  { members, volumes }: Site,
  work: CommandContext,
): Promise<Facts['lastWrites']> {
  const times: Record<string, number | undefined> = {}
  for (const { name: volume, host } of findDivergedCopies(members, volumes).flat())
    if (labelsOf(members).includes(host))
      times[`${volume} ${host}`] = (
        await callHost(work, host, 'lastWrite', { volume }).catch(() => undefined)
      )?.atMs
  return times
}

async function surveyHost(
  host: HostSpec & { label: string },
  before: HostFacts | undefined,
  intent: Intent,
  work: CommandContext,
): Promise<HostFacts> {
  const connection = work.connectionTo(host.label)
  const request = { next: listDataToSurvey(intent, host.label) }
  const ask = (known?: System) =>
    Promise.all([
      known ?? surveySystem(connection, intent, work),
      surveyMuster(host.label, request, work),
    ])
  let [system, muster] = await ask(before?.system)
  if (system.muster?.isBroken || (system.programs.includes('muster') && muster?.agent === undefined)) {
    // Wait for the install lock and survey again, because another deploy may be installing Muster on
    // this host or provisioning it.
    await connection.run(['sh', '-c', '[ ! -e "$0" ] || flock "$0" true', INSTALL_LOCK], {
      signal: work.signal,
    })
    connection.endReceiver() // the receiver may still be running the old version of Muster
    ;[system, muster] = await ask()
  }
  const { name } = intent.application
  const ips = [...(before?.publicIps ?? (await findPublicIps(host, ipsOf({ system, muster }))))]
  const found = { ips, writtenIn: host.publicIp === undefined ? undefined : name }
  return {
    ...host,
    system,
    muster,
    publicIps: choosePublicIps(found, muster?.agent?.publicIps, name).ips,
  }
}

async function surveySystem(
  connection: Connection,
  intent: Intent,
  { signal }: CommandContext,
): Promise<System> {
  const languages = intent.kind === 'deploy' ? listLanguagesToQuery(intent.application) : []
  const output = await connection.run(['sh', '-s', ...languages], {
    input: readScript('survey.sh'),
    signal,
  })
  return parseSystemSurvey(output, languages)
}

function listDataToSurvey({ application, kind }: Intent, host: string) {
  const { services } = application
  const volumes: Record<string, string[]> = {}
  for (const service of kind === 'deploy' ? services : [])
    for (const { name } of listVolumeUses([service]))
      (volumes[name] ??= []).push(...(isDatabase(service) ? [service.settings.image ?? ''] : []))
  const onHost = services.filter(({ hosts }) => hosts.map(toHostLabel).includes(host))
  return {
    named: listDeclaredPaths(services),
    mounts: kind === 'deploy' ? onHost.flatMap(({ settings }) => settings.volumes ?? []) : [],
    volumes,
    backedUp: kind === 'deploy' ? listBackedUpVolumes(application) : [],
  }
}

/**
 * Runs the `survey` operation on a host. Returns undefined if Muster isn't installed there, or if the
 * installed build is incompatible with this one.
 */
async function surveyMuster(
  host: string,
  request: RequestFor<'survey'>,
  work: CommandContext,
): Promise<Survey | undefined> {
  try {
    return await callHost(work, host, 'survey', request)
  } catch (failure) {
    const other =
      failure instanceof InvalidResponseError &&
      Survey.pick({ digest: true }).safeParse(failure.response).data
    if (failure instanceof ProgramError || (other && other.digest !== computeBuildDigest()))
      return undefined
    throw failure
  }
}

/**
 * Finds a host's public IP addresses, at most one IPv4 and one IPv6. A host behind a cloud provider's
 * NAT doesn't know its public address, so the address that `ssh` connects to is also considered. A host
 * on a LAN has no public address, so its private addresses are used instead.
 * @param interfaceIps The addresses of the host's network interfaces.
 */
export async function findPublicIps(
  { destination, publicIp }: HostSpec,
  interfaceIps: readonly string[],
): Promise<string[]> {
  const isIpv4 = (address: string) => !address.includes(':')
  const resolveSshAddress = async () => {
    const { address } = await lookup(
      (await resolveSshHostname(destination)) ?? toHostLabel(destination),
      {
        family: 4,
      },
    )
    return isPublic(address) || interfaceIps.includes(address) ? [address] : []
  }
  const known = [publicIp ?? [], interfaceIps.filter(isPublic)].flat()
  const all = known.some(isIpv4) ? known : [...known, ...(await resolveSshAddress().catch(() => []))]
  const usable = all.length > 0 ? all : interfaceIps
  return [usable.find(isIpv4), usable.find(address => !isIpv4(address))].flatMap(found => found ?? [])
}

/**
 * Tests which hosts can be reached over a private network, by having each one listen while another host
 * connects to it. The result is null for a host that wasn't reached.
 */
async function probePrivateNetwork(site: Site, work: CommandContext): Promise<Facts['ways']> {
  const { from, to } = chooseHostsToProbe(site)
  const ways = { ...site.facts.ways }
  if (from?.muster === undefined) return ways
  const untested = to.filter(({ label, muster }) => muster !== undefined && ways[label] === undefined)
  await runOnEachHost(
    untested.map(host => ({ host: host.label, ips: ipsOf(host).filter(isPrivate) })),
    async ({ host, ips }) => {
      const token = randomUUID()
      const { port } = await callHost(work, host, 'listen', { word: token })
      const { way } = await callHost(work, from.label, 'dial', { ips, port, word: token })
      await callHost(work, host, 'stopListening', {})
      ways[host] =
        way && ips.includes(way.ip) && ipsOf(from).filter(isPrivate).includes(way.from) ? way : null
    },
  )
  return ways
}

async function listOffsiteSnapshots(site: Site, work: CommandContext): Promise<Facts['offsite']> {
  const host = chooseHostToListOffsiteSnapshots(site)
  if (host === undefined) return undefined
  const offsite = site.intent.kind === 'deploy' ? getOffsiteLocation(site.application) : undefined
  return await callHost(work, host, 'listOffsite', { offsite }).catch(failure => ({
    snapshots: [],
    problem: messageOf(failure),
  }))
}

async function readSkippedHostVolumes(host: string, site: Site, work: CommandContext) {
  try {
    return (await callHost(work, host, 'ownVolumes', { stateDir: guessStateDir(site) })).volumes
  } catch (failure) {
    work.output.say(`cannot get the latest data from this host: ${messageOf(failure)}`, host)
    return undefined
  }
}

async function resolveDomain(domain: string): Promise<string[]> {
  return (await lookup(domain, { all: true }).catch(() => [])).map(({ address }) => address)
}

/**
 * Surveys another application on every member. A failed survey is ignored, because only that
 * application's own deploy could fix the problem, and this deploy must continue.
 */
function surveyOtherApplication(application: string, { members }: Site, work: CommandContext) {
  return mapSequentially(labelsOf(members), async host => {
    const survey = await callHost({ ...work, application }, host, 'survey', {}).catch(() => undefined)
    work.connectionTo(host).endReceiver(application)
    return survey?.agent
  })
}

/**
 * Calls `ask` for each key and returns the results by key. The calls run one at a time, because
 * surveying an application starts a process on every host.
 */
async function mapSequentially<T>(
  keys: readonly string[],
  ask: (key: string) => Promise<T>,
): Promise<Record<string, T>> {
  const all: Record<string, T> = {}
  for (const key of keys) all[key] = await ask(key)
  return all
}
