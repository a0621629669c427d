/**
 * Runs an unmodified restic, version 0.14 or later. Passwords and keys are passed in environment
 * variables, because any user on the host can read a command line.
 */
import { PassThrough } from 'node:stream'
import { text } from 'node:stream/consumers'
import * as z from 'zod'
import {
  FORMAT,
  hideKnownSecrets,
  OOM_SCORES,
  ProgramError,
  run,
  type RunOptions,
  buildOomScorePrefix,
} from '../../../base/tools/index.ts'
import { AppDirectory, type Confinement, runConfined } from '../../../host/volumes/index.ts'
import { OLDER_SNAPSHOT_TAGS } from '../../migrations/index.ts'
import { byNewest } from '../listing.ts'
import { type Location, Snapshot } from '../schema.ts'

export const RESTIC = ['restic', '--no-cache', '--quiet']
export const LOW_PRIORITY = [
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
/**
 * A command prefix that runs a script in separate mount and PID namespaces, so that all of the script's
 * processes are killed when it exits.
 */
export const UNSHARED = ['unshare', '--mount', '--pid', '--fork', '--kill-child']

const COMMAND_TIMEOUT_MS = 60_000
/** A short command is given up after this many retries. restic 0.18 would retry a wrong key for 15 minutes. */
const RETRIES_MAX = 4
const SnapshotListing = z.array(
  z.object({
    id: z.string(),
    original: z.string().optional(),
    time: z.string(),
    tags: z.array(z.string()).default([]),
  }),
)
/**
 * Runs restic, or a command that starts restic, on the repository at `location`. The command is killed
 * if this process exits.
 * @returns The command's output.
 * @throws `ProgramError` with secrets redacted, or the signal's abort reason.
 */
export async function runRestic(
  location: Location,
  command: readonly string[],
  options: RunOptions,
): Promise<string> {
  const { PATH, HOME = '/root' } = process.env
  const env = { PATH, HOME, ...location.env, ...options.env, ...buildResticEnv(location) }
  const prefix = [...buildOomScorePrefix(OOM_SCORES.build), 'setpriv', '--pdeathsig', 'KILL']
  return await run([...prefix, ...command], {
    ...options,
    env,
    failure: '',
    killSignal: 'SIGKILL',
  }).catch(failure => rethrowSanitized(failure, location))
}

/**
 * Runs restic on an application's files. restic is confined, so that it can only access those files and
 * the repository. It only gets the network if the repository is not a directory on this host.
 * @param confinement.temporary The directory that restic sees as `/tmp`.
 * @throws `ProgramError` with secrets redacted, or the signal's abort reason.
 */
export async function runResticConfined(
  location: Location,
  command: readonly string[],
  { temporary, ...confinement }: Confinement & { readonly temporary: AppDirectory },
): Promise<void> {
  const [path] = /(?<=^(local:)?)\/.*/.exec(location.repository) ?? []
  await runConfined(command, {
    ...confinement,
    write: {
      ...(path && { '/repository': new AppDirectory(path) }),
      '/tmp': temporary,
      ...confinement.write,
    },
    hasNetwork: path === undefined,
    env: {
      ...location.env,
      ...buildResticEnv(path ? { ...location, repository: '/repository' } : location),
    },
    failure: '',
  }).catch(failure => rethrowSanitized(failure, location))
}

/**
 * Calls `attempt`, which runs a restic command that locks the repository. If the command fails because
 * the repository is already locked, removes stale locks and retries once.
 */
export async function retryIfLocked<T>(
  location: Location,
  signal: AbortSignal,
  attempt: () => Promise<T>,
): Promise<T> {
  return await attempt().catch(async failure => {
    if (!(failure instanceof ProgramError) || !failure.message.includes('locked')) throw failure
    await runWithTimeout(location, ['unlock'], signal)
    return await attempt()
  })
}

/**
 * Returns the `restic backup` options that store a snapshot's metadata in the snapshot itself, so that
 * the repository is self-contained.
 * @param part `changes` for the second part of a snapshot, which has that tag instead of `volume`
 */
export function buildSnapshotOptions(
  application: string,
  { volume, ip, generation, sequence, method, bytes, atMs }: Omit<Snapshot, 'id'>,
  part: 'volume' | 'changes' = 'volume',
): string[] {
  const format = FORMAT.number
  const tags = Object.entries({
    format,
    application,
    [part]: volume,
    ip,
    generation,
    sequence,
    method,
    bytes,
  })
  return [
    `--host=${application}/${volume}@${ip}`, // restic uses the host name to find the parent snapshot.
    `--time=${new Date(atMs).toISOString().slice(0, 19).replace('T', ' ')}`,
    ...tags.map(([key, value]) => `--tag=${key}=${encodeURIComponent(value)}`),
  ]
}

/**
 * Lists the snapshots that Muster made of an application, newest first.
 * @throws `ProgramError` if restic fails.
 */
export async function listSnapshots(
  location: Location,
  application: string,
  signal: AbortSignal,
): Promise<Snapshot[]> {
  const output = await runWithTimeout(
    location,
    ['snapshots', '--no-lock', '--json', `--tag=application=${application}`],
    signal,
  )
  const listed = SnapshotListing.parse(JSON.parse(output) ?? []).map(({ tags, ...each }) => ({
    ...each,
    tags: Object.fromEntries(new URLSearchParams(tags.join('&'))),
  }))
  const keyOf = ({ time, tags }: (typeof listed)[number], part: string) =>
    JSON.stringify([time, tags[part], tags['ip'], tags['generation'], tags['sequence']])
  const changesByKey = new Map(listed.map(each => [keyOf(each, 'changes'), each.id]))
  return listed
    .flatMap(each => {
      const { id, original, time } = each
      const { volume, ip, method, ...numbers } = each.tags
      const atMs = Date.parse(time)
      const snapshot = {
        ...OLDER_SNAPSHOT_TAGS,
        ...Object.fromEntries(
          ['format', 'generation', 'sequence', 'bytes'].flatMap(key =>
            key in numbers ? [[key, Number(numbers[key])]] : [],
          ),
        ),
        id,
        changes: changesByKey.get(keyOf(each, 'volume')),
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
    .sort(byNewest)
}

/**
 * Verifies that this host can write to the off-site repository, by running a command that locks it.
 * Creates the repository if it doesn't exist.
 * @throws `ProgramError` if the repository can be neither locked nor created.
 */
export async function ensureOffsiteWritable(location: Location, signal: AbortSignal): Promise<void> {
  try {
    await retryIfLocked(location, signal, () => runWithTimeout(location, ['key', 'list'], signal))
  } catch (failure) {
    await runWithTimeout(location, ['init'], signal).catch(() => Promise.reject(failure))
  }
}

async function runWithTimeout(
  location: Location,
  args: readonly string[],
  signal: AbortSignal,
): Promise<string> {
  const timeout = AbortSignal.timeout(COMMAND_TIMEOUT_MS)
  const refused = new AbortController()
  const reasons: string[] = []
  const onLine = (line: string) => {
    const [, reason] = /returned error, retrying after \S+: (.*)/.exec(line) ?? []
    if (reason !== undefined && reasons.push(reason) >= RETRIES_MAX) refused.abort()
  }
  const output = new PassThrough()
  const printed = text(output)
  try {
    await runRestic(location, [...RESTIC, ...args], {
      signal: AbortSignal.any([signal, timeout, refused.signal]),
      onLine,
      output,
    })
  } catch (failure) {
    if (!timeout.aborted && !refused.signal.aborted) throw failure
    const problem = reasons.length > 0 ? `keeps failing: ${reasons.at(-1)}` : 'did not respond in time'
    rethrowSanitized(new ProgramError(`the repository ${problem}`, null, []), location)
  } finally {
    output.end()
  }
  return await printed
}

function buildResticEnv({ repository, password }: Location) {
  return { TZ: 'UTC', RESTIC_REPOSITORY: repository, RESTIC_PASSWORD: password }
}

/**
 * Rethrows a restic error with a short message and without secrets. Drops Go's stack trace and restic's
 * retry messages, and replaces the advice to run `unlock`, because Muster has no such command.
 */
function rethrowSanitized(failure: unknown, { password, env }: Location): never {
  if (!(failure instanceof ProgramError)) throw failure
  const lines = failure.message
    .split('\n')
    .map(line =>
      line.trim().replace(/.*`unlock` command.*/, 'Muster removes a lock once it is 30 minutes old'),
    )
    .filter(line => line !== '' && !/^\S+$|retrying after/.test(line))
  const message = hideKnownSecrets([...new Set(lines)].slice(-4).join('; '), [
    password,
    ...Object.values(env ?? {}),
  ])
  throw new ProgramError(message.replace(/\/\/\S+@/g, '//') || 'restic failed', failure.status, [])
}
