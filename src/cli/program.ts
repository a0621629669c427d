/** All commands with their options. A command's code is loaded when it is called. */
import { existsSync } from 'node:fs'
import { Argument, Command, Option } from 'commander'
import { SETTINGS } from '../config/settings.ts'
import { isMainOfContainer, VERSION } from '../base/index.ts'
import { addCommand, type AgentCommand } from './add-command.ts'
import { API_COMMANDS } from './api-commands.ts'
import { completionScript, SHELLS, type Shell } from './commands/completion.ts'
import { exitOnOutputError, formatOf, print, printJson } from './output/output.ts'
import { CLUSTER_COMMANDS } from './cluster-commands.ts'
import { dirsForContainer } from './options/standard-dirs.ts'
import { printable } from './output/table.ts'
import { toInteger } from './options/to-integer.ts'
import { UsageError } from './output/usage-error.ts'

/** Commands that `main.ts` runs without Commander. Listed for the help and the completion. */
const HELP_ONLY = {
  'demo [options...]': 'run a balancer and three servers on this machine, under load',
  'prove [options...]':
    'send requests while a command runs, and count those that are lost or run twice',
  'sim [options...]': 'simulate clusters with thousands of members: scenarios, studies, random tests',
  'serf [command...]': "Serf's command, with exactly the same output; also through a link named serf",
}

export function program(): Command {
  const muster = new Command('muster')
  muster.description(
    'A load-balanced tier that assembles itself: gossip, a supervisor and stock HAProxy in one agent.',
  )
  muster
    .exitOverride()
    .showHelpAfterError('(for help: muster COMMAND --help)')
    .enablePositionalOptions()
  muster.configureOutput({
    writeOut: text => {
      exitOnOutputError()
      process.stdout.write(text)
    },
    outputError: (text, write) => write(text.replace(/^error: /, 'muster: ')),
  })
  muster.configureHelp({ optionDescription: option => option.description }) // hides `(preset: …)`
  muster
    .version(VERSION, '-v, --version', 'print the version')
    .helpOption('-h, --help', 'print this help')
  muster.helpCommand('help [command]', 'print this help, or the help of a command')
  for (const command of API_COMMANDS) addCommand(muster, command)
  addRunAgentCommand(
    muster,
    'agent',
    "run an agent in the foreground; takes Serf's flags",
    'muster agent -node web-1 -bind 10.0.0.5 -tag role=backend -join 10.0.0.2',
  )
  addRunAgentCommand(muster, 'up', 'run everything in ./muster.yaml, in the foreground', 'muster up')
  for (const command of CLUSTER_COMMANDS) addCommand(muster, command)
  for (const [usage, description] of Object.entries(HELP_ONLY))
    muster.command(usage).description(description).helpOption(false)
  addCompletionCommand(muster)
  addCommand(muster, VERSION_COMMAND)
  return muster
}

function addRunAgentCommand(muster: Command, name: string, description: string, example: string): void {
  const files: { kind: 'file' | 'dir'; path: string }[] = []
  const flags: Record<string, string[]> = {}
  const command = muster
    .command(name)
    .description(description)
    .argument('[command...]', 'after --: a program to run as service web')
  const addPathOption = (usage: string, help: string, kind: 'file' | 'dir') =>
    command.addOption(
      new Option(usage, help).argParser((path: string) => void files.push({ kind, path })),
    )
  addPathOption('-f, --config-file <FILE>', 'muster.yaml, or a JSON file of Serf; repeatable', 'file')
  addPathOption('--config-dir <DIR>', 'all .json and .yaml files of a directory', 'dir')
  command.option(
    '--notification-fd <N>',
    'write a line to this file descriptor when the agent is up, for s6',
  )
  for (const { flag, kind, placeholder, help } of SETTINGS) {
    if (flag === '') continue // this setting has no flag
    // An `inverted` flag negates its setting, for example `--disable-compression`.
    const isBoolean = kind === 'boolean' || kind === 'inverted'
    const option = new Option(`--${flag} ${isBoolean ? '[BOOL]' : `<${placeholder}>`}`, help)
    option.preset('true') // `--rejoin` means `--rejoin true`
    command.addOption(option.argParser((text: string) => void (flags[flag] ??= []).push(text)))
  }
  command.addHelpText(
    'after',
    `
Defaults are in parentheses. Every option also works with one dash, as in Serf.
Without -f, the agent reads the file in MUSTER_CONFIG_FILE, else ${name === 'up' ? './muster.yaml, else ' : ''}/etc/muster/muster.yaml.
All settings, with their environment variables: docs/configuration.md

Example:
  $ ${example}`,
  )
  command.action(async (args: readonly string[], options: { readonly notificationFd?: string }) => {
    if (args.length > 0 && !process.argv.includes('--'))
      throw new UsageError(
        `unexpected argument "${printable(args[0] ?? '')}"; write -- before a command`,
      )
    const usesDefaultFile = files.length === 0 && !process.env['MUSTER_CONFIG_FILE']
    if (name === 'up' && usesDefaultFile && existsSync('muster.yaml'))
      files.push({ kind: 'file', path: 'muster.yaml' })
    const notificationFd = toInteger('notification-fd', options.notificationFd, 3, 15)
    const { runAgent } = await import('./commands/agent.ts')
    const dirs = isMainOfContainer() ? dirsForContainer() : undefined
    process.exitCode = await runAgent({
      files,
      flags,
      command: args,
      notificationFd,
      ...(dirs && { dirs }),
    })
    process.exit() // open handles could keep the process alive
  })
}

const VERSION_COMMAND: AgentCommand = {
  usage: 'version',
  description: 'print the version',
  options: [],
  examples: ['muster version'],
  connection: 'none',
  run: async options => {
    if (formatOf(options) === 'json')
      printJson({ version: VERSION, protocol: { min: 2, max: 5, version: 5 } })
    else print(`muster ${VERSION}\nAgent Protocol: 5 (Understands back to: 2)`)
  },
}

function addCompletionCommand(muster: Command): void {
  const shell = new Argument('<shell>', 'the shell').choices(SHELLS)
  const command = muster
    .command('completion')
    .description('print a script that completes commands and options')
  command.addArgument(shell).addHelpText('after', '\nExample:\n  $ source <(muster completion bash)')
  command.action(async (name: Shell) => {
    const { LAB_OPTIONS } = await import('./lab-options.ts')
    print(completionScript(name, muster, LAB_OPTIONS).trimEnd())
  })
}
