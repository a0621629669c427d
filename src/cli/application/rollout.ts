/** Offers a release to the hosts, starts the agents' job, and tells the user how it ends. */
import { randomUUID } from 'node:crypto'
import { joinNames, messageOf, shell } from '../../base/tools/index.ts'
import { RefusedError } from '../../cluster/api/index.ts'
import type { DeployEvent, DeployReport, RolloutOutcome } from '../../replicas/rollout/responses.ts'
import { fullNameOf } from '../../cluster/tags/tags.ts'
import { writableVolumesOf } from '../../config/application.ts'
import { isPartial, pathsOf } from '../../replicas/applications/schema.ts'
import { userName } from '../options/user-name.ts'
import { judgedLines, preDeployLines } from '../output/deploy-text.ts'
import { UsageError } from '../output/usage-error.ts'
import { fileOptionOf } from './files.ts'
import { type HostWork, onEach } from './hosts.ts'
import type { Member, ApplicationHosts } from './application-hosts.ts'
import type { Target } from './targets.ts'
import type { WrittenData } from './writable-layers.ts'

export interface RolloutOptions {
  readonly atOnce: number | undefined
  readonly watchFor: number | undefined
  readonly ignoresErrors?: boolean
  /** True for a rollback: no migration runs, and the databases stay as they are. */
  readonly isBack: boolean
  /** False stops a release that would start without the data that the running one has written beside its code. */
  readonly mayLeaveData?: boolean
  /** The databases that may restart or stop. */
  readonly mayRestart: (service: string) => boolean
}

/**
 * - `unchanged`: all hosts had the release.
 * - `complete`: all hosts run it now.
 * - `incomplete`: it is active, but a host lacks it.
 * - `failed`: the hosts have gone back.
 * - `unknown`: the job is out of sight.
 * - `overtaken`: another deploy has come first, and has ended. Nothing was changed.
 */
export type Outcome = 'unchanged' | 'complete' | 'incomplete' | 'failed' | 'unknown' | 'overtaken'

/** Makes all hosts run a release. @throws if it cannot be brought or offered. Then nothing that runs has changed */
export async function rollOut(
  hosts: ApplicationHosts,
  target: Target,
  options: RolloutOptions,
  work: HostWork,
): Promise<Outcome> {
  const { application, signal } = work
  const { members } = hosts
  const active = activeDeployOn(members)
  const isActive = active?.release === target.id
  const isBehind = ({ agent }: Member) =>
    !isActive || agent.application.complete[0]?.number !== active.number
  const lacking = members.filter(
    host => isBehind(host) || isPartial(host.agent.releases[0], host.agent.isBalancer),
  )
  if (lacking.length === 0) return 'unchanged'
  await storeOn(lacking, target, options, work)
  // The build may have taken minutes, in which another deploy has come.
  await hosts.refresh()
  if (activeDeployOn(hosts.members)?.number !== active?.number) return 'overtaken'
  const number = isActive ? active.number : nextNumber(hosts.members)
  const offer = {
    release: target.id,
    number,
    commit: target.commit,
    subject: target.subject,
    user: deployer(),
    keepsDatabases: options.isBack,
  }
  try {
    await onEach(lacking.filter(isBehind), ({ connection }) =>
      connection.stage(application.name, 'offer', offer, { signal }),
    )
  } catch (failure) {
    // The agents have checked the release before. So a refusal now is about its number.
    if (failure instanceof Error && failure.cause instanceof RefusedError) return 'overtaken'
    throw failure
  }
  return isActive ? await catchUp(lacking, target, work) : await runJob(hosts, number, options, work)
}

/** Brings a release to some hosts, and lets them check it. Nothing that runs changes. @throws UsageError for a database */
export async function storeOn(
  hosts: readonly Member[],
  target: Target,
  options: Pick<RolloutOptions, 'isBack' | 'mayRestart' | 'mayLeaveData'>,
  work: HostWork,
): Promise<void> {
  const { application, terminal, signal } = work
  const keepsDatabases = options.isBack
  const stored = await onEach(hosts, async host => {
    const assets = await target.bring(host)
    const request = { id: target.id, release: target.releaseOf(host), assets, keepsDatabases }
    const { databases, data } = await host.connection.stage(application.name, 'store', request, {
      signal,
      onLine: line => terminal.say(line, host.label),
    })
    if (data?.isNeeded && options.mayLeaveData === false)
      throw new UsageError(
        `the running release has written ${writtenText(data)} beside its code, and the next one would start without that. To keep it, see docs/guides/deploying.md#move-files-into-data. To go on without it, add --force`,
      )
    if (data !== undefined && data.count > 0) terminal.say(dataWarning(data), host.label)
    return databases
  })
  const touched = keepsDatabases ? [] : stored.flat().map(name => withShortNames(name, work))
  const refused = touched.filter(name => !options.mayRestart(name))
  if (refused.length > 0)
    throw new UsageError(
      `this release restarts or stops ${joinNames(refused)}, which has data. A failed deploy does not take that back. To allow it, add${refused.map(name => shell` --restart ${name}`).join('')}`,
    )
}

/**
 * A service that has lost its volumes would start empty, take writes, and its next backup would be empty, too.
 * @param mayBeEmpty the services that the operator wants to start so
 * @throws UsageError
 */
export async function assertVolumesKept(
  hosts: ApplicationHosts,
  target: Target,
  mayBeEmpty: readonly string[],
  work: HostWork,
): Promise<void> {
  const { application, signal } = work
  const { members } = hosts
  const before = members.flatMap(({ agent }) => agent.releases[0] ?? [])
  const lost = await onEach(members, async host => {
    const { label, agent, connection } = host
    const [running, next] = [agent.releases[0], target.releaseOf(host)]
    // The processes with `data` share one folder, whatever their names are.
    const hadData = (name: string, hasFolder: boolean, isAlone: boolean) =>
      before.some(({ origin, hosts: ips = {} }) =>
        origin?.services.some(
          ({ name: former, hasVolumes, written, hosts: labels = Object.keys(ips) }) =>
            (hasFolder
              ? written['data'] !== undefined && typeof written['build'] !== 'object'
              : former === name && hasVolumes) &&
            (isAlone || labels.some(old => old === label || ips[old] === agent.ip)),
        ),
      )
    const names: string[] = []
    for (const { name, hosts: places, written } of next.origin?.services ?? []) {
      const fullName = fullNameOf(application.name, name)
      const settings = next.settings.services[fullName]
      if (settings === undefined || mayBeEmpty.includes(name)) continue
      const hasFolder = written['data'] !== undefined && settings['image'] === undefined
      const isHere =
        (hasFolder ? running?.dataPaths : running?.settings.services[fullName]) !== undefined
      if (isHere || !hadData(name, hasFolder, places?.length === 1)) continue
      const volumes = hasFolder
        ? [pathsOf(agent.stateDir, application.name).data]
        : writableVolumesOf(settings)
      const { missing } = await connection.stage(
        application.name,
        'missingVolumes',
        { volumes },
        { signal },
      )
      if (missing.length > 0) names.push(name)
    }
    return names.map(name => ({ name, label }))
  })
  const all = lost.flat()
  if (all.length > 0)
    throw new UsageError(
      `${joinNames(all.map(({ name, label }) => `${name} has no data on ${label}`))}. To restore a backup, start it without data first: muster deploy${[...new Set(all.map(({ name }) => shell` --empty ${name}`))].join('')}${fileOptionOf(application)}\ndocs/guides/backups.md has all steps`,
    )
}

function writtenText({ paths, count }: WrittenData): string {
  return count > paths.length
    ? `${paths.join(', ')} and ${count - paths.length} more`
    : joinNames(paths)
}

function dataWarning(data: WrittenData): string {
  return `warning: the running release has written ${writtenText(data)} beside its code. The next release starts without that. It stays in ${data.folder} for the next 4 releases. To keep such files: docs/guides/deploying.md#move-files-into-data`
}

/** Returns the newest complete deploy that a host has. The shared state could be forged. */
export function activeDeployOn(members: readonly Member[]) {
  const deploys = members.flatMap(({ agent }) => agent.application.complete[0] ?? [])
  const [newest] = deploys.sort((a, b) => b.number - a.number)
  // If the cluster names another deploy that is not older, only a new deploy makes the hosts current again.
  const isCurrent = members
    .flatMap(({ agent }) => agent.application.inCluster ?? [])
    .filter(({ number }) => number >= (newest?.number ?? 0))
    .every(({ number, release }) => number === newest?.number && release === newest.release)
  return (
    newest && { ...newest, release: isCurrent ? newest.release : undefined, running: newest.release }
  )
}

/** The hosts' clocks count, because a laptop's clock can be far off. */
function nextNumber(members: readonly Member[]): number {
  const known = members.flatMap(({ agent: { application, wallMs } }) => [
    Math.floor(wallMs / 1_000),
    ...[...application.complete, ...application.offers, application.inCluster ?? []]
      .flat()
      .map(({ number }) => number + 1),
  ])
  return Math.max(...known)
}

function deployer(): string {
  return process.env['GITHUB_ACTOR'] || process.env['GITLAB_USER_LOGIN'] || userName()
}

/** Waits for hosts that have missed the active release. They need no migration and no watch. */
async function catchUp(hosts: readonly Member[], target: Target, work: HostWork): Promise<Outcome> {
  const { application, signal, terminal } = work
  const outcomes = await onEach(hosts, async host => {
    const services = Object.keys(target.releaseOf(host).settings.services)
    const own = await host.connection.stage(application.name, 'settle', { services }, { signal })
    for (const outcome of own) terminal.say(outcomeText(outcome, work), host.label)
    return own
  })
  return outcomes.flat().every(({ state }) => state === 'done') ? 'complete' : 'incomplete'
}

async function runJob(
  hosts: ApplicationHosts,
  number: number,
  options: RolloutOptions,
  work: HostWork,
): Promise<Outcome> {
  const { application, terminal, signal } = work
  const { members } = hosts
  const { connection } = members.find(({ agent }) => agent.isBalancer) ?? (members[0] as Member)
  const labelOf = (node: string) => members.find(({ agent }) => agent.node === node)?.label ?? node
  const id = randomUUID()
  const { atOnce, watchFor, isBack: skipsPreDeploy } = options
  const request = {
    id,
    number,
    hosts: members.map(({ agent }) => agent.node),
    atOnce,
    watchFor,
    skipsPreDeploy,
    ignoresErrors: options.ignoresErrors,
  }
  signal.throwIfAborted()
  let report: DeployReport
  let failedService: string | undefined
  try {
    const begun = await connection.stage(application.name, 'begin', request)
    if (begun.id !== id) {
      let hasTold = false
      const onReport = ({ user }: DeployReport) => {
        if (!hasTold) terminal.say(`waiting for the deploy of ${user}, which runs now`)
        hasTold = true
      }
      await connection
        .stage(application.name, 'follow', begun, { signal, onReport })
        .catch(() => signal.throwIfAborted()) // the next try asks the hosts again
      return 'overtaken'
    }
    const interrupt = () => {
      terminal.say('interrupted; the hosts go back. They do so also if you press Ctrl-C again')
      connection
        .stage(application.name, 'interrupt', { id })
        .catch(failure =>
          terminal.say(`the interrupt has failed, so the deploy may go on: ${messageOf(failure)}`),
        )
    }
    if (signal.aborted) interrupt()
    signal.addEventListener('abort', interrupt)
    const onReport = (next: DeployReport) => {
      for (const event of next.events) {
        printEvent(event, next, labelOf, work)
        if (event.code === 'host-ended' && event.host.state === 'failed')
          failedService ??= event.host.service
      }
    }
    report = await connection
      .stage(application.name, 'follow', begun, { onReport })
      .finally(() => signal.removeEventListener('abort', interrupt))
  } catch (failure) {
    if (failure === signal.reason || failure instanceof RefusedError) throw failure
    terminal.say(messageOf(failure), connection.label)
    return 'unknown'
  }
  if (report.end === 'agent-killed') return 'unknown'
  const isDone = report.end === 'done'
  const later = isDone
    ? 'It switches by itself when it is back'
    : 'If it has not gone back yet, it does so within a minute'
  for (const { node, problem } of report.missed)
    terminal.say(`${withShortNames(problem, work)}. ${later}`, labelOf(node))
  if (isDone) return report.missed.length === 0 ? 'complete' : 'incomplete'
  const stop =
    report.end === 'agent-stopped'
      ? 'the agent that ran it has stopped'
      : `stopped by ${report.stoppedBy ?? 'you'}`
  const hint =
    failedService &&
    shell`. To see more: muster logs ${withShortNames(failedService, work)} --since 10m` +
      fileOptionOf(application)
  terminal.say(
    `the deploy has failed: ${withShortNames(report.error?.message ?? stop, work)}${hint ?? ''}`,
  )
  if (report.preDeploy !== undefined)
    terminal.say(
      `the migration (pre_deploy) ${report.preDeploy === 'done' ? 'has run' : 'may have run in part'}, and is not undone`,
    )
  return 'failed'
}

function printEvent(
  event: DeployEvent,
  report: DeployReport,
  labelOf: (node: string) => string,
  work: HostWork,
): void {
  const { terminal } = work
  switch (event.code) {
    case 'host-progress':
      return terminal.progress(withShortNames(event.sentence, work), labelOf(event.node))
    case 'host-ended':
      return terminal.say(outcomeText(event.host, work), labelOf(event.host.node))
    case 'host-watched':
      return terminal.say(
        `watching the new release here${event.forMs > 0 ? ` for ${event.forMs / 1_000} s` : ''}`,
        labelOf(event.node),
      )
    case 'host-lost':
      return terminal.say('does not answer; the deploy goes on without it', labelOf(event.node))
    case 'judged':
      return judgedLines(event).forEach(line => terminal.say(line))
    case 'going-back':
      return terminal.say('going back')
    case 'pre-deploy-begun':
    case 'pre-deploy-output':
    case 'pre-deploy-stopping':
    case 'pre-deploy-ended':
      return terminal.say(
        preDeployLines(event, service => withShortNames(service, work)).join('\n'),
        labelOf(report.preDeployHost ?? ''),
      )
    default:
      return undefined
  }
}

function outcomeText({ service, state, sentence, output }: RolloutOutcome, work: HostWork): string {
  const head = `${withShortNames(service, work)}${state === 'done' ? '' : ' has failed'}: ${withShortNames(sentence, work)}`
  return [head, ...(state === 'done' ? [] : output.map(line => `  ${line}`))].join('\n')
}

/** Calls the services as the application's file does. A command in a hint keeps the whole name, which also says where it acts. */
export function withShortNames(text: string, { application }: HostWork): string {
  const pattern = new RegExp(`muster .*|(?<![\\w/.-])${fullNameOf(application.name, '')}`, 'g')
  return text.replace(pattern, found => (found.startsWith('muster ') ? found : ''))
}
