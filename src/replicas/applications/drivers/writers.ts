/** Finds the processes and containers that write to an application's files, so that a copy can pause them. */
import { readFileSync } from 'node:fs'
import type { InspectedContainer } from '../../../base/docker/index.ts'
import { buildScriptCommand, run, tryProcAccess } from '../../../base/tools/index.ts'
import { findSystemdScopes, withFrozen } from '../../../host/supervisor/index.ts'
import { type AppDirectory, DATA_DIR, type LiveFiles } from '../../../host/volumes/index.ts'
import { applicationPaths } from '../schema.ts'
import type { ApplicationStorage } from './application-storage.ts'

/** Matches the names of the programs that confirm a write while it is only in memory. */
const MEMORY_SERVER = /^(redis|valkey|keydb)-server$/m
/** How far below a container's first process to look for a server, which may run under a shell or an init. */
const DEPTH_MAX = 4

/** Returns a volume's files, which are frozen by pausing everything that can write to the volume. */
export function toLiveVolume(
  storage: ApplicationStorage,
  volume: string,
  directory: AppDirectory,
): LiveFiles {
  return {
    directories: { '.': directory },
    freeze: async work =>
      freezeWriters(storage, volume === DATA_DIR, await storage.volumes.listWriters(volume), work),
  }
}

/** Freezes the given containers and, with `hasProcesses`, all of the application's processes. See `withFrozen`. */
export function freezeWriters(
  { stateDir, application }: ApplicationStorage,
  hasProcesses: boolean,
  containers: readonly InspectedContainer[],
  work: (signal: AbortSignal) => Promise<unknown>,
): Promise<void> {
  const scopes = hasProcesses ? findSystemdScopes({ application }) : []
  const applicationFolder = applicationPaths(stateDir, application).directory
  return withFrozen({ applicationFolder, scopes, containers }, work)
}

/**
 * Asks the servers that write to a volume to save the writes that they only have in memory.
 * @throws ProgramError, or an error from Docker
 */
export async function saveWritesInMemory(
  { volumes }: ApplicationStorage,
  volume: string,
  signal: AbortSignal,
): Promise<void> {
  for (const { Id, Name, State, Config } of await volumes.listWriters(volume)) {
    if (State.Paused || !runsMemoryServer(State.Pid)) continue
    const commandLine = [Config.Entrypoint ?? [], Config.Cmd ?? []].flat().join(' ')
    const exec = ['docker', `--host=unix://${volumes.dockerSocket}`, 'exec', '--interactive', Id]
    // The command line can contain a password, and other users can read the arguments of a program.
    await run([...exec, ...buildScriptCommand('redis.sh')], {
      input: commandLine,
      failure: `${Name.slice(1)} did not save its latest writes:`,
      signal,
    })
  }
}

function runsMemoryServer(pid: number, depth = 0): boolean {
  const read = (file: string) => tryProcAccess('', () => readFileSync(`/proc/${pid}/${file}`, 'utf8'))
  if (MEMORY_SERVER.test(read('comm'))) return true
  const children = depth < DEPTH_MAX ? (read(`task/${pid}/children`).match(/\d+/g) ?? []) : []
  return children.some(child => runsMemoryServer(Number(child), depth + 1))
}
