import {
  type AgentConfig,
  type ConfigInput,
  facilityNumber,
  type ReleaseSets,
  loadConfig,
  loadStartupConfig,
  SETTINGS,
  reloadWithReleaseSets,
} from '../../config/index.ts'
import type { Agent } from '../../agent/index.ts'
import {
  formatAddress,
  isContainerMainProcess,
  isRoot,
  messageOf,
  printable,
  stopOwnUnit,
  systemClock,
  systemRandom,
  UsageError,
} from '../../base/tools/index.ts'
import { toShellExitCode } from '../output/exit.ts'
import { createLog, type ProcessLog } from '../host/log.ts'
import { removeMusterEnv } from '../host/muster-env.ts'
import { prepareReadyNotification } from '../host/ready-notification.ts'
import { Signals } from '../host/signals.ts'
import { commitUnlessUpgrading, prepareState } from '../host/state.ts'
import { Syslog } from '../host/syslog.ts'
import { type CommandSpec, option, splitAtDoubleDash } from '../options/command-spec.ts'
import { enterProjectDirectory, findLocalFile } from '../options/project-file.ts'
import { chooseFallbackDirs, chooseUserDirs } from '../options/standard-dirs.ts'
import { toInteger } from '../options/to-integer.ts'

export const command = createAgentCommand(
  'muster agent -node web-1 -bind 10.0.0.5 -tag role=backend -join 10.0.0.2',
)

/**
 * Creates the spec for the `agent` or `up` command.
 * @param usesProjectFile true if the project's `muster.yaml` comes before /etc/muster/muster.yaml
 */
export function createAgentCommand(example: string, usesProjectFile = false): CommandSpec {
  // Files and directories share one list to preserve their order, because later ones override earlier
  // ones.
  const files: { kind: 'file' | 'dir'; path: string }[] = []
  const flags: Record<string, string[]> = {}
  const pathOption = (usage: string, help: string, kind: 'file' | 'dir') =>
    option(usage, help).argParser((path: string) => void files.push({ kind, path }))
  const settingOptions = SETTINGS.filter(({ flag }) => flag !== '').map(
    ({ flag, kind, placeholder, help }) => {
      // An `inverted` flag negates its setting, for example `--disable-compression`.
      const isBoolean = kind === 'boolean' || kind === 'inverted'
      return option(`--${flag} ${isBoolean ? '[BOOL]' : `<${placeholder}>`}`, help)
        .preset('true') // `--rejoin` means `--rejoin true`
        .argParser((text: string) => void (flags[flag] ??= []).push(text))
    },
  )
  return {
    options: [
      pathOption(
        '-f, --config-file <FILE>',
        'a configuration file, in YAML or in Serf-style JSON; repeatable',
        'file',
      ),
      pathOption('--config-dir <DIR>', 'read all .json and .yaml files in this directory', 'dir'),
      option(
        '--notification-fd <N>',
        'write a line to this file descriptor when the agent is ready (for the s6 supervisor)',
      ),
      ...settingOptions,
    ],
    notes: `If you give a command after --, the agent runs it as a service named web.
Defaults are in parentheses. Every option also works with one dash, as in Serf.
Without -f, the agent reads the file named by MUSTER_CONFIG_FILE. If that is not set, it reads ${usesProjectFile ? './muster.yaml if it exists, and otherwise ' : ''}/etc/muster/muster.yaml.
For all settings and their environment variables, see docs/reference/configuration.md`,
    examples: [example],
    connection: 'none',
    printsJson: false,
    async run(options: { readonly notificationFd?: string }, _args, parsed) {
      const { args, program = [] } = splitAtDoubleDash(parsed)
      if (args[0] !== undefined)
        throw new UsageError(`unexpected argument "${printable(args[0])}"; write -- before a command`)
      const usesDefaultFile = files.length === 0 && !process.env['MUSTER_CONFIG_FILE']
      if (usesProjectFile && usesDefaultFile) {
        // A command after `--` is meant for the directory in which it was typed.
        if (program.length === 0) enterProjectDirectory()
        const path = findLocalFile()
        if (path !== undefined) files.push({ kind: 'file', path })
      }
      const notificationFd = toInteger('notification-fd', options.notificationFd, 3, 15)
      const dirs = isContainerMainProcess() ? chooseFallbackDirs() : chooseUserDirs(process.env)
      process.exitCode = await runAgent({
        files,
        flags,
        command: program,
        notificationFd,
        ...(dirs && { dirs }),
        // An application that runs as the agent's user could read the cluster key.
        ...(isContainerMainProcess() && isRoot() && { commandUser: 'nobody' }),
      })
      process.exit() // open handles could keep the process alive
    },
  }
}

/**
 * Runs an agent in the foreground until it is stopped.
 * @returns the exit status
 */
async function runAgent(
  input: ConfigInput & { readonly notificationFd?: number | undefined },
): Promise<number> {
  const env = removeMusterEnv()
  await prepareState({ ...input, env })
  const { config, fileError } = readConfigOrLastGood({ ...input, env })
  const syslog = config.log.syslog
    ? new Syslog(facilityNumber(config.log.syslog_facility), { clock: systemClock })
    : undefined
  const log = createLog(config.log, process.stderr, (level, record) => syslog?.write(level, record))
  if (syslog !== undefined)
    syslog.onFailure = reason => {
      const advice =
        'The command `logger` (package util-linux) must be installed, and a syslog daemon must be running'
      log.warn({ reason }, `cannot log to syslog; trying again later. ${advice}`)
    }
  if (fileError !== undefined)
    log.error({ reason: messageOf(fileError) }, 'starting with the last good configuration')
  const notifyReady = prepareReadyNotification(input.notificationFd, log)
  const signals = new Signals(log, config.cluster.skip_leave_on_interrupt)
  const { startAgent } = await import('../../agent/index.ts')
  const { startupAbort } = signals
  const deps = {
    clock: systemClock,
    random: systemRandom,
    log,
    pid: process.pid,
    startupAbort,
    readConfig: (releaseSets: ReleaseSets) => loadConfig({ ...input, env, releaseSets }),
    withReleaseSets: (active: AgentConfig, releaseSets: ReleaseSets) =>
      reloadWithReleaseSets({ ...input, env }, active, releaseSets),
    printOutput: (line: string) => void process.stdout.write(`${line}\n`),
  }
  try {
    let agent = await startAgent(config, deps)
    handleUncaughtErrors(() => agent, log, syslog)
    log.info(buildStartupLogFields(config, agent.node), 'the agent is up')
    signals.attach(agent, () => void reloadConfig(agent, log))
    // If the configuration file has an error, the agent started with the last good configuration.
    // Attempt a reload anyway, because its failure makes `muster status` show the error.
    if (fileError !== undefined) await reloadConfig(agent, log)
    await notifyReady()
    await commitUnlessUpgrading(config.state_dir, log)
    await agent.ended
    while (agent.isRestarting) {
      signals.detach()
      const next = readConfigOrLastGood({ ...input, env })
      agent = await startAgent(next.config, deps)
      log.info(buildStartupLogFields(next.config, agent.node), 'the agent is up')
      signals.attach(agent, () => void reloadConfig(agent, log))
      if (next.fileError !== undefined) await reloadConfig(agent, log)
      await agent.ended
    }
    if (agent.failure !== undefined) signals.exitCode = toShellExitCode(agent.failure)
    if (agent.isLeaving) return (await preventRestart(env, log)) ?? signals.exitCode
  } catch (failure) {
    const isEndedBySignal = startupAbort.signal.aborted
    if (!isEndedBySignal) throw failure
    log.info({ reason: messageOf(failure) }, 'the agent was stopped during startup')
  } finally {
    await syslog?.close()
  }
  return signals.exitCode
}

/**
 * Keeps systemd from restarting an agent that has left the cluster. `muster.service` names an exit status
 * for this purpose. A unit that names none may restart the agent after any status, so it is stopped.
 * @returns the status with which the agent must exit, if the unit names one
 */
async function preventRestart(env: NodeJS.ProcessEnv, log: ProcessLog): Promise<number | undefined> {
  const status = Number(env['MUSTER_EXIT_STATUS_AFTER_LEAVE'])
  if (Number.isInteger(status) && status > 0) return status
  try {
    await stopOwnUnit()
  } catch (failure) {
    const message =
      'the agent left the cluster, but cannot stop its systemd unit, so systemd may restart it. Stop the unit with systemctl stop'
    log.warn({ reason: messageOf(failure) }, message)
  }
  return undefined
}

/**
 * Reads the configuration. If it has an error and there is no terminal at which someone could fix it,
 * falls back to the last good configuration and also returns the error.
 * @throws ConfigError if there is no fallback
 */
function readConfigOrLastGood(input: ConfigInput) {
  return loadStartupConfig(input, !process.stderr.isTTY)
}

/** Returns the fields of the log line `the agent is up`. */
export function buildStartupLogFields(
  { cluster, api, services, balancer, state_dir, files }: AgentConfig,
  node: string,
): Record<string, string> {
  return {
    node,
    gossip: formatAddress(cluster.bind),
    rpc: cluster.rpc === false ? 'off' : formatAddress(cluster.rpc),
    api: api.socket,
    services: services.length === 0 ? 'none' : services.map(({ name }) => name).join(','),
    balancer: balancer === undefined ? 'no' : 'yes',
    state_dir,
    config: files.length === 0 ? 'none' : files.join(','),
  }
}

/** Reads the configuration again and applies it. If it is invalid, nothing changes. */
async function reloadConfig(agent: Agent, log: ProcessLog): Promise<void> {
  log.info({}, 'reloading configuration')
  const readAndUpdateLog = () => {
    const config = agent.configuring.readFiles()
    for (const warning of config.warnings) log.warn({}, warning)
    log.setLevel(config.log.level)
    return config
  }
  try {
    const { plan } = await agent.configuring.apply({ user: 'SIGHUP', dryRun: false }, readAndUpdateLog)
    if (plan.restart.length > 0)
      log.warn(
        { keys: plan.restart },
        'some changed settings require an agent restart: run systemctl restart muster, or run muster handover and start the agent again',
      )
  } catch (failure) {
    log.error({ reason: messageOf(failure) }, 'failed to reload the configuration')
  }
}

/**
 * Logs uncaught errors, which are always bugs.
 * - After an unhandled promise rejection, the agent keeps running.
 * - After an uncaught exception, the agent exits so that the service manager starts a new one. Services
 *   and HAProxy keep running.
 */
function handleUncaughtErrors(agent: () => Agent, log: ProcessLog, syslog: Syslog | undefined): void {
  const stackOf = (thrown: unknown) => (thrown instanceof Error ? thrown.stack : String(thrown))
  process.on('unhandledRejection', reason => {
    const message =
      'an unhandled error occurred, but the agent keeps running. This is a bug; please report it'
    log.error({ stack: stackOf(reason) }, message)
  })
  process.on('uncaughtException', thrown => {
    const consequence =
      'The agent is exiting, but services and HAProxy keep running. This is a bug; please report it'
    log.error({ stack: stackOf(thrown) }, `an uncaught exception occurred. ${consequence}`)
    void agent()
      .handover()
      .catch(() => undefined)
      .then(() => syslog?.close())
      .finally(() => process.exit(1))
  })
}
