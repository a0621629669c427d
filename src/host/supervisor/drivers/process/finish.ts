import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import { constants } from 'node:os'
import { type Clock, identifyProcess, signalGroup } from '../../../../base/tools/index.ts'
import type { ServiceReason } from '../../reason.ts'
import type { ServiceSpec } from '../../spec.ts'
import { buildSpawnCommand } from './command.ts'

/**
 * Runs the `finish` command of a service that has exited. Its output goes to the service's log.
 * @param signal kills the command
 * @returns the command's exit status, or null if it was killed by a signal
 * @throws a system error if the command can't be started
 */
export async function spawnFinishCommand(
  spec: ServiceSpec,
  { command, timeout }: NonNullable<ServiceSpec['finish']>,
  reason: ServiceReason,
  logPath: string,
  clock: Clock,
  signal: AbortSignal,
): Promise<number | null> {
  const argv = [...command, ...toFinishArguments(reason), spec.name]
  const { file, args, options, killScope } = buildSpawnCommand({ ...spec, command: argv })
  const log = openSync(logPath, 'a', 0o600)
  try {
    const child = spawn(file, args, { ...options, stdio: ['ignore', log, log] })
    const identity = child.pid === undefined ? undefined : identifyProcess(child.pid)
    const kill = () => {
      if (identity) signalGroup(identity, 'SIGKILL')
    }
    const timer = clock.after(timeout, kill)
    signal.addEventListener('abort', kill, { once: true })
    const [status] = (await once(child, 'exit').finally(() => timer.cancel())) as [number | null]
    return status
  } finally {
    closeSync(log)
    killScope()
  }
}

/**
 * Returns the first two arguments of the `finish` command, as in s6: the exit status (256 if the
 * service was killed by a signal), and the signal number (otherwise 0).
 */
function toFinishArguments(reason: ServiceReason): [string, string] {
  if (reason.code === 'killed') {
    const signals: Readonly<Record<string, number>> = constants.signals
    return ['256', String(signals[reason.signal])]
  }
  // Only the agent that started a process receives its exit status. An unknown status is reported as a
  // failure.
  return [String((reason.code === 'exited' ? reason.status : undefined) ?? 1), '0']
}
