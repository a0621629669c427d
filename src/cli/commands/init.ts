import { startUnit, UsageError } from '../../base/tools/index.ts'
import {
  assertIsNewHost,
  CONFIG_FILE,
  configureHost,
  DEFAULTS,
  type InitOptions,
  joinCommand,
  stopIdleHaproxy,
  waitForStart,
} from '../../init/index.ts'
import { socketOf } from '../options/api-options.ts'
import { KEY_FILE_OPTION, givenKeys, type KeyOptions } from '../options/key-input.ts'
import { formatOf, type OutputOptions, print, printJson, printMessage } from '../output/output.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--balancer', 'this host takes the requests, and sends them to the applications'),
    listOption('--join <ADDRESS>', 'a host that runs Muster already (default: found a new cluster)'),
    KEY_FILE_OPTION,
    option('--name <NAME>', "this host's name in the cluster (default: the host's name)"),
    option('--bind <ADDRESS>', "this host's address for the other hosts"),
    option('--force', 'start again, although this host has a configuration'),
  ],
  notes: `It prints the commands for the next hosts. Afterwards, write services and pools into ${CONFIG_FILE}, and run muster apply.`,
  examples: ['muster init --balancer', 'muster init --join 10.0.0.1 --key-file cluster.key'],
  connection: 'none',
  run: runInit,
}

/** Writes the configuration, starts the agent, and prints the commands for the next hosts. */
async function runInit(typed: OutputOptions & KeyOptions & Partial<InitOptions>): Promise<void> {
  if (process.getuid?.() !== 0)
    throw new UsageError('muster init writes /etc/muster and starts a service: run it with sudo')
  await assertIsNewHost(typed.force === true)
  const { setup, notes } = await configureHost({ ...DEFAULTS, ...typed, ...(await givenKeys(typed)) })
  printMessage([`wrote ${CONFIG_FILE}`, ...notes].join('\n'))
  const isStarted = await startAgent(setup.hasBalancer)
  const sudo = process.env['SUDO_USER'] ? 'sudo ' : ''
  const next = joinCommand({ ...setup, balancer: false }, sudo)
  const nextBalancer =
    setup.balancer || !setup.hasBalancer ? joinCommand({ ...setup, balancer: true }, sudo) : undefined
  if (formatOf(typed) === 'json')
    return printJson({ config: CONFIG_FILE, notes, isStarted, next, nextBalancer })
  const missing = setup.balancer ? 'pools' : 'services'
  printMessage(`next, write this host's ${missing} into ${CONFIG_FILE}, and run: muster apply`)
  printMessage('on each further server:')
  print(next)
  if (nextBalancer === undefined) return
  printMessage(
    setup.balancer
      ? 'on a second balancer, and on no other host, because this line gives all TLS keys:'
      : 'the cluster has no balancer yet. On the balancer:',
  )
  print(nextBalancer)
}

/** @returns false if systemd has no unit for the agent */
async function startAgent(hasBalancer: boolean): Promise<boolean> {
  if (!(await startUnit())) {
    printMessage('systemd has no unit muster here. To start the agent: muster agent')
    return false
  }
  if (await stopIdleHaproxy())
    printMessage(
      'stopped and disabled haproxy.service: it had no frontend, and balancers of Muster have their own HAProxy',
    )
  await waitForStart(socketOf({}), hasBalancer)
  printMessage('the agent is up')
  return true
}
