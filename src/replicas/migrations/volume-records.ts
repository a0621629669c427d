/**
 * Creates the records of the volumes that format 0 used. That format only kept notes about databases,
 * in `databases/NAME.json`.
 */
import * as z from 'zod'
import { toShortName } from '../../cluster/tags/tags.ts'
import { filterWritableMounts, isDatabaseServerMount } from '../../host/volumes/index.ts'
import { DELETED, type VolumeImage, type VolumeRecord } from '../../host/volumes/schema.ts'
import type { StoredRelease } from '../applications/index.ts'

export const DatabaseNotes = z.object({
  /** The images that have run on the volume, newest first. */
  images: z.array(z.object({ name: z.string(), id: z.string() })).default([]),
  credentials: z.record(z.string(), z.string()).optional(),
  hadFiles: z.boolean().optional(),
  /** True while a new image may have damaged the volume. `NAME.copy` then has the good files. */
  mustRestore: z.boolean().optional(),
  /** Set while a new image is being tested on a volume whose copy can't be put back automatically. */
  asideSuffix: z.string().optional(),
})
export type DatabaseNotes = z.output<typeof DatabaseNotes>

export interface OldVolume {
  readonly name: string
  readonly notes: DatabaseNotes | undefined
  /** The record that format 1 wrote, if it has run on this host. */
  readonly record: VolumeRecord | undefined
  /** True if format 0 was interrupted, and would have put earlier contents back into the volume. */
  readonly isHalfReplaced: boolean
}

/**
 * Returns a volume's record. A half-replaced volume counts as lost, so that nothing starts on it until
 * the operator has restored the snapshot of its earlier contents.
 * @param services the services that last ran on this host
 */
export function migrateVolumeRecord(
  { name, notes, record, isHalfReplaced }: OldVolume,
  services: StoredRelease['services'],
): VolumeRecord {
  // Format 1 left the notes behind, so they are outdated once it has recorded anything itself.
  if (record && (record.images.length > 0 || record.lostAfterDeploy !== undefined)) return record
  return {
    name,
    sequence: 0,
    ...record,
    ...(isHalfReplaced && { identity: DELETED }),
    hadData: notes?.hadFiles === true,
    images: listImages(name, notes?.images ?? [], services),
    ...(notes?.credentials && { credentials: notes.credentials }),
  }
}

function listImages(
  volume: string,
  noted: DatabaseNotes['images'],
  services: StoredRelease['services'],
): VolumeImage[] {
  return Object.entries(services).flatMap(([fullName, { fields, mounts }]) => {
    const own = filterWritableMounts(mounts).filter(mount => mount.volume === volume)
    const isServer = own.some(isDatabaseServerMount)
    const image =
      noted.find(({ name }) => name === fields['image']) ?? (isServer ? noted[0] : undefined)
    return own.length > 0 && image ? { service: toShortName(fullName), ...image, isServer } : []
  })
}
