import { openSync } from 'node:fs'
import { isIPv6 } from 'node:net'
import { resolve } from 'node:path'
import { ReadStream } from 'node:tty'
import { shell } from '../../base/tools/index.ts'
import { apiRequest } from '../../cluster/api/index.ts'
import { socketOf } from '../options/api-options.ts'
import { waitForCertificates } from '../client/certificate-wait.ts'
import { waitForNumber } from '../client/scale-wait.ts'
import { stopIdleHaproxy } from '../host/idle-haproxy.ts'
import { shellDirectory } from '../init/host.ts'
import { askQuestions } from '../init/ask.ts'
import { assertIsNewHost, CONFIG_FILE, configureHost, DRAFT_FILE } from '../init/configure.ts'
import { balancerCommand, nextCommand } from '../init/next-command.ts'
import { DEFAULTS, defaultPort, type InitOptions, parseScale } from '../init/options.ts'
import type { Setup } from '../init/plan.ts'
import { READY_OPTIONS } from '../init/sentences.ts'
import { waitForActive, waitForStart } from '../init/start.ts'
import { KEY_FILE_OPTION, givenKeys, type KeyOptions } from '../options/key-input.ts'
import { EXIT } from '../output/exit.ts'
import { scaleTextWithAlerts } from '../output/scale-text.ts'
import {
  formatOf,
  interruptSignal,
  type OutputOptions,
  print,
  printJson,
  printMessage,
} from '../output/output.ts'
import { areReady, waitAndReport } from './restart.ts'
import { startUnit } from '../host/systemd.ts'
import { toInteger } from '../options/to-integer.ts'
import { printable } from '../output/table.ts'
import { UsageError } from '../output/usage-error.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--balancer', 'this host takes the requests, and sends them to the applications'),
    listOption(
      '--domain <NAME>',
      "the balancer gets a certificate for this name from Let's Encrypt, and serves HTTPS",
    ),
    listOption('--address <IP>', 'an address that the balancers share; one of them holds it'),
    option('--own-settings', 'a further balancer does not copy the settings of the first one'),
    option('--run <COMMAND>', 'the command that starts the application'),
    option('--dir <DIR>', 'the directory of the application (default: the current one)'),
    listOption(
      '--env-file <FILE>',
      "a file with the application's variables, such as .env in its directory",
    ),
    option('--release <COMMAND>', 'a command that runs once before each deploy, such as a migration'),
    option(
      '--port <PORT>',
      'the port of the application (default: 3000); auto: it reads the variable PORT',
    ),
    option(
      '--scale <NUMBER>',
      'the replicas in the whole ring: 3, or 3-12 to follow the traffic; --port is then auto',
    ),
    option('--pool <NAME>', 'the pool of the balancers that gets this server (default: web)'),
    option(
      '--ready <PATH>',
      'a page that answers 200 when the application has started (default: /); tcp: the port is enough. It counts only at the start; later, balancers only test the port',
    ),
    option(
      '--ready-host <NAME>',
      'the Host header for that page (default: the first --domain, else the address)',
    ),
    option('--ready-timeout <TIME>', 'the time that the application needs to start (default: 60s)'),
    option('--user <USER>', 'the user that runs the application (default: the owner of its directory)'),
    listOption('--join <ADDRESS>', 'a host that runs Muster already'),
    KEY_FILE_OPTION,
    option('--name <NAME>', "this host's name in the ring (default: the host's name)"),
    option('--bind <ADDRESS>', "this host's address for the other hosts"),
    option('--listen <ADDRESS>', 'where the balancer takes requests (default: :80)'),
    option(
      '--protocol <NAME>',
      'h2: the balancer speaks HTTP/2 to the applications, as gRPC needs (default: h1)',
    ),
    option('--force', 'begin anew, although this host has a configuration'),
  ],
  notes: 'Without --balancer and --run, it asks. At the end it prints the commands for the next hosts.',
  examples: [
    'muster init --balancer --domain example.org',
    "muster init --run 'node app.js' --dir /srv/app --join 10.0.0.1 --key-file ring.key",
    "muster init --balancer --run 'node app.js' --scale 3-12",
  ],
  connection: 'none',
  run: runInit,
}

/**
 * How long `muster init` waits for the first replicas. A new host watches the ring for up to 12 s before
 * it starts a replica.
 */
const FIRST_REPLICAS_MS = 20_000

/** The options as they were typed. */
type TypedOptions = OutputOptions &
  KeyOptions &
  Partial<Omit<InitOptions, 'port' | 'scale'>> & { readonly port?: string; readonly scale?: string }

/** Writes the configuration, starts the agent, and prints the commands for the next hosts. */
async function runInit(typed: TypedOptions): Promise<void> {
  if (process.getuid?.() !== 0)
    throw new UsageError('muster init writes /etc/muster and starts a service: run it with sudo')
  await assertIsNewHost(typed.force === true)
  const { setup, notes, isDraft } = await configureHost(await completeOptions(typed))
  if (isDraft) return reportDraft(typed, notes)
  printMessage([`wrote ${CONFIG_FILE}`, ...notes].join('\n'))
  const isStarted = await startUnit()
  if (!isStarted) printMessage('systemd has no unit muster here. To start the agent: muster agent')
  if (isStarted && (await stopIdleHaproxy()))
    printMessage(
      'stopped and disabled haproxy.service: it had no frontend, and balancers of Muster have their own HAProxy',
    )
  const isBroken = isStarted && !(await reportStart(setup))
  const isHeld = !isStarted || setup.address.length === 0 || (await reportActive())
  const hasHttps =
    isStarted && isHeld && setup.domain.length > 0 && (await waitForCertificates(socketOf({})))
  if (setup.balancer && isHeld)
    printMessage(`the site: ${hasHttps ? `https://${setup.domain[0]}/` : siteUrl(setup)}`)
  if (hasHttps)
    printMessage(`HTTP answers, too. To redirect it, set redirect_to_https in ${CONFIG_FILE}`)
  const sudo = process.env['SUDO_USER'] ? 'sudo ' : ''
  const next = nextCommand(isBroken ? { ...setup, run: undefined } : setup, sudo)
  const nextBalancer = setup.balancer ? balancerCommand(setup, sudo) : undefined
  if (formatOf(typed) === 'json')
    return printJson({ config: CONFIG_FILE, notes, isStarted, next, nextBalancer })
  printMessage(setup.hasBalancer ? 'on each server:' : 'on the balancer:')
  print(next)
  if (nextBalancer === undefined) return
  printMessage('on a second balancer, and on no other host, because this line gives all TLS keys:')
  print(nextBalancer)
}

function reportDraft(typed: TypedOptions, notes: readonly string[]): void {
  const next = shell`mv ${DRAFT_FILE} ${CONFIG_FILE} && systemctl enable --now muster`
  const why = 'the agent is not started, because visitors would miss what was not copied'
  const how = `Complete the lines with NOT COPIED in ${DRAFT_FILE}. Then:`
  printMessage([`wrote ${DRAFT_FILE}`, ...notes, `${why}. ${how}`].join('\n'))
  if (formatOf(typed) === 'json') printJson({ config: DRAFT_FILE, notes, isStarted: false, next })
  else print(next)
  process.exitCode = EXIT.failed
}

/**
 * Parses the typed options, and adds the defaults. Asks questions on the terminal if no option says
 * whether this host is a balancer or runs an application.
 */
async function completeOptions(typed: TypedOptions): Promise<InitOptions> {
  const scale = typed.scale === undefined ? undefined : parseScale(typed.scale)
  const port =
    typed.port === 'auto'
      ? 'auto'
      : (toInteger('port', typed.port, 1, 65_535) ?? defaultPort({ scale }))
  const dir = resolve(shellDirectory(), typed.dir ?? '.')
  const balancer =
    typed.balancer === true || [typed.listen, typed.domain, typed.address].some(given => given?.length)
  const envFile = (typed.envFile ?? []).map(path => resolve(dir, path))
  const options = {
    ...DEFAULTS,
    ...typed,
    ...(await givenKeys(typed)),
    balancer,
    port,
    scale,
    dir,
    envFile,
  }
  if (balancer || options.run !== undefined) return options
  if (process.stdin.isTTY) return { ...options, ...(await askQuestions(options)) }
  if (typed.keyFile === '-' && process.stderr.isTTY) {
    const terminal = new ReadStream(openSync('/dev/tty', 'r')) // the keys have used up the standard input
    const answers = await askQuestions(options, terminal).finally(() => terminal.destroy())
    return { ...options, ...answers }
  }
  throw new UsageError(
    "say what this host does: --balancer, --run 'COMMAND', or both. To join another host: --join ADDRESS --key-file FILE",
  )
}

/** Waits until the agent is up and the application gets requests. @returns false if it fails */
async function reportStart({ run, scale, hasBalancer }: Setup): Promise<boolean> {
  await waitForStart(socketOf({}), hasBalancer)
  printMessage('the agent is up')
  const isReady =
    run === undefined ||
    (scale === undefined ? areReady(await waitAndReport({}, ['web'])) : await reportReplicas())
  if (!hasBalancer) printMessage('the ring has no balancer yet')
  if (!isReady) printMessage(await repairText())
  return isReady
}

/** @returns false if a shared address has no active balancer */
async function reportActive(): Promise<boolean> {
  const problems = await waitForActive(socketOf({}))
  for (const problem of problems) printMessage(printable(problem))
  if (problems.length > 0) process.exitCode = EXIT.failed
  return problems.length === 0
}

/**
 * Waits for the replicas of `web`, and prints their state.
 * @returns true if the desired number of replicas is serving, even if all run on other hosts. Also true
 * if there are too few, but this host runs a ready replica
 */
async function reportReplicas(): Promise<boolean> {
  const socket = socketOf({})
  const signal = interruptSignal()
  const { end } = await waitForNumber(socket, { name: 'web' }, FIRST_REPLICAS_MS, signal)
  const { services } = await apiRequest(socket, 'GET /v1/status')
  const hasReplica = services.some(({ pool }) => pool !== undefined)
  // The wait for a replica of this host also says why it does not get ready.
  if (end !== 'done' && hasReplica && !signal.aborted && !areReady(await waitAndReport({}, ['web'])))
    return false
  const now = (await apiRequest(socket, 'GET /v1/scale', { service: 'web' })).scale[0]
  if (now !== undefined) printMessage(scaleTextWithAlerts(now))
  if (end === 'done' || hasReplica) return true
  process.exitCode = EXIT.failed
  return false
}

async function repairText(): Promise<string> {
  const rollout = await apiRequest(socketOf({}), 'GET /v1/rollout', { service: 'web' }).catch(
    () => undefined,
  )
  const how = `edit ${CONFIG_FILE}, then run muster apply`
  const option = READY_OPTIONS[rollout?.why.also?.code ?? '']
  if (option === undefined) return `to change the command: ${how}`
  return `to repair it: ${how}. The same setting as an option of muster init: ${option}`
}

function siteUrl({ bind, listen, address }: Setup): string {
  const ip = address[0] ?? bind
  const host = isIPv6(ip) ? `[${ip}]` : ip
  return `http://${listen.replace(/^(?:\*|0\.0\.0\.0|\[::\])?:/, `${host}:`)}/`.replace(/:80\/$/, '/')
}
