import { execFileSync } from 'node:child_process'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { readRegularFile } from './regular-file.ts'

test('a pipe, a device, a directory and a file that is too large are refused at once, with the reason', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'rf-'))
  const pipe = join(directory, 'pipe')
  const text = join(directory, 'text')
  execFileSync('mkfifo', [pipe])
  await writeFile(text, 'four')
  for (const path of [pipe, '/dev/zero', directory])
    await expect(readRegularFile(path, 10)).rejects.toThrow('is not a regular file')
  await expect(readRegularFile(text, 3)).rejects.toThrow('is larger than 3 bytes')
  expect(await readRegularFile(text, 4)).toBe('four')
  await expect(readRegularFile(join(directory, 'none'), 4)).rejects.toThrow('ENOENT')
  await rm(directory, { recursive: true })
})

test('a file in /proc, which reports no size, is read only up to the limit', async () => {
  await expect(readRegularFile('/proc/self/status', 100)).rejects.toThrow('too long')
  expect(await readRegularFile('/proc/self/status', 100_000)).toContain('Name:')
})
