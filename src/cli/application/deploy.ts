/** Makes the hosts run a release: a new one, an earlier one, or none. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline/promises'
import { isDeepStrictEqual } from 'node:util'
import {
  formatAddress,
  ifKnown,
  joinNames,
  messageOf,
  parseDuration,
  shell,
  VERSION,
} from '../../base/tools/index.ts'
import { WATCH_MS_MAX } from '../../replicas/deploy/client.ts'
import { findHost, labelOf, type ApplicationSpec, withSecrets } from '../../config/application.ts'
import { fileOption, listOption, option } from '../options/command-spec.ts'
import { toInteger } from '../options/to-integer.ts'
import { errorText, EXIT, exitCodeOf } from '../output/exit.ts'
import {
  formatOf,
  interruptSignal,
  type OutputOptions,
  print,
  printJson,
  printMessage,
} from '../output/output.ts'
import { UsageError } from '../output/usage-error.ts'
import { fileOptionOf, filesOf, loadApplication, APPLICATION_FILE } from './files.ts'
import { type HostWork, missingPackages, needsMuster, onEach } from './hosts.ts'
import { changedVariables, changesOf } from './plan-text.ts'
import { run } from './programs.ts'
import { activeDeployOn, type Outcome, rollOut } from './rollout.ts'
import { Session } from './session.ts'
import { type Member, ApplicationHosts, type Target } from './application-hosts.ts'
import { collectSource } from './source.ts'
import { starterFile } from './starter-file.ts'
import { Terminal } from './terminal.ts'

/** The options that `muster deploy` and `muster rollback` share. */
export const DEPLOY_OPTIONS = [
  fileOption(),
  option('--dry-run', 'show what would change'),
  listOption('--skip <HOST>', 'go on without a host that is down'),
  option(
    '--watch-for <TIME>',
    'watch the first host for this long (default: 3s to 10s, by the traffic)',
  ),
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
  readonly dirty?: boolean
  readonly restart?: readonly string[]
  readonly watchFor?: string
  readonly atOnce?: string
  readonly verbose?: boolean
}

/** A deploy gives up if so many others have come first. */
const OVERTAKEN_MAX = 10
const REQUEST_MS = 15_000

/** Prints the progress and the end, and sets the exit status. @throws UsageError, ConfigError before it connects */
export async function deploy(options: DeployOptions): Promise<void> {
  const sendsCode = options.rollbackTo === undefined && options.remove !== true
  if (sendsCode && !existsSync(APPLICATION_FILE)) return await proposeFile()
  const written = loadApplication(options)
  const readText = (path: string) => readFileSync(path, 'utf8')
  const { application, secrets } = sendsCode
    ? withSecrets(written, process.env, readText)
    : { application: written, secrets: [] }
  const pace = paceOf(options)
  const skipped = skippedOf(application, options)
  process.umask(0o022) // the modes of the code must not depend on this computer
  using session = new Session()
  const terminal = new Terminal(
    application.name,
    application.hosts.map(host => labelOf(host.destination)),
    options,
  )
  terminal.hide(secrets)
  const work = { application, terminal, signal: interruptSignal(), folder: session.folder }
  try {
    const files = {
      folder: join(session.folder, 'code'),
      applicationFiles: filesOf(options),
      isDirty: options.dirty === true,
    }
    const source = sendsCode ? await collectSource(application, files) : undefined
    for (const note of source?.notes ?? []) terminal.say(note)
    terminal.progress('asking the hosts')
    const hosts = await ApplicationHosts.find(session, skipped, work)
    const targetOf = () => {
      if (source !== undefined) return hosts.targetOf(source)
      return options.remove
        ? hosts.emptyTarget()
        : hosts.earlierTarget(options.rollbackTo === true ? undefined : options.rollbackTo)
    }
    if (options.rollbackTo !== undefined) await warnOfOldVariables(hosts, targetOf(), work)
    if (options.dryRun) return printPlan(hosts, targetOf(), work)
    if (sendsCode) await hosts.setUp()
    else if (activeDeployOn(hosts.members) === undefined)
      throw new UsageError(`${application.name} is not on these hosts`)
    for (const note of hosts.notes()) terminal.say(`note: ${note}`)
    const mayRestart = (name: string) =>
      options.remove === true || options.restart?.includes(name) === true
    for (let tries = 0; tries < OVERTAKEN_MAX; tries++) {
      const [target, before] = [targetOf(), hosts.members]
      const outcome = await rollOut(
        hosts,
        target,
        { ...pace, isBack: options.rollbackTo !== undefined, mayRestart },
        work,
      )
      if (outcome !== 'overtaken') return await finish({ outcome, target, before }, options, work)
      terminal.say('another deploy has come first; planning again')
      await hosts.refresh()
    }
    throw new Error('other deploys keep coming first')
  } catch (failure) {
    terminal.say(work.signal.aborted ? 'interrupted' : `muster: ${errorText(failure)}`)
    const advice = failure instanceof UsageError ? '' : ' A repeat of this command goes on from here.'
    terminal.say(`No release was switched, so all runs as before.${advice}`)
    if (terminal.logPath !== undefined && !(failure instanceof UsageError))
      terminal.say(`The whole output: ${terminal.logPath}`)
    process.exitCode = exitCodeOf((failure as Error).cause ?? failure)
  }
}

function paceOf({ watchFor, atOnce }: DeployOptions) {
  const ms = watchFor === undefined ? undefined : watchFor === '0' ? 0 : parseDuration(watchFor)
  if (watchFor !== undefined && (ms === undefined || ms > WATCH_MS_MAX))
    throw new UsageError(`--watch-for: "${watchFor}" is not a time of at most 1h, such as 30s`)
  return {
    watchFor: ms === undefined ? undefined : Math.round(ms),
    atOnce: toInteger('at-once', atOnce, 1, 100),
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

/** A rollback can restore a secret that has leaked. A rollback is urgent, so a failure here is only a warning. */
async function warnOfOldVariables(
  hosts: ApplicationHosts,
  { id }: Target,
  work: HostWork,
): Promise<void> {
  const { application, terminal, signal } = work
  const changed = await onEach(hosts.members, async ({ connection, agent, label }) => {
    const earlier = await connection
      .stage(application.name, 'read', { id }, { signal })
      .catch(failure => {
        terminal.say(`warning: cannot tell which variables go back: ${messageOf(failure)}`, label)
        return undefined
      })
    return earlier && agent.release ? changedVariables(agent.release, earlier) : []
  })
  const names = [...new Set(changed.flat())].join(', ')
  if (names !== '') terminal.say(`warning: these variables go back to their earlier values: ${names}`)
}

function printPlan(hosts: ApplicationHosts, target: Target, { application, terminal }: HostWork): void {
  for (const host of hosts.found) {
    const isBalancer = hosts.isBalancer(host)
    const member = hosts.members.find(({ destination }) => destination === host.destination)
    const packages = [
      ...(needsMuster(host) ? [`Muster ${VERSION}`] : []),
      ...missingPackages(host, isBalancer, application),
    ]
    const services = application.services
      .filter(service => service.hosts.includes(host.destination))
      .map(({ name }) => name)
    const release = member && target.releaseOf?.(member)
    const isSame = member?.agent.application.complete[0]?.release === target.id
    const lines = [
      ...(packages.length > 0 ? [`install ${joinNames(packages)}`] : []),
      ...(member === undefined
        ? [`set it up${isBalancer ? ' as a balancer' : ''}`, ...services.map(name => `${name}: new`)]
        : []),
      ...(member && release ? changesOf(member.agent.release, release) : []),
      ...(member && !release && !isSame
        ? [`switch to release ${target.id}, commit ${target.commit}`]
        : []),
    ]
    terminal.say(lines.join('\n') || 'no change', host.label)
  }
  for (const note of hosts.notes()) terminal.say(`note: ${note}`)
  terminal.say(`this was a dry run${ifKnown` with commit ${target.commit}`}; nothing has changed`)
}

interface Ending {
  readonly outcome: Exclude<Outcome, 'overtaken'>
  readonly target: Target
  /** The hosts as they were before the deploy. */
  readonly before: readonly Member[]
}

/** Says what runs now, and what to do next. Never rejects. */
async function finish(
  { outcome, target, before }: Ending,
  options: DeployOptions,
  work: HostWork,
): Promise<void> {
  const { application, terminal } = work
  const former = activeDeployOn(before)
  const nameOf = (id: string, commit?: string) =>
    shell`release ${id}` + (commit === undefined ? '' : ` (commit ${commit})`)
  const release = nameOf(target.id, target.commit)
  const sentences: Record<Ending['outcome'], string> = {
    unchanged: options.remove
      ? `${application.name} is removed already`
      : `nothing to do: ${application.name} runs ${nameOf(target.id, former?.commit)}`,
    complete: options.remove
      ? `${application.name} is removed. Its data and its volumes are still on the hosts`
      : `${application.name} runs ${release}`,
    incomplete: `${application.name} runs ${release}, but not on all hosts. To see them: muster status${fileOptionOf(application)}`,
    failed: `${application.name} ${former === undefined ? 'does not run' : `runs ${nameOf(former.running, former.commit)}, as before`}`,
    unknown: `the end of this deploy is not known. The hosts agree on one release by themselves, within a minute. To see it: muster status${fileOptionOf(application)}`,
  }
  if (outcome !== 'unchanged' && outcome !== 'unknown')
    await onEach(before, ({ connection }) => connection.stage(application.name, 'prune', {})).catch(
      failure => terminal.say(`warning: old releases were not deleted: ${messageOf(failure)}`),
    )
  terminal.say(sentences[outcome])
  if (outcome !== 'complete' && outcome !== 'unchanged') process.exitCode = EXIT.failed
  const runs = outcome !== 'failed' && outcome !== 'unknown' && options.remove !== true
  const addresses = runs ? await checkAddresses(target, outcome === 'unchanged', before, work) : []
  if (formatOf(options) === 'json')
    printJson({
      application: application.name,
      outcome,
      release: target.id,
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
  work: HostWork,
): Promise<string[]> {
  const { application, terminal, signal } = work
  const balancer = before.find(({ agent }) => agent.isBalancer)
  if (balancer === undefined) return []
  const { release, httpPort = 80, httpsPort = 443 } = balancer.agent
  const domains = domainsIn(target.releaseOf?.(balancer) ?? release)
  const config = await run(['ssh', '-G', '--', balancer.destination]).catch(() => '')
  const host = /^hostname (.*)/m.exec(config)?.[1] ?? balancer.agent.ip
  const addresses = domains.map(domain => {
    if (domain === '*') return new URL(`http://${formatAddress({ ip: host, port: httpPort })}`).href
    return new URL(
      domain.startsWith('http://') ? `${domain}:${httpPort}` : `https://${domain}:${httpsPort}`,
    ).href
  })
  const onLine = (line: string) => terminal.say(line, balancer.label)
  const certificates = addresses.some(address => address.startsWith('https:'))
    ? await balancer.connection
        .stage(application.name, 'certificates', {}, { signal, onLine })
        .catch(failure => onLine(messageOf(failure)))
    : undefined
  if (!isRepeat && isDeepStrictEqual(domains, domainsIn(release))) return addresses
  const advice =
    certificates?.areValid === false
      ? 'The reason for a missing certificate is above'
      : `Its name must lead to ${host}, and the ports ${httpPort} and ${httpsPort} must be open there`
  for (const address of addresses) {
    const problem = await fetch(address, {
      redirect: 'manual',
      signal: AbortSignal.any([signal, AbortSignal.timeout(REQUEST_MS)]),
    }).then(
      async ({ status, body }) => {
        await body?.cancel()
        return status >= 500 ? `it answers ${status}` : undefined
      },
      (failure: Error) => messageOf(failure.cause ?? failure),
    )
    if (problem === undefined) continue
    terminal.say(
      `but ${address} does not work from here: ${problem}. ${advice}. To check again: muster deploy${fileOptionOf(application)}`,
    )
    process.exitCode = EXIT.failed
  }
  return addresses
}

/** Returns the domains that can be requested: all but wildcards below a name. */
function domainsIn(release: Member['agent']['release']): string[] {
  const pools = Object.values(release?.settings.balancer?.pools ?? {})
  return pools.flatMap(pool => (pool['domains'] ?? []) as string[]).filter(name => !name.includes('*.'))
}

/** Writes a first file, after two questions. Without a terminal, it only prints one. */
async function proposeFile(): Promise<void> {
  const example = starterFile(['root@203.0.113.10'], 'shop.example.org')
  if (example === undefined)
    throw new UsageError(
      `there is no ${APPLICATION_FILE} here, and no Dockerfile, Procfile or package.json that tells how to start. docs/guides/deploying.md has examples`,
    )
  if (!process.stdin.isTTY) {
    print(example.text)
    throw new UsageError(
      `there is no ${APPLICATION_FILE} here. The text above is one for your ${example.from}; put your hosts and your domain into it`,
    )
  }
  printMessage(`There is no ${APPLICATION_FILE} here. I can write one from ${example.from}.`)
  const lines = createInterface({ input: process.stdin, output: process.stderr })
  const hosts = (await lines.question('The hosts, as for ssh (root@203.0.113.10 root@203.0.113.11): '))
    .split(/[\s,]+/)
    .filter(Boolean)
  const domain =
    hosts.length === 0 ? '' : await lines.question('The domain (none: plain HTTP, under any name): ')
  lines.close()
  if (hosts.length === 0) throw new UsageError('without a host, nothing was written')
  const { text } = starterFile(hosts, domain.trim() || '*') ?? example
  writeFileSync(APPLICATION_FILE, text, { flag: 'wx' })
  printMessage(
    `\n${text}\nWrote ${APPLICATION_FILE}. Check it, add the variables under env, and then run: muster deploy`,
  )
}
