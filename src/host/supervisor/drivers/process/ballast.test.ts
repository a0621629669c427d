import { execFileSync } from 'node:child_process'
import { statfsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { folderWith } from '../../../../../test/support/folder-with.ts'
import { makeRoomForLog } from './ballast.ts'

const MIB = 2 ** 20

test('eight replicas that start at the same time on a full disk each get space for their log', {
  tags: 'system',
}, () => {
  const directory = folderWith({})
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=10m', 'tmpfs', directory])
  onTestFinished(() => void execFileSync('umount', [directory]))
  writeFileSync(join(directory, 'ballast'), Buffer.alloc(10 * MIB))

  for (let replica = 1; replica <= 8; replica++) makeRoomForLog(join(directory, `web.${replica}.log`))

  const { bavail, bsize } = statfsSync(directory)
  expect(bavail * bsize).toBeGreaterThanOrEqual(8 * MIB)
})
