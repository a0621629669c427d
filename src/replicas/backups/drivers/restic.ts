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
import { AppDirectory, type Confinement, runConfined } from '../../../host/volumes/index.ts'
import { byNewest } from '../listing.ts'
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
  z.object({
    id: z.string(),
    original: z.string().optional(),
    time: z.string(),
    tags: z.array(z.string()).default([]),
  }),
)
/**
 * Runs restic, or a command that starts it. It ends with this process.
 * @returns its output
 * @throws ProgramError without secrets, or the reason of the signal
 */
export async function runOn(
  location: Location,
  command: readonly string[],
  options: RunOptions,
): Promise<string> {
  const { PATH, HOME = '/root' } = process.env
  const env = { PATH, HOME, ...location.env, ...options.env, ...variablesFor(location) }
  const prefix = [...withOomScore(OOM_SCORES.build), 'setpriv', '--pdeathsig', 'KILL']
  return await run([...prefix, ...command], {
    ...options,
    env,
    failure: '',
    killSignal: 'SIGKILL',
  }).catch(failure => rethrowBriefly(failure, location))
}

/**
 * Runs restic on an application's files, confined with them and with a repository on this host.
 * @param confinement.temporary the directory that it sees as `/tmp`
 * @throws ProgramError without secrets, or the reason of the signal
 */
export async function runConfinedOn(
  location: Location,
  command: readonly string[],
  { temporary, ...confinement }: Confinement & { readonly temporary: AppDirectory },
): Promise<void> {
  const repository = new AppDirectory(location.repository)
  await runConfined(command, {
    ...confinement,
    write: { '/repository': repository, '/tmp': temporary, ...confinement.write },
    env: variablesFor({ ...location, repository: '/repository' }),
    failure: '',
  }).catch(failure => rethrowBriefly(failure, location))
}

/** Runs a command that locks a repository. If that fails because of a lock, it removes the stale ones, and tries again. */
export async function withoutStaleLocks<T>(
  location: Location,
  signal: AbortSignal,
  attempt: () => Promise<T>,
): Promise<T> {
  return await attempt().catch(async failure => {
    if (!(failure instanceof ProgramError) || !failure.message.includes('locked')) throw failure
    await briefly(location, ['unlock'], signal)
    return await attempt()
  })
}

/** Returns the options that describe a snapshot, so that a repository needs no other file. */
export function optionsFor(
  application: string,
  { volume, ip, generation, sequence, method, bytes, atMs }: Omit<Snapshot, 'id'>,
): string[] {
  const tags = Object.entries({ application, volume, ip, generation, sequence, method, bytes })
  return [
    `--host=${application}/${volume}@${ip}`, // restic finds the parent snapshot by it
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
    .flatMap(({ id, original, time, tags }) => {
      const { volume, ip, method, ...numbers } = Object.fromEntries(new URLSearchParams(tags.join('&')))
      const atMs = Date.parse(time)
      const snapshot = {
        ...Object.fromEntries(
          ['generation', 'sequence', 'bytes'].map(key => [key, Number(numbers[key] ?? 0)]),
        ),
        id,
        original,
        volume,
        ip,
        method,
        atMs,
        untilMs: atMs,
        storedMs: atMs,
      }
      return Snapshot.safeParse(snapshot).data ?? []
    })
    .sort((a, b) => byNewest(a, b) || b.atMs - a.atMs)
}

/** Makes the repository if there is none. Otherwise its lock shows that this host can write there. @throws ProgramError */
export async function checkOffsite(location: Location, signal: AbortSignal): Promise<void> {
  try {
    await withoutStaleLocks(location, signal, () => briefly(location, ['key', 'list'], signal))
  } catch (failure) {
    await briefly(location, ['init'], signal).catch(() => Promise.reject(failure))
  }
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
    throw timeout.aborted
      ? new ProgramError('the repository did not respond in time', null, [])
      : failure
  })
}

function variablesFor({ repository, password }: Location) {
  return { TZ: 'UTC', RESTIC_REPOSITORY: repository, RESTIC_PASSWORD: password }
}

/** Go prints its stack after an error, and restic prints each retry. Its advice about locks names a command that Muster doesn't have. */
function rethrowBriefly(failure: unknown, { password, env }: Location): never {
  if (!(failure instanceof ProgramError)) throw failure
  const lines = failure.message
    .split('\n')
    .map(line =>
      line.trim().replace(/.*`unlock` command.*/, 'Muster removes a lock once it is 30 minutes old'),
    )
    .filter(line => line !== '' && !/^\S+$|retrying after/.test(line))
  const text = hideValues([...new Set(lines)].slice(-4).join('; '), [
    password,
    ...Object.values(env ?? {}),
  ])
  throw new ProgramError(text.replace(/\/\/\S+@/g, '//') || 'restic failed', failure.status, [])
}
