import { spawn } from 'node:child_process'
import {
  identifyProcess,
  Scope,
  signalGroup,
  signalProcess,
  sleep,
  systemClock,
  systemRandom,
} from '../../base/tools/index.ts'
import {
  isPost,
  collectExecutedIds,
  type LoadGenerator,
  listFailureReasons,
  formatLagWarning,
  startLoad,
} from '../../load/index.ts'
import { EXIT } from '../output/exit.ts'
import { listenForMarks } from './marks.ts'
import { type RunOptions, SOCKET_VARIABLE } from './options.ts'
import { type ProveResults, printFindings, showProgress } from './report.ts'

/**
 * How long requests are sent before the user's command starts, to provide a baseline for comparison.
 */
const LEAD_MS = 1000
/** The run fails if the site doesn't return a good response within this time. */
const FIRST_RESPONSE_MS_MAX = 5000
const INTERRUPTED = 130
/** In the results table, the user's command is truncated to this many characters. */
const ACT_LENGTH_MAX = 40
/** How long the user's command has to exit after SIGTERM before it is sent SIGKILL. */
const EXIT_MS_MAX = 5000
const clock = systemClock

interface CommandExit {
  readonly exitCode: number | null
  readonly signal: NodeJS.Signals | null
}

/**
 * Sends requests to a site while the user's command runs, and prints the results.
 * @returns the exit code
 */
export async function runProveAgainstSite(options: RunOptions, signal: AbortSignal): Promise<number> {
  await using scope = new Scope()
  const load = scope.use(startLoad(toLoadConfig(options), { clock, random: systemRandom }))
  const marks = scope.use(await listenForMarks(load))
  const progress = scope.use(showProgress(load, clock))
  await waitForGoodResponse(load, options, signal)
  const commandExit = await runCommandOrWait(load, marks.path, options, signal)
  const openKills = load.kills
  await stopLoad(load)
  progress[Symbol.dispose]()
  const findings = await collectFindings(load, options, commandExit, openKills)
  printFindings({ ...findings, interrupted: signal.aborted }, options.output)
  if (signal.aborted) return INTERRUPTED
  return findings.objections.length === 0 ? EXIT.ok : EXIT.failed
}

function toLoadConfig(options: RunOptions) {
  const { url, kinds, rate, timeoutMs, serverHeader, echo, insecure, socketPath, socketLifeMs } =
    options
  const rates = Object.fromEntries(kinds.map(kind => [kind, rate]))
  return {
    url,
    rates,
    act: 'before',
    timeoutMs,
    serverHeader,
    echo,
    insecure,
    socketPath,
    socketLifeMs,
  }
}

async function waitForGoodResponse(
  load: LoadGenerator,
  { url, command }: RunOptions,
  signal: AbortSignal,
): Promise<void> {
  const untilMs = clock.nowMs() + FIRST_RESPONSE_MS_MAX
  while (load.stats().good === 0 && !signal.aborted) {
    if (clock.nowMs() > untilMs) {
      const why = load.stats().failures[0]?.what ?? 'no response at all'
      throw new Error(describeNoGoodResponse(url, why, command))
    }
    await sleep(clock, 20)
  }
}

/** Returns the error message for a site that never returned a good response. */
export function describeNoGoodResponse(
  url: string,
  why: string,
  command: RunOptions['command'],
): string {
  return `${url} did not return a good response (${why}); ${command === undefined ? 'nothing was proved' : 'COMMAND was not started'}`
}

/**
 * Runs the user's command, or waits for `durationMs` if there is no command. An interruption makes this
 * resolve early rather than reject.
 */
async function runCommandOrWait(
  load: LoadGenerator,
  socket: string,
  options: RunOptions,
  signal: AbortSignal,
): Promise<CommandExit | undefined> {
  const pause = (ms: number) => sleep(clock, ms, signal).catch(() => {}) // an abort just ends the pause
  const { command } = options
  if (command === undefined) {
    load.beginAct('load')
    await pause(options.durationMs)
    return undefined
  }
  await pause(LEAD_MS)
  if (signal.aborted) return undefined
  const act = command.join(' ')
  load.beginAct(act.length <= ACT_LENGTH_MAX ? act : `${act.slice(0, ACT_LENGTH_MAX - 2)} …`)
  const commandExit = await runCommand(
    command,
    { socket, outputToStderr: options.output === 'json' },
    signal,
  )
  load.beginAct('after')
  await pause(options.tailMs)
  return commandExit
}

/**
 * Runs the user's command and waits for it to exit. If `signal` aborts, the command and all its child
 * processes are sent SIGTERM, and later SIGKILL. If the command is attached to the terminal, only the
 * command itself is sent these signals, because the terminal already signals its children.
 * @throws if the command can't be started
 */
function runCommand(
  command: readonly string[],
  options: { readonly socket: string; readonly outputToStderr: boolean },
  signal: AbortSignal,
): Promise<CommandExit> {
  const [program = '', ...argv] = command
  const isOwnGroup = process.stdin.isTTY !== true
  const child = spawn(program, argv, {
    stdio: ['inherit', options.outputToStderr ? 2 : 1, 2],
    env: { ...process.env, [SOCKET_VARIABLE]: options.socket },
    detached: isOwnGroup,
  })
  const identity = child.pid === undefined ? undefined : identifyProcess(child.pid)
  const sendSignal = (name: NodeJS.Signals) => {
    if (identity !== undefined) (isOwnGroup ? signalGroup : signalProcess)(identity, name)
  }
  const onAbort = () => {
    sendSignal('SIGTERM')
    killer = clock.after(EXIT_MS_MAX, () => sendSignal('SIGKILL'))
  }
  let killer: { cancel(): void } | undefined
  signal.addEventListener('abort', onAbort, { once: true })
  if (signal.aborted) onAbort()
  return new Promise<CommandExit>((resolve, reject) => {
    child.once('error', cause =>
      reject(new Error(`${program} cannot be started: ${cause.message}`, { cause })),
    )
    child.once('exit', (exitCode, name) => resolve({ exitCode, signal: name }))
  }).finally(() => {
    signal.removeEventListener('abort', onAbort)
    killer?.cancel()
    if (signal.aborted) sendSignal('SIGKILL') // kill any processes that the command left behind
  })
}

/**
 * Stops sending requests, and waits for those in flight. If SIGINT or SIGTERM arrives during the wait,
 * the remaining requests are aborted.
 */
async function stopLoad(load: LoadGenerator): Promise<void> {
  const hurry = new AbortController()
  const onSignal = () => hurry.abort()
  for (const name of ['SIGINT', 'SIGTERM'] as const) process.once(name, onSignal)
  try {
    await Promise.race([
      load.stop(),
      new Promise(resolve => hurry.signal.addEventListener('abort', resolve)),
    ])
    if (hurry.signal.aborted) await load[Symbol.asyncDispose]()
  } finally {
    for (const name of ['SIGINT', 'SIGTERM'] as const) process.off(name, onSignal)
  }
}

async function collectFindings(
  load: LoadGenerator,
  { ledgers, insecure, kinds, url, rate }: RunOptions,
  commandExit: CommandExit | undefined,
  openKills: number,
): Promise<Omit<ProveResults, 'interrupted'>> {
  const executed = await collectExecutedIds(ledgers, { insecure })
  const reconciliation =
    ledgers.length === 0 ? {} : load.reconcileWithLedgers(executed.ids, executed.isComplete)
  const stats = load.stats()
  const objections = [...listFailureReasons(stats), ...executed.objections]
  if (openKills > 0)
    objections.push(
      '"kill-begins" was not followed by "kill-ends", so lost requests after that point may have been counted as "unknown"',
    )
  if (commandExit !== undefined && commandExit.exitCode !== 0)
    objections.push(
      `COMMAND failed: ${commandExit.signal === null ? `exit code ${commandExit.exitCode}` : commandExit.signal}`,
    )
  const notes = [...executed.notes]
  if (kinds.some(isPost) && ledgers.length === 0)
    notes.push('without --ledger, POSTs that ran twice cannot be detected')
  const ownLag = load.processLag()
  const lagNote = formatLagWarning(stats, ownLag)
  if (lagNote !== undefined) notes.push(lagNote)
  const command = commandExit === undefined ? {} : { command: commandExit }
  return { stats, ownLag, objections, notes, more: { url, rate, ...command, ...reconciliation } }
}
