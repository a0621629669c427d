import type { AgentConfig } from '../../config/index.ts'
import { formatAddress, messageOf } from '../../base/tools/index.ts'
import { startupChecks } from './agent-checks.ts'
import { DelayedLog, printRunning } from './agent-output.ts'
import { DEFAULT_RPC_ADDRESS } from './connect.ts'
import { type Console, printError, printLine, type SerfCommand } from './console.ts'
import { type FlagSpec, type GivenFlag, parseFlags } from './go-flags.ts'
import { standardDirs } from '../options/standard-dirs.ts'
import { HELP } from './texts.ts'

/** The options of `serf agent` in Serf 0.10. */
const FLAGS: FlagSpec = {
  advertise: 'text',
  bind: 'text',
  'broadcast-timeout': 'text',
  'config-dir': 'list',
  'config-file': 'list',
  'disable-compression': 'boolean',
  discover: 'text',
  encrypt: 'text',
  'event-handler': 'list',
  iface: 'text',
  join: 'list',
  'keyring-file': 'text',
  'log-level': 'text',
  'mdns-disable-ipv4': 'boolean',
  'mdns-disable-ipv6': 'boolean',
  'mdns-iface': 'text',
  node: 'text',
  profile: 'text',
  protocol: 'integer',
  rejoin: 'boolean',
  replay: 'boolean',
  'retry-interval': 'text',
  'retry-join': 'list',
  'retry-max': 'integer',
  role: 'text',
  'rpc-addr': 'text',
  snapshot: 'text',
  syslog: 'boolean',
  tag: 'list',
  'tags-file': 'text',
}

/** Runs Muster's agent with Serf's options. Prints Serf's messages at the start. */
export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseFlags(FLAGS, args)
  if (!('flags' in parsed)) {
    if (parsed.failure !== undefined) console.err(`${parsed.failure}\n`)
    console.out(`==> ${HELP.agent}`) // Serf, too, prints an arrow here
    return 1
  }
  const { given } = parsed
  const { lines, isFatal } = startupChecks(given)
  for (const line of lines) printLine(console, `==> ${line}`)
  if (isFatal) return 1
  const log = new DelayedLog(console.out)
  const onRunning = (config: AgentConfig) => {
    printRunning(console, config)
    log.startPrinting(config.log.format === 'text')
  }
  try {
    const files = given.filter(({ name }) => isConfigOption(name)).map(toConfigPath)
    const input = { files, flags: flagsOf(given), serf: true, dirs: dirsOf(console) }
    return await console.runAgent(input, { log, onRunning })
  } catch (failure) {
    const rpcOption = given.findLast(({ name }) => name === 'rpc-addr')
    const listenError = listenErrorText(failure, rpcOption?.value ?? DEFAULT_RPC_ADDRESS)
    return printError(console, `==> ${listenError ?? messageOf(failure)}`)
  }
}

function isConfigOption(name: string): boolean {
  return name === 'config-file' || name === 'config-dir'
}

function toConfigPath({ name, value }: GivenFlag): { kind: 'dir' | 'file'; path: string } {
  return { kind: name === 'config-dir' ? 'dir' : 'file', path: value }
}

/**
 * Returns the values of each option, except `config-file` and `config-dir`. As in Serf, an
 * empty text unsets an option, because the variable in `-iface=$IFACE` can be empty.
 */
export function flagsOf(given: readonly GivenFlag[]): Record<string, string[]> {
  const flags: Record<string, string[]> = {}
  for (const { name, value } of given) {
    if (isConfigOption(name)) continue
    if (value === '' && FLAGS[name] === 'text') delete flags[name]
    else (flags[name] ??= []).push(value)
  }
  return flags
}

/**
 * Returns the state and run directories: MUSTER_STATE_DIR and MUSTER_RUN_DIR if both are set, otherwise
 * `standardDirs`.
 */
function dirsOf({ env }: Console): { state: string; run: string } {
  const [state, run] = [env['MUSTER_STATE_DIR'], env['MUSTER_RUN_DIR']]
  return state && run ? { state, run } : standardDirs(env)
}

const LISTEN_ERRORS: Readonly<Record<string, string>> = {
  EADDRINUSE: 'address already in use',
  EADDRNOTAVAIL: 'cannot assign requested address',
  EACCES: 'permission denied',
}

interface ErrorChain {
  readonly code?: string
  readonly address?: string
  readonly port?: number
  readonly cause?: ErrorChain
}

/**
 * Returns Serf's message if the agent cannot listen on its RPC or gossip address. Returns
 * undefined for any other error.
 */
export function listenErrorText(failure: unknown, rpcAddress: string): string | undefined {
  const { code = '', address: ip, port, cause } = (failure ?? {}) as ErrorChain
  const reason = LISTEN_ERRORS[code]
  if (reason === undefined) return cause == null ? undefined : listenErrorText(cause, rpcAddress)
  if (ip === undefined || port === undefined) return undefined
  const address = formatAddress({ ip, port })
  const listenError = `listen tcp ${address}: bind: ${reason}`
  if (address === rpcAddress) return `Error starting RPC listener: ${listenError}`
  return (
    'Failed to start the Serf agent: Error creating Serf: Failed to create memberlist: ' +
    'Could not set up network transport: failed to obtain an address: ' +
    `Failed to start TCP listener on "${ip}" port ${port}: ${listenError}`
  )
}
