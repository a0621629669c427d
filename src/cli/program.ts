/**
 * The list of all commands. The options and the code of a command are in `commands/NAME.ts`, which
 * is loaded only when that command is named.
 */
import { Command, type Option, type OptionValues } from 'commander'
import { VERSION } from '../base/tools/index.ts'
import { assertCommandExists, findCommandName } from './options/arguments.ts'
import { type CommandSpec, fileOption, option } from './options/command-spec.ts'
import { findProjectFile } from './options/project-file.ts'
import { exitOnOutputError, FORMATS, parseFormat } from './output/output.ts'

interface ListedCommand {
  /** Name and arguments, for example `scale [service] [number]`. */
  readonly usage: string
  readonly description: string
  readonly load: () => Promise<{ readonly command: CommandSpec }>
}

/**
 * The groups of commands, in the order in which `muster help --all` and docs/reference/commands.md list
 * them.
 */
const GROUPS: Readonly<Record<string, readonly ListedCommand[]>> = {
  "In an application's directory": [
    {
      usage: 'deploy',
      description: 'deploy the application to its hosts, setting them up first if needed',
      load: () => import('./commands/deploy.ts'),
    },
    {
      usage: 'rollback [release]',
      description: 'roll back to the previous release, or to an earlier one',
      load: () => import('./commands/rollback.ts'),
    },
    {
      usage: 'run <service> [command...]',
      description:
        "run a one-off command with a service's code and environment, or start a scheduled job now",
      load: () => import('./commands/run.ts'),
    },
    {
      usage: 'volumes [action] [arguments...]',
      description: "list an application's volumes, or export, import or delete one",
      load: () => import('./commands/volumes.ts'),
    },
    {
      usage: 'backup [application]',
      description: 'take a snapshot of every volume now, or list the snapshots',
      load: () => import('./commands/backup.ts'),
    },
    {
      usage: 'restore [application]',
      description: 'restore data from a snapshot, on the same host or on another one',
      load: () => import('./commands/restore.ts'),
    },
  ],
  'Everyday operations': [
    {
      usage: 'status [application]',
      description: "show the status of an application, or of this host's services, pools and servers",
      load: () => import('./commands/status.ts'),
    },
    {
      usage: 'why [name]',
      description: 'explain why a server, pool, service or this host is in its current state',
      load: () => import('./commands/why.ts'),
    },
    {
      usage: 'logs [service]',
      description: 'show the logs of services, including earlier and crashed instances',
      load: () => import('./commands/logs.ts'),
    },
    {
      usage: 'restart <service>',
      description: 'restart a service, and wait until the new instance is in rotation',
      load: () => import('./commands/restart.ts'),
    },
    {
      usage: 'drain [server]',
      description:
        'take a server out of rotation on every load balancer, and wait for its open requests to finish',
      load: () => import('./commands/drain.ts'),
    },
    {
      usage: 'maintenance <on|off> [service]',
      description: 'turn the maintenance page on or off',
      load: () => import('./commands/maintenance.ts'),
    },
    {
      usage: 'renew <domain>',
      description: "replace a domain's TLS certificate now, instead of waiting until it is due",
      load: () => import('./commands/renew.ts'),
    },
    {
      usage: 'move-address [to]',
      description: 'move the virtual IP to another load balancer without breaking connections',
      load: () => import('./commands/move-address.ts'),
    },
    {
      usage: 'scale [service] [number]',
      description:
        'show how many replicas are running and why, or set their number for the whole cluster',
      load: () => import('./commands/scale.ts'),
    },
    {
      usage: 'dashboard',
      description: 'print a single-use link to the dashboard',
      load: () => import('./commands/dashboard.ts'),
    },
    {
      usage: 'history [name]',
      description: 'show the event log, or the state of the pools at an earlier time',
      load: () => import('./commands/history.ts'),
    },
    {
      usage: 'doctor',
      description: 'check for problems and suggest fixes; exits with status 1 if it finds any',
      load: () => import('./commands/doctor.ts'),
    },
    {
      usage: 'notify',
      description: 'send a test notification (requires --test)',
      load: () => import('./commands/notify.ts'),
    },
  ],
  'Changing the configuration': [
    {
      usage: 'plan',
      description: 'show what muster apply would change, and how',
      load: () => import('./commands/plan.ts'),
    },
    {
      usage: 'apply',
      description: 'apply configuration changes, either completely or not at all',
      load: () => import('./commands/apply.ts'),
    },
    {
      usage: 'template [name]',
      description: 'print the built-in HAProxy template, as a starting point for your own',
      load: () => import('./commands/template.ts'),
    },
  ],
  'Setting up a host': [
    {
      usage: 'init',
      description: 'set up this host manually: write its configuration and start the agent',
      load: () => import('./commands/init.ts'),
    },
    {
      usage: 'import <files...>',
      description: 'convert an existing haproxy.cfg or supervisord.conf into a Muster configuration',
      load: () => import('./commands/import.ts'),
    },
    {
      usage: 'up [command...]',
      description: 'run everything in ./muster.yaml, in the foreground',
      load: () => import('./commands/up.ts'),
    },
    {
      usage: 'agent [command...]',
      description: "run an agent in the foreground; accepts Serf's flags",
      load: () => import('./commands/agent.ts'),
    },
    {
      usage: 'handover',
      description:
        'stop the agent for an upgrade without leaving the cluster; services and HAProxy keep running',
      load: () => import('./commands/handover.ts'),
    },
  ],
  'The cluster': [
    {
      usage: 'members',
      description: 'list the members of the cluster',
      load: () => import('./commands/members.ts'),
    },
    {
      usage: 'join <address...>',
      description: 'make the agent join a cluster, through any of its members',
      load: () => import('./commands/join.ts'),
    },
    {
      usage: 'leave',
      description: 'drain the services, leave the cluster and stop the agent',
      load: () => import('./commands/leave.ts'),
    },
    {
      usage: 'force-leave <node>',
      description: 'mark a failed member as left',
      load: () => import('./commands/force-leave.ts'),
    },
    {
      usage: 'event <name> [payload]',
      description: 'send a user event to the handlers of all members',
      load: () => import('./commands/event.ts'),
    },
    {
      usage: 'query <name> [payload]',
      description: 'send a query to the handlers of all members, and print their responses',
      load: () => import('./commands/query.ts'),
    },
    {
      usage: 'tags',
      description: "show or change this node's tags",
      load: () => import('./commands/tags.ts'),
    },
    {
      usage: 'keys',
      description: "list or change the cluster's encryption keys",
      load: () => import('./commands/keys.ts'),
    },
    {
      usage: 'keygen',
      description: 'print a new key of 32 random bytes',
      load: () => import('./commands/keygen.ts'),
    },
  ],
  Testing: [
    {
      usage: 'prove [arguments...]',
      description: 'send requests while a command runs, and count how many are lost or executed twice',
      load: () => import('./prove/command.ts'),
    },
    {
      usage: 'demo',
      description: 'run a small local cluster that scales with traffic and survives the loss of a host',
      load: () => import('./demo/command.ts'),
    },
  ],
  'Other commands': [
    {
      usage: 'completion <shell>',
      description: 'print a shell completion script for bash, zsh or fish',
      load: async () => ({
        command: (await import('./commands/completion.ts')).completionCommand(buildFullProgram),
      }),
    },
    {
      usage: 'version',
      description: 'print the version',
      load: () => import('./commands/version.ts'),
    },
  ],
}

/** The commands that most people need. `muster --help` shows only these. */
export const COMMON_COMMANDS: readonly string[] = [
  'deploy',
  'rollback',
  'run',
  'backup',
  'restore',
  'status',
  'why',
  'logs',
  'restart',
  'scale',
  'dashboard',
  'doctor',
  'apply',
  'init',
]

/**
 * Runs the command that `args` specifies.
 * @throws UsageError, CommanderError, or any error from the command itself
 */
export async function runMuster(args: readonly string[]): Promise<void> {
  const muster = await buildProgram(name => name === findCommandName(args))
  const names = muster.commands.map(command => command.name())
  assertCommandExists(args, names)
  if (findCommandName(args) === undefined && args.includes('--all')) return muster.outputHelp()
  shortenHelp(muster)
  await muster.parseAsync(args, { from: 'user' })
}

function shortenHelp(muster: Command): void {
  const common = muster.commands.filter(command => COMMON_COMMANDS.includes(command.name()))
  muster
    .configureHelp({ ...muster.configureHelp(), visibleCommands: () => common })
    .addHelpText('after', '\nTo list all commands:        muster help --all')
    .addHelpText('after', "To see a command's options:  muster COMMAND --help")
}

/**
 * Builds the program with the options of every command loaded. Only shell completion needs all of them.
 */
export function buildFullProgram(): Promise<Command> {
  return buildProgram(() => true)
}

async function buildProgram(isNeeded: (name: string) => boolean): Promise<Command> {
  const muster = createEmptyProgram()
  for (const [heading, commands] of Object.entries(GROUPS)) {
    muster.commandsGroup(`${heading}:`)
    for (const { usage, description, load } of commands) {
      const command = muster.command(usage).description(description)
      if (isNeeded(command.name())) defineCommand(command, (await load()).command)
    }
  }
  // `muster receive` is only called by `muster deploy`, and `muster migrate` by the Debian package, so
  // they are left out of the help and of shell completion.
  if (isNeeded('migrate') && !isNeeded('status'))
    defineCommand(
      muster.command('migrate <step> [version]'),
      (await import('./commands/migrate.ts')).command,
    )
  if (isNeeded('receive') && !isNeeded('status'))
    defineCommand(
      muster.command('receive <application>'),
      (await import('./commands/receive.ts')).command,
    )
  return muster.helpCommand('help [command]', 'print help for a command; --all lists all commands')
}

function createEmptyProgram(): Command {
  return new Command('muster')
    .description(
      'Muster is a self-configuring load balancer and deployment tool for web applications on 1 to 200 servers.\n' +
        "In an application's directory, commands act on that application's hosts. On a host, they act on that host.",
    )
    .exitOverride()
    .showHelpAfterError('(for help: muster COMMAND --help)')
    .enablePositionalOptions()
    .configureOutput({
      writeOut: text => {
        exitOnOutputError()
        process.stdout.write(text)
      },
      outputError: (text, write) =>
        write(
          text
            .replace(/^error: /, 'muster: ')
            .replace(/(?<=unknown option '--json')[^]*/, '; use -o json\n'),
        ),
    })
    .configureHelp({ optionDescription: ({ description }) => description }) // hides `(preset: …)`
    .version(VERSION, '-v, --version', 'print the version')
    .helpOption('-h, --help', 'print this help')
}

const OUTPUT_OPTION = option('-o, --output <FORMAT>', 'text or json (default: text)')
  .choices(FORMATS)
  .argParser(parseFormat)

const SOCKET_OPTION = option(
  '--socket <PATH>',
  "the agent's unix socket (default: MUSTER_API_SOCKET, or /run/muster/agent.sock)",
)

const CONNECTION_OPTIONS: Readonly<Record<CommandSpec['connection'], readonly Option[]>> = {
  api: [SOCKET_OPTION],
  rpc: [
    SOCKET_OPTION,
    option('--rpc-addr <ADDR>', "use Serf's RPC at this TCP address instead (default: SERF_RPC_ADDR)"),
    option('--rpc-auth <KEY>', 'the key for --rpc-addr (default: SERF_RPC_AUTH)'),
  ],
  none: [],
}

function defineCommand(command: Command, spec: CommandSpec): void {
  const output = spec.printsJson === false ? [] : [OUTPUT_OPTION]
  for (const each of [...spec.options, ...output, ...CONNECTION_OPTIONS[spec.connection]])
    command.addOption(each)
  if (spec.remote !== undefined) addRemoteOptions(command)
  // The choices are only set for shell completion. The command validates its own arguments, because it
  // can give better error messages than Commander.
  const [first] = command.registeredArguments
  if (first !== undefined && spec.choices !== undefined) first.argChoices = [...spec.choices]
  if (spec.notes !== undefined) command.addHelpText('after', `\n${spec.notes}`)
  command.addHelpText(
    'after',
    ['\nExample:', ...spec.examples.map(example => `  $ ${example}`)].join('\n'),
  )
  command.action(async () => {
    if (spec.remote !== undefined && (await shouldRunRemotely(command.opts())))
      return await (await import('./client/remote-commands.ts')).runRemotely(command, spec.remote)
    // If the agent still doesn't respond after this wait, `spec.run` throws the connection error.
    if (spec.connection === 'api')
      await (await import('./client/wait-for-agent.ts')).waitForAgent(command.opts())
    try {
      await spec.run(command.opts(), command.args, command)
    } catch (failure) {
      if (spec.remote === undefined || isAgentSpecified(command.opts())) throw failure
      throw await (await import('./client/wait-for-agent.ts')).explainWrongDirectory(failure)
    }
  })
}

function addRemoteOptions(command: Command): void {
  const usesShortFlagF = command.options.some(({ short }) => short === '-f')
  command
    .optionsGroup("In an application's directory:")
    .addOption(fileOption(usesShortFlagF ? '--file <FILE>' : undefined))
    .addOption(option('--host <HOST>', "choose which of the application's hosts runs the command"))
}

/**
 * Returns true if the command should run on the application's hosts. That is the case in an
 * application's directory, unless the user specified an agent to connect to. `--file`, `--host` and
 * `MUSTER_FILE` also select the application's hosts.
 */
async function shouldRunRemotely(options: OptionValues): Promise<boolean> {
  const { file, host, socket, rpcAddr } = options
  if ((file ?? host) !== undefined) return true
  if ((socket ?? rpcAddr) !== undefined) return false
  if (process.env['MUSTER_FILE'] !== undefined) return true
  if (isAgentSpecified(options)) return false
  return (
    findProjectFile() !== undefined &&
    (await import('./options/application-files.ts')).hasApplicationFile()
  )
}

function isAgentSpecified({ socket, rpcAddr }: OptionValues): boolean {
  const { MUSTER_API_SOCKET, MUSTER_RUN_DIR, SERF_RPC_ADDR } = process.env
  return Boolean(socket || rpcAddr || MUSTER_API_SOCKET || MUSTER_RUN_DIR || SERF_RPC_ADDR)
}
