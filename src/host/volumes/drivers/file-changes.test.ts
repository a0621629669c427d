/** @module-tag system */
import { expect, test } from 'vitest'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { idleFiles, startWriter } from '../../../../test/support/live-files.ts'
import { shellIn, volumesIn } from '../../../../test/support/volume-host.ts'
import { AppDirectory } from './app-directory.ts'
import { FileChanges } from './file-changes.ts'

test('a directory that is renamed too fast to be listed still counts as a change (S77)', async () => {
  const root = folderWith({ 'data/0/file': 'x' })
  shellIn(root)('cd data; seq -f idle%g 200 | xargs mkdir')
  await startWriter(
    root,
    `${root}/data`,
    `import itertools, os\nprint()\nfor n in itertools.count(): os.rename(str(n), str(n + 1))`,
  )
  const files = idleFiles(new AppDirectory(`${root}/data`))
  for (let round = 0; round < 10; round++) {
    await using changes = await FileChanges.begin(volumesIn(root), files, new AbortController().signal)
    expect(await changes.hasChanged([])).toBe(true)
  }
})
