import { enableAndStartMusterUnit, UsageError } from '../../base/tools/index.ts'
import {
  assertIsNewHost,
  CONFIG_FILE,
  configureHost,
  DEFAULTS,
  type InitOptions,
  buildJoinCommand,
  stopIdleHaproxy,
  waitForAgentStart,
} from '../../init/index.ts'
import { resolveSocketPath } from '../options/api-options.ts'
import { KEY_FILE_OPTION, readKeyFileOption, type KeyOptions } from '../options/key-input.ts'
import {
  resolveOutputFormat,
  type OutputOptions,
  print,
  printJson,
  printMessage,
} from '../output/output.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--balancer', 'make this host a load balancer'),
    listOption(
      '--join <ADDRESS>',
      'join the cluster through the Muster host at this address (default: create a new cluster)',
    ),
    KEY_FILE_OPTION,
    option('--name <NAME>', "this host's name in the cluster (default: its hostname)"),
    option('--bind <ADDRESS>', 'the address at which other hosts reach this host'),
    option('--force', 'start over, even if this host is already configured'),
  ],
  notes: `This command also prints the commands for adding more hosts. Afterwards, add your services and pools to ${CONFIG_FILE}, and run muster apply.`,
  examples: ['muster init --balancer', 'muster init --join 10.0.0.1 --key-file cluster.key'],
  connection: 'none',
  run: runInit,
}

/** Writes the configuration, starts the agent, and prints the commands for adding more hosts. */
async function runInit(options: OutputOptions & KeyOptions & Partial<InitOptions>): Promise<void> {
  if (process.getuid?.() !== 0)
    throw new UsageError(
      'muster init writes to /etc/muster and starts a service, so it needs root. Run it with sudo',
    )
  await assertIsNewHost(options.force === true)
  const { setup, notes } = await configureHost({
    ...DEFAULTS,
    ...options,
    ...(await readKeyFileOption(options)),
  })
  printMessage([`wrote ${CONFIG_FILE}`, ...notes].join('\n'))
  const isStarted = await startAgent(setup.hasBalancer)
  const sudo = process.env['SUDO_USER'] ? 'sudo ' : ''
  const next = buildJoinCommand({ ...setup, balancer: false }, sudo)
  const nextBalancer =
    setup.balancer || !setup.hasBalancer
      ? buildJoinCommand({ ...setup, balancer: true }, sudo)
      : undefined
  if (resolveOutputFormat(options) === 'json')
    return printJson({ config: CONFIG_FILE, notes, isStarted, next, nextBalancer })
  const missing = setup.balancer ? 'pools' : 'services'
  printMessage(`next, add this host's ${missing} to ${CONFIG_FILE}, and run: muster apply`)
  printMessage('to add a host to the cluster, run this on the new host:')
  print(next)
  if (nextBalancer === undefined) return
  printMessage(
    setup.balancer
      ? 'to add a second load balancer, run this command on the new host. Never run the command anywhere else, because it gives access to all TLS keys:'
      : 'the cluster has no load balancer yet. To add one, run this on the new host:',
  )
  print(nextBalancer)
}

/**
 * Starts the agent through systemd, and waits until it is up.
 * @returns false if systemd has no unit for the agent
 */
async function startAgent(hasBalancer: boolean): Promise<boolean> {
  if (!(await enableAndStartMusterUnit())) {
    printMessage('this host has no systemd unit named muster. To start the agent: muster agent')
    return false
  }
  if (await stopIdleHaproxy())
    printMessage(
      'stopped and disabled haproxy.service, because it had no frontend and Muster runs its own HAProxy on load balancers',
    )
  await waitForAgentStart(resolveSocketPath({}), hasBalancer)
  printMessage('the agent is up')
  return true
}
