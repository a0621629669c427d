/** Runs stock restic, from version 0.14. Passwords and keys are variables, because each user can read a command line. */
import * as z from 'zod'
import {
  hideValues,
  OOM_SCORES,
  ProgramError,
  run,
  type RunOptions,
  withOomScore,
} from '../../../base/tools/index.ts'
import { type Location, Snapshot } from '../schema.ts'

export const RESTIC = ['restic', '--no-cache', '--quiet']
export const IN_BACKGROUND = [
  'nice',
  '-n',
  '19',
  'ionice',
  '--ignore',
  '--class',
  '2',
  '--classdata',
  '7',
]
/** Gives a script its own mounts. All its processes end with it. */
export const UNSHARED = ['unshare', '--mount', '--pid', '--fork', '--kill-child']

const OFFSITE_MS_MAX = 60_000
const Listed = z.array(
  z.object({ id: z.string(), time: z.string(), tags: z.array(z.string()).default([]) }),
)
/** A snapshot may come from a host that somebody has taken, so no link in it is followed. */
const RESTORE = `mount --bind "$0" "$0" && mount -o remount,bind,nodev,nosymfollow "$0" && "$@" --target "$0" && cd "$0" &&
  if [ -d sqlite ]; then cp -rlP --remove-destination sqlite/. files && rm -r sqlite; fi`

/**
 * Runs restic, or a command that starts it. It ends with this process.
 * @returns its output
 * @throws ProgramError without secrets, or the reason of the signal
 */
export async function runOn(
  { repository, password, env }: Location,
  command: readonly string[],
  options: RunOptions,
): Promise<string> {
  const { PATH, HOME = '/root' } = process.env
  const all = {
    PATH,
    HOME,
    ...env,
    ...options.env,
    TZ: 'UTC',
    RESTIC_REPOSITORY: repository,
    RESTIC_PASSWORD: password,
  }
  const prefix = [...withOomScore(OOM_SCORES.build), 'setpriv', '--pdeathsig', 'KILL']
  try {
    return await run([...prefix, ...command], {
      ...options,
      env: all,
      failure: '',
      killSignal: 'SIGKILL',
    })
  } catch (failure) {
    if (!(failure instanceof ProgramError)) throw failure
    // Go prints its stack after an error, and restic each retry.
    const lines = failure.message
      .split('\n')
      .map(line => line.trim())
      .filter(line => line !== '' && !/^\S+$|retrying after/.test(line))
    const text = hideValues([...new Set(lines)].slice(-4).join('; '), [
      password,
      ...Object.values(env ?? {}),
    ])
    throw new ProgramError(text.replace(/\/\/\S+@/g, '//') || 'restic has failed', failure.status, [])
  }
}

/** Returns the options that describe a snapshot, so that a repository needs no other file. */
export function optionsFor(
  application: string,
  { volume, ip, generation, method, bytes, atMs }: Omit<Snapshot, 'id'>,
): string[] {
  const tags = Object.entries({ application, volume, ip, generation, method, bytes })
  return [
    `--host=${application}/${volume}@${ip}`, // restic finds the parent by it, and thins each host by itself
    `--time=${new Date(atMs).toISOString().slice(0, 19).replace('T', ' ')}`,
    ...tags.map(([key, value]) => `--tag=${key}=${encodeURIComponent(value)}`),
  ]
}

/** Lists the snapshots that Muster has made of an application, the newest first. @throws ProgramError */
export async function listSnapshots(
  location: Location,
  application: string,
  signal: AbortSignal,
): Promise<Snapshot[]> {
  const output = await briefly(
    location,
    ['snapshots', '--no-lock', '--json', `--tag=application=${application}`],
    signal,
  )
  return Listed.parse(JSON.parse(output) ?? [])
    .flatMap(({ id, time, tags }) => {
      const { generation, bytes, ...others } = Object.fromEntries(new URLSearchParams(tags.join('&')))
      const atMs = Date.parse(time)
      const numbers = {
        generation: Number(generation),
        bytes: Number(bytes),
        atMs,
        untilMs: atMs,
        storedMs: atMs,
      }
      return Snapshot.safeParse({ ...others, ...numbers, id }).data ?? []
    })
    .sort((a, b) => b.atMs - a.atMs)
}

/** Makes the repository if there is none. Otherwise its lock shows that this host can write there. @throws ProgramError */
export async function checkOffsite(location: Location, signal: AbortSignal): Promise<void> {
  try {
    await briefly(location, ['key', 'list'], signal)
  } catch (failure) {
    await briefly(location, ['init'], signal).catch(() => Promise.reject(failure))
  }
}

/** Fills an empty folder with `files/` or `dump.sql`. restic checks the hash of all that it reads. @throws ProgramError */
export async function restoreSnapshot(
  location: Location,
  id: string,
  folder: string,
  signal: AbortSignal,
): Promise<void> {
  await runOn(
    location,
    [...UNSHARED, 'sh', '-c', RESTORE, folder, ...RESTIC, 'restore', '--no-lock', id],
    { signal },
  )
}

async function briefly(
  location: Location,
  args: readonly string[],
  signal: AbortSignal,
): Promise<string> {
  const timeout = AbortSignal.timeout(OFFSITE_MS_MAX)
  return await runOn(location, [...RESTIC, ...args], {
    signal: AbortSignal.any([signal, timeout]),
  }).catch(failure => {
    throw timeout.aborted ? new ProgramError('the repository does not answer', null, []) : failure
  })
}
