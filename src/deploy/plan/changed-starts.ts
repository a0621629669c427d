/**
 * Gives a service with a volume a way back from a changed start. A new image, command or environment can make
 * a program ignore or convert its files, so the volume is backed up first, unless a transfer copies it anyway.
 */
import { isDeepStrictEqual } from 'node:util'
import { filterWritableMounts } from '../../host/volumes/index.ts'
import type { Release } from '../../replicas/applications/schema.ts'
import type { Member } from './facts.ts'
import { canBackUpNow } from './find-transfers.ts'
import type { Site } from './site.ts'
import type { RuleResults } from './steps.ts'
import { findTransfer } from './volume-rules.ts'

/** @param next the release that the host is about to run */
export function* planBackupBeforeChange(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'history' | 'volumes' | 'transfers'>,
  { label: host, agent }: Member,
  next: Release,
): RuleResults {
  const changed = site.volumes.filter(volume => {
    if (!volume.isCurrent || volume.host !== host || findTransfer(site, volume)) return false
    const before = listStarts(agent.running, volume.name)
    const isChanged = listStarts(next, volume.name).some(
      start => !before.some(old => isDeepStrictEqual(old, start)),
    )
    return isChanged && canBackUpNow(site, volume)
  })
  if (changed.length === 0) return
  // A failed backup only stops a deploy that changes a third party's image. A fix or a rollback of the
  // operator's own code must also work on a full disk. And a database that has already been given its new
  // password can't be dumped with the old one.
  const isRequired =
    site.intent.kind === 'deploy' &&
    changed.some(
      ({ name, users }) =>
        users.some(user => user.isDatabase) &&
        isDeepStrictEqual(listPasswords(agent.running, name), listPasswords(next, name)),
    )
  yield { kind: 'back-up', host, volumes: changed.map(({ name }) => name), isRequired }
}

function listPasswords(release: Release | undefined, volume: string): unknown[] {
  return listStarts(release, volume).flatMap(({ env }) =>
    Object.entries(env).filter(([name]) => name.endsWith('_PASSWORD')),
  )
}

/** `SOURCE_COMMIT` is ignored, because it changes whenever the code does. */
function listStarts(release: Release | undefined, volume: string): { env: object }[] {
  return Object.values(release?.settings.services ?? {})
    .filter(({ mounts }) => filterWritableMounts(mounts).some(mount => mount.volume === volume))
    .map(({ image, entrypoint, command, env }) => ({
      image,
      entrypoint,
      command,
      env: { ...(env as object), SOURCE_COMMIT: undefined },
    }))
}
