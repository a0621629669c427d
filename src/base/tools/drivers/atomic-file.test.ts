import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, mkdtemp, readdir, readFile, rm, symlink, utimes, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { removeLeftoverTemporaries, replaceFile, writeFileAtomic } from './atomic-file.ts'

test('concurrent writes to one file all succeed, leaving the content of one write and no temporary files', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'atomic-'))
  const path = join(directory, 'file')
  const texts = Array.from({ length: 40 }, (_, nth) => `${nth}`.repeat(10_000))
  await Promise.all(
    texts.map((text, nth) => (nth % 2 === 0 ? writeFileAtomic : replaceFile)(path, text)),
  )
  expect(texts).toContain(await readFile(path, 'utf8'))
  expect(await readdir(directory)).toEqual(['file'])
  await rm(directory, { recursive: true })
})

test('the first write to a path removes the temporary files of killed processes, and no other files', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'atomic-'))
  const { pid: dead, ppid } = { pid: await deadPid(), ppid: process.ppid }
  const torn = [`file.${dead}.tmp`, `file.${dead}-2.tmp`]
  const others = [
    `file.${ppid}.tmp`,
    `file.0.tmp`,
    `file.99999999.tmp`,
    `file.-1.tmp`,
    `file.${dead}.tmp.old`,
    `file.${dead}`,
    `other.${dead}.tmp`,
    `afile.${dead}.tmp`,
    `file.${dead}\n.tmp`,
    'file.tmp',
    'file..tmp',
    'fileX1.tmp',
  ]
  for (const name of [...torn, ...others]) await writeFile(join(directory, name), 'half of i')
  await mkdir(join(directory, `file.${dead}-3.tmp`)) // A directory is never treated as a temporary file.
  await symlink(join(directory, 'file.tmp'), join(directory, `file.${dead}-4.tmp`))
  await writeFileAtomic(join(directory, 'file'), 'new')
  expect((await readdir(directory)).sort()).toEqual([...others, 'file', `file.${dead}-3.tmp`].sort())
  await rm(directory, { recursive: true })
})

test("a temporary file with this process's PID is removed if it is older than the process", async () => {
  const directory = await mkdtemp(join(tmpdir(), 'atomic-'))
  const old = `file.${process.pid}-7.tmp`
  const current = `file.${process.pid}.tmp`
  for (const name of [old, current]) await writeFile(join(directory, name), 'half of i')
  await utimes(join(directory, old), 1, 1)
  await removeLeftoverTemporaries(join(directory, 'file'))
  expect(await readdir(directory)).toEqual([current])
  await removeLeftoverTemporaries(join(directory, 'missing', 'file'))
  await rm(directory, { recursive: true })
})

async function deadPid(): Promise<number> {
  const child = spawn('true')
  await once(child, 'exit')
  return child.pid as number
}
