/** Unpacks an import so that its files are where the application will look for them. */
import { chmodSync, statSync } from 'node:fs'
import { buildScriptCommand } from '../../../base/tools/index.ts'
import { type AppDirectory, revealPath, runConfined } from './app-directory.ts'
import { unpackFiles } from './confined-files.ts'

/** What is known about where the application looks for its data. All paths are relative to the volume. */
export interface ImportLayout {
  /** The import must contain at least one of these paths. Empty if the application chooses its own paths. */
  readonly expected: readonly string[]
  /** The names that an archive's top directory has if it stands for the volume itself. */
  readonly names: readonly string[]
  /** The volume's current contents. */
  readonly current: AppDirectory | undefined
}

/** A mode that no archive gives its root. It is still there if the archive has no entry for its root. */
const UNTOUCHED_MODE = 0o1701

/** @throws ProgramError if the application would start with empty data, or if that can't be told */
export async function unpackImport(
  archive: AsyncIterable<Buffer>,
  files: AppDirectory,
  { expected, names, current }: ImportLayout,
  signal: AbortSignal,
): Promise<void> {
  chmodSync(revealPath(files), UNTOUCHED_MODE)
  await unpackFiles(archive, files, { signal })
  const hasRoot = (statSync(revealPath(files)).mode & 0o7777) !== UNTOUCHED_MODE
  chmodSync(revealPath(files), 0o755)
  await runConfined(
    buildScriptCommand('import-layout.sh', hasRoot ? 'root' : 'entries', names.join('/'), ...expected),
    {
      write: { '/files': files },
      read: current ? { '/current': current } : {},
      ignoresMounts: true,
      failure: 'the application would not find the imported data:',
      signal,
    },
  )
}
