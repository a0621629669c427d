/** Makes the hosts run a release: a new one, an earlier one, or none. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import {
  formatAddress,
  hostOf,
  ifKnown,
  joinNames,
  messageOf,
  parseDuration,
  shell,
  splitDomain,
  VERSION,
} from '../../base/tools/index.ts'
import { WATCH_MS_MAX } from '../../replicas/rollout/client.ts'
import { hostNamesOf } from '../../balancer/haproxy/index.ts'
import {
  failoverOf,
  findHost,
  labelOf,
  type ApplicationSpec,
  withSecrets,
} from '../../config/application.ts'
import { EMPTY_RELEASE, type Release, releaseNameOf } from '../../replicas/applications/schema.ts'
import { fileOption, listOption, option } from '../options/command-spec.ts'
import { toInteger } from '../options/to-integer.ts'
import { errorText, EXIT, exitCodeOf } from '../output/exit.ts'
import { formatOf, interruptSignal, type OutputOptions, print, printJson } from '../output/output.ts'
import { UsageError } from '../output/usage-error.ts'
import { assertDataUsed, withDataHosts } from './data-hosts.ts'
import {
  APPLICATION_FILE,
  fileOptionOf,
  filesOf,
  loadApplication,
  VARIABLES_FILE,
  variables,
} from './files.ts'
import { releaseText } from './history.ts'
import { type HostWork, missingPackages, needsMuster, onEach, packageText } from './hosts.ts'
import { changedAccess, changedVariables, changesOf } from './plan-text.ts'
import { bringNeighbours } from './neighbours.ts'
import {
  activeDeployOn,
  assertVolumesKept,
  type Outcome,
  rollOut,
  type RolloutOptions,
  storeOn,
  withShortNames,
} from './rollout.ts'
import { succeeds } from './programs.ts'
import { Project } from './project.ts'
import { withRuntimes } from './runtimes.ts'
import { Session } from './session.ts'
import { type Member, ApplicationHosts } from './application-hosts.ts'
import { collectSource, type Source } from './source.ts'
import { ConnectionError, hostnameOf } from './ssh.ts'
import { type Target, Targets } from './targets.ts'
import { Terminal } from './terminal.ts'
import { assertVersionsFit } from './versions.ts'

/** The options that `muster deploy` and `muster rollback` share. */
export const DEPLOY_OPTIONS = [
  fileOption(),
  option('--dry-run', 'show what would change'),
  listOption('--skip <HOST>', 'go on without a host that is down'),
  option(
    '--watch-for <TIME>',
    'watch the first host for this long (default: 3s to 10s, by the traffic)',
  ),
  option('--ignore-errors', 'switch even if the new servers answer requests with errors'),
  option('--at-once <COUNT>', 'switch this many hosts at a time, after the first'),
  option('--verbose', 'print each step, and the whole output of apt and of the builds'),
]

interface DeployOptions extends OutputOptions {
  readonly file?: string
  readonly dryRun?: boolean
  /** The beginning of an earlier release's id or commit. True: the release before the active one. */
  readonly rollbackTo?: string | true
  readonly skip?: readonly string[]
  readonly remove?: boolean
  /** True if this command has written the file. Its name is then only that of the folder. */
  readonly isFirst?: boolean
  readonly dirty?: boolean
  readonly clean?: boolean
  readonly force?: boolean
  readonly restart?: readonly string[]
  readonly empty?: readonly string[]
  readonly watchFor?: string
  readonly atOnce?: string
  readonly ignoreErrors?: boolean
  readonly verbose?: boolean
}

/** A deploy gives up if so many others have come first. */
const OVERTAKEN_MAX = 10
const REQUEST_MS = 15_000
/** The time that the hook and DNS get to move a name. */
const MOVE_MS = 90_000

/** Prints the progress and the end, and sets the exit status. @throws UsageError, ConfigError before it connects */
export async function deploy(options: DeployOptions): Promise<void> {
  const sendsCode = options.rollbackTo === undefined && options.remove !== true
  const written = loadApplication(options)
  const readText = (path: string) => readFileSync(path, 'utf8')
  const { application, secrets } = sendsCode
    ? withSecrets(written, variables(), readText)
    : { application: written, secrets: [] }
  const pace = paceOf(options)
  const skipped = skippedOf(application, options)
  if (options.clean && (skipped.length > 0 || options.remove))
    throw new UsageError(
      '--clean takes neither --remove nor --skip. A host that is down would keep the intruder: take it out of "hosts"',
    )
  process.umask(0o022) // the modes of the code must not depend on this computer
  using session = new Session()
  const terminal = new Terminal(
    application.name,
    application.hosts.map(host => labelOf(host.destination)),
    options,
  )
  terminal.hide(secrets)
  const work = { application, terminal, signal: interruptSignal(), folder: session.folder }
  let isStopped = false
  try {
    const files = {
      folder: join(session.folder, 'code'),
      applicationFiles: [...filesOf(options), VARIABLES_FILE],
      isDirty: options.dirty === true,
    }
    const source = sendsCode ? await collectSource(application, files) : undefined
    for (const note of source?.notes ?? []) terminal.say(note)
    const code = new Project(files.folder)
    if (sendsCode) work.application = await withRuntimes(application, code, work)
    terminal.progress('asking the hosts')
    const hosts = await ApplicationHosts.find(session, skipped, work)
    const targets = new Targets(hosts, options.clean === true, work)
    if (sendsCode) await assertSameApplication(hosts.members, options, work)
    if (sendsCode) work.application = withDataHosts(work.application, targets.history.services)
    const plan = planOf(hosts, targets, source, options, work)
    if (options.dryRun) return await printPlan(hosts, plan, options, work)
    if (sendsCode) {
      hosts.assertReachesBalancers()
      await hosts.setUp()
      await bringNeighbours(hosts, work)
      await assertVersionsFit(hosts.members, code, work)
    } else if (activeDeployOn(hosts.members) === undefined)
      throw new UsageError(`${application.name} is not on these hosts`)
    if (!options.remove) await assertDataKept(hosts, plan.preview().target, options, work)
    await plan.install?.()
    announce(hosts, plan, work)
    const mayRestart = (name: string) =>
      options.remove === true || options.restart?.includes(name) === true
    const how = {
      ...pace,
      isBack: options.rollbackTo !== undefined,
      mayRestart,
      mayLeaveData: !sendsCode || options.force === true || options.clean === true,
    }
    for (let tries = 0; tries < OVERTAKEN_MAX; tries++) {
      const target = await plan.make()
      if (options.clean && !isStopped) {
        await stopAndClean(hosts, targets, target, { ...how, onStop: () => (isStopped = true) }, work)
        await hosts.refresh()
      }
      const before = hosts.members
      const outcome = await rollOut(hosts, target, how, work)
      if (outcome !== 'overtaken')
        return await finish({ outcome, target, before, hosts }, options, work)
      terminal.say('another deploy has come first; planning again')
      await hosts.refresh()
    }
    throw new Error('other deploys keep coming first')
  } catch (failure) {
    terminal.say(work.signal.aborted ? 'interrupted' : `muster: ${errorText(failure)}`)
    const advice = isLostConnection(failure) ? ' A repeat of this command goes on from here.' : ''
    terminal.say(
      isStopped
        ? `${application.name} may be stopped, and is not clean yet. Run this command again`
        : `No release was switched, so all runs as before.${advice}`,
    )
    if (terminal.logPath !== undefined && !(failure instanceof UsageError))
      terminal.say(`The whole output: ${terminal.logPath}`)
    process.exitCode = exitCodeOf((failure as Error).cause ?? failure)
  }
}

/**
 * Stops a deploy that would replace the application of another repository. Many folders have a name such as `app`.
 * @throws UsageError if the file is new, or if neither the running commit nor one of its domains is known here
 */
async function assertSameApplication(
  members: readonly Member[],
  { isFirst }: DeployOptions,
  { application }: HostWork,
): Promise<void> {
  const running = activeDeployOn(members)
  if (running === undefined) return
  const theirs = members.flatMap(({ agent }) => domainsIn(agent.releases[0])).map(hostOf)
  const ours = application.services.flatMap(({ domains = [] }) => domains).map(hostOf)
  const commit = /^[0-9a-f]+/.exec(running.commit ?? '')?.[0]
  const problem = `these hosts have an application called ${application.name} already. If this is another one, change "name" in ${application.secondFile ?? APPLICATION_FILE}`
  if (isFirst) throw new UsageError(`${problem}. Then run: muster deploy`)
  if (commit === undefined || theirs.length === 0 || theirs.some(name => ours.includes(name))) return
  if (!(await succeeds(['git', 'cat-file', '-e', commit])))
    throw new UsageError(
      `${problem}. If it is the same, fetch its commit ${commit}, or keep ${theirs[0]} in "domains" for one deploy`,
    )
}

/** @throws UsageError if a service would start without its data */
async function assertDataKept(
  hosts: ApplicationHosts,
  target: Target,
  { force, empty = [] }: DeployOptions,
  work: HostWork,
): Promise<void> {
  const { members } = hosts
  if (!force)
    assertDataUsed(
      members.flatMap(({ agent }) => agent.releases[0] ?? []),
      members.map(target.releaseOf),
    )
  await assertVolumesKept(hosts, target, empty, work)
}

function paceOf({ watchFor, atOnce, ignoreErrors }: DeployOptions) {
  const ms = watchFor === undefined ? undefined : watchFor === '0' ? 0 : parseDuration(watchFor)
  if (watchFor !== undefined && (ms === undefined || ms > WATCH_MS_MAX))
    throw new UsageError(`--watch-for: "${watchFor}" is not a time of at most 1h, such as 30s`)
  return {
    watchFor: ms === undefined ? undefined : Math.round(ms),
    atOnce: toInteger('at-once', atOnce, 1, 100),
    ignoresErrors: ignoreErrors === true,
  }
}

function skippedOf(application: ApplicationSpec, { skip = [] }: DeployOptions): string[] {
  const all = application.hosts.map(({ destination }) => destination)
  return skip.map(name => {
    const found = findHost(all, name)
    if (found === undefined) throw new UsageError(`--skip: ${name} is none of ${all.join(', ')}`)
    return found
  })
}

/** One of the three tasks: a new release, an earlier one, or none. */
interface Plan {
  /** Returns the release, and what the operator should know. Changes nothing. */
  readonly preview: () => { readonly target: Target; readonly notes: readonly string[] }
  /** Returns the release, and builds it first if need be. */
  readonly make: () => Promise<Target>
  readonly install?: () => Promise<void>
  /** The command that brings this release to a host that is skipped now. */
  readonly command: string
}

/** @throws UsageError if the release is refused */
function planOf(
  hosts: ApplicationHosts,
  targets: Targets,
  source: Source | undefined,
  { remove, rollbackTo, force }: DeployOptions,
  { application, terminal }: HostWork,
): Plan {
  const file = fileOptionOf(application)
  if (source !== undefined) {
    const note = force ? undefined : targets.history.checkCode(source.code.digest, source.commit)
    if (note !== undefined) terminal.say(`note: ${note}`)
    const command = `muster deploy${file}`
    return { preview: () => targets.preview(source), make: () => targets.build(source), command }
  }
  const planFor = (target: () => Target, command: string): Plan => ({
    preview: () => ({ target: target(), notes: [] }),
    make: async () => target(),
    command: command + file,
  })
  if (remove) return planFor(() => targets.empty(), 'muster deploy --remove')
  hosts.keepDeployed()
  const first = targets.earlier(rollbackTo === true ? undefined : rollbackTo)
  // If another rollback comes first, this one must not go further back than it has said.
  const name = releaseNameOf(first.id)
  terminal.say(`going back to ${releaseText(name, first.commit)}`)
  const changes = <T>(find: (running: Release, earlier: Release) => T[]) =>
    hosts.members.flatMap(host => {
      const [running] = host.agent.releases
      return running ? find(running, first.releaseOf(host)) : []
    })
  const access = changes(changedAccess)
  const opened = access.find(({ isRemoved }) => isRemoved)
  if (opened !== undefined && !force)
    throw new UsageError(
      `that release has no ${opened.key}, so everybody could visit ${opened.pool}. To keep it, use git revert and muster deploy\nTo go back anyway: ${shell`muster rollback ${name} --force`}${file}`,
    )
  // A rollback can restore a secret that has leaked.
  const names = [...new Set([...changes(changedVariables), ...access.map(({ key }) => key)])].join(', ')
  if (names !== '') terminal.say(`warning: these go back to their earlier values: ${names}`)
  const install = () => hosts.installFor(first.application, name)
  return { ...planFor(() => targets.earlier(name), shell`muster rollback ${name}`), install }
}

/** The hook takes the visitors from wherever they go now, also from a site that runs elsewhere. */
function hookNotes(members: readonly Member[], { application }: HostWork): string[] {
  const balancers = members.filter(({ agent }) => agent.isBalancer)
  const hadHook = balancers.some(({ agent }) => agent.hasFailoverHook)
  if (!hadHook && !failoverOf(application.sections)?.['hook']) return []
  const running = balancers.flatMap(({ agent }) => [agent.releases[0]?.settings.balancer?.pools ?? {}])
  const before = hadHook ? running.flatMap(hostNamesOf) : []
  const pools = application.services.map(({ name, domains }) => [name, { domains: domains ?? null }])
  const added = hostNamesOf(Object.fromEntries(pools)).filter(name => !before.includes(name))
  const others = balancers
    .flatMap(({ agent }) => agent.applications)
    .filter(({ name }) => name !== application.name)
  const names = [...added, ...(!hadHook && others.length > 0 ? ['the other applications'] : [])]
  if (names.length === 0) return []
  return [
    `when this deploy is complete, balancer.failover.hook sends the visitors of ${joinNames(names)} to the active balancer`,
  ]
}

/** Prints the notes, and names the services that the release removes. */
function announce(hosts: ApplicationHosts, plan: Plan, work: HostWork): void {
  const { target, notes } = plan.preview()
  for (const note of [...hosts.notes(plan.command), ...notes, ...hookNotes(hosts.members, work)])
    work.terminal.say(`note: ${note}`)
  const namesIn = (release: Release | null | undefined) => Object.keys(release?.settings.services ?? {})
  for (const host of hosts.members) {
    const [running] = host.agent.releases
    const kept = namesIn(target.releaseOf(host))
    const removed = namesIn(running).filter(
      name => !kept.includes(name) && !running?.databases.includes(name),
    )
    if (removed.length > 0)
      work.terminal.say(withShortNames(`this deploy removes ${removed.join(', ')}`, work), host.label)
  }
}

/**
 * Stops the application on all hosts, and ends and deletes all that it has left there. An intruder could
 * otherwise reach the new release before the old one has stopped. The databases run on.
 */
export async function stopAndClean(
  hosts: ApplicationHosts,
  targets: Targets,
  next: Target,
  { onStop, ...how }: RolloutOptions & { readonly onStop: () => void },
  work: HostWork,
): Promise<void> {
  const { application, terminal, signal } = work
  await storeOn(hosts.members, next, how, work) // a refusal must come before the stop
  terminal.say(
    `stopping ${application.name} on all hosts; it does not answer until the new release is ready`,
  )
  onStop()
  const outcome = await rollOut(
    hosts,
    targets.stopped(),
    { ...how, isBack: true, ignoresErrors: true },
    work,
  )
  if (outcome !== 'complete') throw new Error(`${application.name} has not stopped on all hosts`)
  await onEach(hosts.members, async ({ connection, label }) => {
    await connection.stage(
      application.name,
      'clean',
      {},
      { signal, onLine: line => terminal.progress(line, label) },
    )
    terminal.say('no process of it runs any more', label)
  })
  terminal.say(
    'note: DATA_DIR, volumes and databases stay as they are. Look there for what an intruder has left',
  )
}

function isLostConnection(failure: unknown): boolean {
  return (
    failure instanceof ConnectionError || (failure instanceof Error && isLostConnection(failure.cause))
  )
}

async function printPlan(
  hosts: ApplicationHosts,
  plan: Plan,
  options: DeployOptions,
  work: HostWork,
): Promise<void> {
  const { application, terminal } = work
  const { target, notes } = plan.preview()
  const unnamed = options.remove || options.rollbackTo ? [] : await hosts.unnamedBalancers()
  for (const host of hosts.found) {
    const isBalancer = hosts.isBalancer(host)
    const member = hosts.members.find(({ destination }) => destination === host.destination)
    const packages = [
      ...(needsMuster(host) ? [`Muster ${VERSION}`] : []),
      ...missingPackages(host, isBalancer, application).map(packageText),
    ]
    const services = application.services
      .filter(service => service.hosts.includes(host.destination))
      .map(({ name }) => name)
    const lines = [
      ...(packages.length > 0 ? [`install ${packages.join(', ')}`] : []),
      ...(member === undefined
        ? [`set it up${isBalancer ? ' as a balancer' : ''}`, ...services.map(name => `${name}: new`)]
        : changesOf(member.agent.releases[0] ?? undefined, target.releaseOf(member))),
      ...(isBalancer && member?.agent.isBalancer === false ? ['make it a balancer'] : []),
      ...unnamed
        .filter(other => other.host.destination === host.destination)
        .map(({ stays }) =>
          stays === undefined ? 'make it a plain host' : `stays a balancer, ${stays}`,
        ),
    ]
    terminal.say(withShortNames(lines.join('\n'), work) || 'no change', host.label)
  }
  for (const note of [...hosts.notes(plan.command), ...notes, ...hookNotes(hosts.members, work)])
    terminal.say(`note: ${note}`)
  terminal.say(`this was a dry run${ifKnown` with commit ${target.commit}`}; nothing has changed`)
}

interface Ending {
  readonly outcome: Exclude<Outcome, 'overtaken'>
  readonly target: Target
  /** The hosts as they were before the deploy. */
  readonly before: readonly Member[]
  readonly hosts: ApplicationHosts
}

/** Says what runs now, and what to do next. Never rejects. */
async function finish(
  { outcome, target, before, hosts }: Ending,
  options: DeployOptions,
  work: HostWork,
): Promise<void> {
  const { application, terminal } = work
  const former = activeDeployOn(before)
  const hasRun = former !== undefined && !former.running.startsWith(EMPTY_RELEASE)
  const release = releaseText(target.id, target.commit)
  const sentences: Record<Ending['outcome'], string> = {
    unchanged: options.remove
      ? `${application.name} is removed already`
      : `nothing to do: ${application.name} runs ${releaseText(target.id, former?.commit)}`,
    complete: options.remove
      ? `${application.name} is removed. Its data and its volumes are still on the hosts`
      : `${application.name} runs ${release}`,
    incomplete: `${application.name} runs ${release}, but not on all hosts. To see them: muster status${fileOptionOf(application)}`,
    failed: `${application.name} ${!hasRun ? 'does not run' : `runs ${releaseText(former.running, former.commit)}, as before`}`,
    unknown: `the end of this deploy is not known. The hosts agree on one release by themselves, within a minute. To see it: muster status${fileOptionOf(application)}`,
  }
  if (outcome !== 'unchanged' && outcome !== 'unknown')
    await onEach(before, ({ connection }) => connection.stage(application.name, 'prune', {})).catch(
      failure => terminal.say(`warning: old releases were not deleted: ${messageOf(failure)}`),
    )
  terminal.say(sentences[outcome])
  if (outcome !== 'complete' && outcome !== 'unchanged') process.exitCode = EXIT.failed
  const runs = outcome !== 'failed' && outcome !== 'unknown' && options.remove !== true
  if (runs && outcome !== 'incomplete' && options.rollbackTo === undefined) await hosts.demote()
  const addresses = runs
    ? await checkAddresses(target, outcome === 'unchanged', before, hosts, work)
    : []
  const { lines = [] } =
    (runs &&
      (await before[0]?.connection
        .stage(application.name, 'singlePoints', {})
        .catch(() => undefined))) ||
    {}
  for (const line of lines) terminal.say(`note: ${line}`)
  if (formatOf(options) === 'json')
    printJson({
      application: application.name,
      outcome,
      release: releaseNameOf(target.id),
      commit: target.commit,
      addresses,
    })
  else for (const address of addresses) print(address)
}

/**
 * Returns the application's addresses, when their certificates are there. If the domains are new, or if nothing
 * else was to do, it also requests each from this computer. A problem with that sets the exit status.
 */
async function checkAddresses(
  target: Target,
  isRepeat: boolean,
  before: readonly Member[],
  hosts: ApplicationHosts,
  work: HostWork,
): Promise<string[]> {
  const { application, terminal, signal } = work
  const named = hosts.placed().flatMap(({ destination, isNamed }) => (isNamed ? destination : []))
  const [balancer, ...others] = before.filter(
    ({ agent, destination }) => agent.isBalancer && named.includes(destination),
  )
  if (balancer === undefined) return []
  const { releases, httpPort = 80, httpsPort = 443 } = balancer.agent
  const domains = domainsIn(target.releaseOf(balancer))
  const host = (await hostnameOf(balancer.destination)) ?? balancer.agent.ip
  const all = domains.map(splitDomain)
  // A path is no page for visitors, if the same name has a first page.
  const pages = all.filter(
    ({ host: name, path }) =>
      path === '' || !all.some(other => other.host === name && other.path === ''),
  )
  const addresses = pages.map(({ host: name, path, isHttps }) => {
    const port = isHttps ? httpsPort : httpPort
    const authority = name === '*' ? formatAddress({ ip: host, port }) : `${name}:${port}`
    return new URL(`${isHttps ? 'https' : 'http'}://${authority}${path}/`).href
  })
  // A balancer that is alone calls the hook after 30 s, and then the former records must expire.
  const awaitsDns = hookNotes(before, work).length > 0
  const waitOn = ({ connection, label }: Member, show: 'say' | 'progress') => {
    const onLine = (line: string) => terminal[show](line, label)
    const request = { hosts: domains.map(domain => splitDomain(domain).host), awaitsDns }
    return connection
      .stage(application.name, 'certificates', request, { signal, onLine })
      .catch(failure => terminal.say(messageOf(failure), label))
  }
  const certificates = addresses.some(address => address.startsWith('https:'))
    ? await waitOn(balancer, 'say')
    : undefined
  // DNS may lead to any balancer, and the others get a new certificate a moment later.
  if (certificates?.areValid) await Promise.all(others.map(other => waitOn(other, 'progress')))
  if (!isRepeat && isDeepStrictEqual(domains, domainsIn(releases[0]))) return addresses
  const advice =
    certificates?.areValid === false
      ? 'The reason for a missing certificate is above'
      : `Its name must lead to ${host}, and the ports ${httpPort} and ${httpsPort} must be open there`
  const untilMs = performance.now() + (awaitsDns && certificates?.areValid !== false ? MOVE_MS : 0)
  const visit = (address: string): Promise<Response> =>
    fetch(address, {
      redirect: 'manual',
      signal: AbortSignal.any([signal, AbortSignal.timeout(REQUEST_MS)]),
    }).catch(async (failure: unknown) => {
      if (performance.now() >= untilMs || signal.aborted) throw failure
      terminal.progress(`waiting until the hook has moved ${address}`)
      await pause(1_000)
      return await visit(address)
    })
  for (const address of addresses) {
    const problem = await visit(address).then(
      async ({ status, headers, body }) => {
        await body?.cancel()
        return status >= 500 && !headers.has('muster-maintenance')
          ? `it answers ${status}. To see why: muster logs${fileOptionOf(application)}`
          : undefined
      },
      (failure: Error) =>
        `${messageOf(failure.cause ?? failure)}. ${advice}. To check again: muster deploy${fileOptionOf(application)}`,
    )
    if (problem === undefined) continue
    terminal.say(`but ${address} does not work from here: ${problem}`)
    process.exitCode = EXIT.failed
  }
  return addresses
}

/** Returns the domains that can be requested: all but wildcards below a name. */
function domainsIn(release: Release | null | undefined): string[] {
  const pools = Object.values(release?.settings.balancer?.pools ?? {})
  return pools.flatMap(pool => (pool['domains'] ?? []) as string[]).filter(name => !name.includes('*.'))
}
