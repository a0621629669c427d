/** Deletes the secrets that this host should no longer have. It runs as root, and deletes no data. */
import { needsPassword, type Withdrawal, withoutWithdrawnSecrets } from '../../../application/index.ts'
import { writeFileAtomic } from '../../../base/tools/index.ts'
import { toShortName } from '../../../cluster/tags/tags.ts'
import {
  readReleaseIfAny,
  readSavedApplication,
  toStoredRelease,
} from '../../../replicas/applications/index.ts'
import { Repository } from '../../../replicas/backups/index.ts'
import type { ResponseFor } from '../../protocol/operations.ts'
import { overwriteInContainerd } from './containerd.ts'
import { listEntriesNewestFirst, removeRecursively } from './disk.ts'
import type { HostFiles } from './host-files.ts'

/** @returns the secrets that the kept data and backups need */
export async function withdrawSecrets(
  files: HostFiles,
  withdrawal: Withdrawal,
  work: { readonly signal: AbortSignal; readonly onLine: (line: string) => void },
): Promise<ResponseFor<'withdraw'>> {
  const { stateDir, application } = files.data
  const { complete, databases } = readSavedApplication(stateDir, application)
  const kept = [...complete.map(({ release }) => release), databases]
  const needed = new Set<string>()
  const former: string[] = []
  const deleted = new Set<string>()
  const remaining = new Set<string>()
  for (const file of listEntriesNewestFirst(files.paths.releases)) {
    const id = file.replace('.json', '')
    const release = kept.includes(id) ? readReleaseIfAny(stateDir, application, id) : undefined
    // Any other file may belong to a deploy that is about to begin.
    if (release === undefined) {
      if (withdrawal.everything) await removeRecursively(`${files.paths.releases}/${file}`)
      continue
    }
    // Another deploy may have given the running release a service since this one was planned.
    const isRunning = id === complete[0]?.release
    const rest = withoutWithdrawnSecrets(
      release,
      isRunning ? { ...withdrawal, services: [] } : withdrawal,
    )
    if (rest !== release)
      await writeFileAtomic(files.paths.release(id), JSON.stringify(toStoredRelease(rest)))
    for (const secret of release.origin?.secrets ?? []) deleted.add(secret)
    for (const secret of rest.origin?.secrets ?? []) remaining.add(secret)
    former.push(...(release.trees ?? []), ...(release.standbyTrees ?? []))
    for (const [name, service] of Object.entries(rest.settings.services))
      if (needsPassword(service)) needed.add(toShortName(name))
  }
  const repository = new Repository(stateDir, application)
  const settings = repository.readSettings()
  if (withdrawal.everything) {
    if (settings?.offsite) await repository.writeSettings({ ...settings, offsite: undefined })
    await files.deleteBuildCaches(work)
  }
  await files.deleteUnreferenced(withdrawal.everything ? undefined : former, work.onLine)
  await overwriteInContainerd([...deleted.difference(remaining)])
  return { databases: [...needed], hasBackups: settings !== undefined }
}
