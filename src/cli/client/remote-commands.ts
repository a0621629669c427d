/**
 * When run in an application's directory, day-to-day commands are executed on the application's hosts
 * over SSH, as in Kamal.
 */
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import type { Command, OptionValues } from 'commander'
import {
  APPLICATION_FILE,
  type ApplicationSpec,
  findHost,
  findPoolName,
} from '../../application/index.ts'
import {
  formatAddress,
  formatSpellingHint,
  joinNames,
  messageOf,
  printable,
  printableLines,
  shell,
  UsageError,
} from '../../base/tools/index.ts'
import type { NewKey } from '../../cluster/api/index.ts'
import { getApplicationPrefix, toFullName } from '../../cluster/tags/tags.ts'
import { type Connection, Session } from '../../deploy/index.ts'
import { type RemoteCommandSpec, splitAtDoubleDash } from '../options/command-spec.ts'
import { createInterruptSignal, print, printMessage } from '../output/output.ts'
import {
  listOverrideFilesWithHosts,
  loadApplication,
  findOverrideFile,
} from '../options/application-files.ts'

/**
 * If its command line contains only these arguments, `muster dashboard` prints a link to open in a
 * browser.
 */
const DASHBOARD_LINK_ARGS = ['dashboard', '--view', '--output=text']

/**
 * Runs a command as root on one of the application's hosts, and forwards its input, output and exit
 * status.
 * @throws UsageError or ConfigError before anything is changed, or another error if no host responds
 */
export async function runRemotely(command: Command, remote: RemoteCommandSpec): Promise<void> {
  const application = loadApplication(command.opts())
  const [named = application.name] = command.args
  // An application can have the same name as a subcommand in `remote.actions`, such as `export`. If
  // that name is the only argument, it means the application.
  const isOwnName = named === application.name && command.args.length < 2
  if (remote.actions?.names.includes(named) && !isOwnName)
    return remote.actions.run(application, command.opts(), command.args)
  if (remote.runHere && command.opts()['host'] === undefined && named === application.name)
    return remote.runHere(application, command.opts())
  const remoteArgs = buildRemoteArgs(command, remote, application)
  using session = new Session()
  const connect = (hosts: readonly string[]) =>
    session.connectAny(hosts, problem => printMessage(printableLines(problem)))
  const connection = await connect(await chooseHosts(command, remote, application, connect))
  // Run from `/`, which has no `muster.yaml`, so that the remote `muster` doesn't forward the command
  // to yet another host.
  const commandLine = ['env', '-C', '/', 'muster', ...remoteArgs]
  const printsLink =
    command.name() === 'dashboard' && remoteArgs.every(word => DASHBOARD_LINK_ARGS.includes(word))
  if (printsLink) await openDashboard(connection, commandLine)
  else process.exitCode = await connection.runInteractively(commandLine)
}

/**
 * Builds the arguments for the `muster` command that runs on the host, replacing service names with the
 * full names that the hosts use.
 * @throws UsageError if the command changes something and might be meant for another application
 */
export function buildRemoteArgs(
  command: Command,
  remote: RemoteCommandSpec,
  application: ApplicationSpec,
): string[] {
  const options = command.opts()
  const [first, ...others] = command.args
  const name = first !== undefined && remote.takesService ? qualifyName(first, application) : first
  const changes = remote.changes?.(options, command.args)
  if (changes === 'service' && name !== undefined) assertServiceInApplication(name, application)
  if (changes === 'cluster') assertClusterIsUnambiguous(options)
  const flags = listForwardedOptions(command, application)
  const namesHost = (options['host'] ?? options['on']) !== undefined || first?.includes(':')
  if (remote.allHosts && !namesHost && !options['allHosts']) flags.push('--all-hosts')
  const args = name === undefined ? [] : [name, ...others]
  if (
    name === undefined &&
    (namesHost ? remote.takesApplication === 'always' : remote.takesApplication)
  )
    args.push(application.name)
  if (remote.takesPoolSecond) args[1] = resolvePoolName(others[0], application)
  const { args: own, program } = splitAtDoubleDash(command)
  if (program !== undefined) args.splice(own.length, 0, '--')
  return [command.name(), ...flags, ...args]
}

/**
 * Returns the options that the user typed, except `--file` and `--host`, which only select the
 * application and the host.
 */
function listForwardedOptions(command: Command, application: ApplicationSpec): string[] {
  return command.options.flatMap(option => {
    const key = option.attributeName()
    if (command.getOptionValueSource(key) !== 'cli' || key === 'file' || key === 'host') return []
    if (!option.required) return `${option.long}`
    const values = [command.getOptionValue(key) as string | string[]].flat()
    return values.map(
      value => `${option.long}=${key === 'pool' ? qualifyName(value, application) : value}`,
    )
  })
}

/**
 * Prefixes the name of a service, a replica (such as `web.2`) or a pool with the application's name, as
 * the hosts do. Other names are returned unchanged.
 */
function qualifyName(name: string, application: ApplicationSpec): string {
  const isOwn = application.services.some(service =>
    [service.name, findPoolName(service)].includes(name.replace(/\.\d+$/, '')),
  )
  return isOwn ? toFullName(application.name, name) : name
}

/**
 * Returns the full name of a service's pool, or the application's name if no service is given.
 * @throws UsageError if the pool doesn't belong to this application
 */
function resolvePoolName(typed: string | undefined, application: ApplicationSpec): string {
  if (typed === undefined) return application.name
  const service = application.services.find(({ name }) => name === typed)
  const pool = qualifyName((service && findPoolName(service)) ?? typed, application)
  assertServiceInApplication(pool, application)
  return pool
}

/**
 * Throws a UsageError unless the service belongs to this application. This catches a user who copies a
 * suggested command that names a staging service, such as `shop-staging_web`, but forgets to select the
 * staging application with `--file`.
 */
function assertServiceInApplication(name: string, application: ApplicationSpec): void {
  if (getApplicationPrefix(name) === application.name) return
  const hint = formatSpellingHint(
    name,
    application.services.map(service => service.name),
  )
  throw new UsageError(
    `${application.name} has no service ${printable(name)}, so nothing was changed${hint || '. If you meant another application, select it with --file, or change to its directory'}`,
  )
}

/**
 * Throws a UsageError if an override file lists its own hosts, and the user didn't choose a file with
 * `--file`. The files may describe different clusters that each have a host `web-1`, so a command such
 * as `muster drain web-1` could change the wrong one.
 */
function assertClusterIsUnambiguous(options: OptionValues): void {
  const others = findOverrideFile(options) === undefined ? listOverrideFilesWithHosts() : []
  if (others.length === 0) return
  const choices = [APPLICATION_FILE, ...others].map(file => shell`--file ${file}`).join(' or ')
  throw new UsageError(
    `nothing was changed, because ${joinNames([APPLICATION_FILE, ...others])} each list their own hosts. To choose a file, add ${choices}`,
  )
}

/**
 * Returns the hosts on which to try the command, in order. Load balancers come first, because they have
 * the most information.
 * @throws UsageError if `--host` isn't one of the application's hosts
 */
async function chooseHosts(
  command: Command,
  remote: RemoteCommandSpec,
  application: ApplicationSpec,
  connect: (hosts: readonly string[]) => Promise<Connection>,
): Promise<readonly string[]> {
  const all = application.hosts.map(({ destination }) => destination)
  const { host } = command.opts<{ host?: string }>()
  if (host !== undefined) {
    const chosen = findHost(all, host)
    if (chosen === undefined) throw new UsageError(`--host: ${host} is not one of ${all.join(', ')}`)
    return [chosen]
  }
  const name = qualifyName(command.args[0] ?? '', application)
  const service = application.services.find(other => toFullName(application.name, other.name) === name)
  const allBalancersFirst = [...new Set([...(application.balancers ?? []), ...all])]
  if (!remote.needsServiceHost || service === undefined) return allBalancersFirst
  if (!application.floating.includes(service.name) || all.length === 1) return service.hosts
  // Only the active release records which host has the service's data, so ask a host for that release.
  const { agent } = await (await connect(allBalancersFirst))
    .call(application.name, 'survey', {})
    .catch((cause: unknown) => {
      throw new Error(
        `could not find out where ${service.name} runs. Name the host with --host, or run muster deploy to upgrade Muster on the hosts. ${messageOf(cause)}`,
        { cause },
      )
    })
  const labels = agent?.releases[0]?.origin?.services.find(past => past.name === service.name)?.hosts
  const found = (labels ?? []).flatMap(label => findHost(all, label) ?? [])
  return found.length > 0 ? found : all
}

/**
 * Forwards a local port to the dashboard over the SSH connection, prints a link to it, and keeps the
 * tunnel open until Ctrl-C.
 */
async function openDashboard(connection: Connection, command: readonly string[]): Promise<void> {
  const output = await connection.run([...command, '-o', 'json'])
  const { address, secret, origin } = JSON.parse(output) as NewKey
  if (address === undefined) return print(printable(`${origin}/#code=${secret}`))
  const port = await findFreeLocalPort()
  await connection.forward(
    port,
    formatAddress(/^(0\.0\.0\.0|::)$/.test(address.ip) ? { ...address, ip: '127.0.0.1' } : address),
  )
  print(printable(`http://localhost:${port}/#code=${secret}`))
  printMessage(
    'The link can be used once and expires in 10 minutes. The dashboard is available until you press Ctrl-C here.',
  )
  await once(createInterruptSignal(), 'abort')
}

async function findFreeLocalPort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  await once(server.close(), 'close')
  return port
}
