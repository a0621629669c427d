import { existsSync } from 'node:fs'
import { findProjectFile } from '../options/project-file.ts'
import { AgentUnreachableError, apiRequest, LateResponseError } from '../../cluster/api/index.ts'
import {
  hasCode,
  hideSecrets,
  messageOf,
  MusterError,
  poll,
  printableLines,
  readTextFileAsync,
  readUnitState,
} from '../../base/tools/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { printMessage } from '../output/output.ts'
import { isAgentStarting } from './agent-state.ts'

const WAIT_MS_MAX = 10_000
const RETRY_MS = 200

/**
 * Waits up to 10 s for an agent that is starting, for example after `systemctl restart muster`.
 * @returns false if no agent responds
 */
export async function waitForAgent(options: ApiOptions): Promise<boolean> {
  const ask = () =>
    apiRequest(resolveSocketPath(options), 'GET /v1/version').then(
      () => 'answers',
      async (failure: unknown) => ((await isAgentOrUnitStarting(failure)) ? undefined : 'absent'),
    )
  return (await poll(ask, { pauseMs: RETRY_MS, timeoutMs: WAIT_MS_MAX })) === 'answers'
}

async function isAgentOrUnitStarting(failure: unknown): Promise<boolean> {
  if (isAgentStarting(failure)) return true
  if (!(failure instanceof AgentUnreachableError) || failure.isForbidden) return false
  return ['active', 'activating'].includes((await readUnitState('muster')) ?? '')
}

class WrongDirectoryError extends MusterError {
  readonly code = 'AGENT_UNREACHABLE'
}

/**
 * Returns the error to show for a command that works both on a host and in an application's directory. If there is no
 * sign of an agent on this machine, the user is probably in the wrong directory, and advice about sockets would mislead them.
 */
export async function explainWrongDirectory(failure: unknown): Promise<unknown> {
  const hasNoSocket = failure instanceof AgentUnreachableError && hasCode(failure.cause, 'ENOENT')
  if (!hasNoSocket || findProjectFile() !== undefined) return failure
  const { DEFAULT_FILE } = await import('../../config/index.ts')
  if (existsSync(DEFAULT_FILE) || (await readUnitState('muster')) !== undefined) return failure
  return new WrongDirectoryError(
    `there is no muster.yaml in ${process.cwd()}, and no agent was found on this machine. Run this command in your application's directory, or on one of its hosts`,
    { cause: failure },
  )
}

/** After an error, prints how to start the agent, or how to see why systemd cannot start it. */
export async function printStartAdvice(failure: unknown): Promise<void> {
  if (failure instanceof WrongDirectoryError) return
  const isForbidden = failure instanceof AgentUnreachableError && failure.isForbidden
  const state = await readUnitState('muster')
  const isBusy = failure instanceof Error && failure.cause instanceof LateResponseError
  if (isForbidden || isBusy || state === 'active') return
  if (/^hosts:/m.test(await readTextFileAsync(findProjectFile() ?? '').catch(() => '')))
    return printMessage(
      "You are in an application's directory, but this command acts on a single host. Run it on that host",
    )
  if (state === undefined) return printMessage('To start an agent: muster up')
  const { loadConfig } = await import('../../config/index.ts')
  let problem = ''
  try {
    const { files } = loadConfig({ env: process.env })
    if (files.length === 0)
      return printMessage(
        'This host has no muster.yaml yet. To set it up, run muster deploy on your machine, or muster init here',
      )
  } catch (error) {
    problem = `\nIts configuration has an error:\n${messageOf(error)}`
  }
  const advice = 'To see why, run "systemctl status muster" and "journalctl -u muster"'
  printMessage(printableLines(hideSecrets(`Muster's systemd service is ${state}. ${advice}${problem}`)))
}
