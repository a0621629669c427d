/**
 * Describes the directories that format 0 set aside, so that they can become snapshots. Only a
 * directory's name says what it holds.
 */
import type { DirectorySnapshot } from '../../host/volumes/schema.ts'
import { toWrittenFilesVolumeName } from '../applications/index.ts'

export type SetAside = Pick<DirectorySnapshot, 'volume' | 'reason' | 'removal'> & {
  /** Undefined if the name has no time in it. */
  readonly atMs?: number
}

/**
 * Describes an entry of an application's directory `aside`.
 * @param volumes the names of all volumes that the application has had
 * @returns undefined for a copy that was never finished, or that was being deleted
 */
export function describeSetAside(
  entry: string,
  application: string,
  volumes: readonly string[],
): SetAside | undefined {
  if (/\.(partial|stale)$/.test(entry)) return undefined
  // A deploy's number is its time in seconds.
  const [, name = '', kind, deploy] =
    /^(.+)\.(replaced|older|previous|removed)\.(\d+)$/.exec(entry) ?? []
  const atMs = Number(deploy) * 1_000
  const volume = volumes.find(each => encodeURIComponent(each) === name)
  if (kind === 'removed')
    return volume === undefined
      ? { ...describeWritten(name.replace(/\.[0-9a-f]{12}$/, '')), atMs }
      : { volume, reason: 'removed', removal: Number(deploy), atMs }
  // A copy from before an image change can end in `.previous.2`, which isn't a deploy.
  if (volume !== undefined && deploy !== '2') return { volume, reason: 'replaced', atMs }
  const copied = volumes.find(each => entry.startsWith(`${toNotesName(application, each)}.previous`))
  if (copied !== undefined) return { volume: copied, reason: 'replaced' }
  const [, owner = entry, time] = /^(.+)\.(\d{8}T\d{6})(?:\.\d+)?$/.exec(entry) ?? []
  return {
    ...(volumes.includes(owner) ? { volume: owner, reason: 'replaced' } : describeWritten(owner)),
    ...(time && { atMs: Date.parse(time.replace(/(....)(..)(..T..)(..)(..)/, '$1-$2-$3:$4:$5Z')) }),
  }
}

/** Returns the name that format 0 gave a volume's files in the directory `databases`. */
export function toNotesName(application: string, volume: string): string {
  return volume.startsWith('/') ? volume.replaceAll('/', '+') : `${application}_${volume}`
}

function describeWritten(replica: string): SetAside {
  // Purging the package adds the name of a writable layer.
  return {
    volume: toWrittenFilesVolumeName(replica.replace(/^(processes)\..*/, '$1')),
    reason: 'set-aside',
  }
}
