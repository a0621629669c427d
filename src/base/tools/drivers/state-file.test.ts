import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import * as z from 'zod'
import { StateFile } from './state-file.ts'

test("a state file keeps the last of several concurrent writes, and rejects content that doesn't match its schema", async () => {
  const directory = await mkdtemp(join(tmpdir(), 'state-'))
  onTestFinished(() => rm(directory, { recursive: true }))
  const path = join(directory, 'count.json')
  const file = new StateFile(path, z.number())
  expect(await file.read()).toBeUndefined()

  await Promise.all([1, 2, 3].map(count => file.write(count)))
  expect(await file.read()).toBe(3)

  await writeFile(path, '"three"')
  await expect(file.read()).rejects.toThrow('number')
})
