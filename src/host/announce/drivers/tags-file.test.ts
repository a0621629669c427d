import { mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { encodeTagsFile, TagsFile } from './tags-file.ts'

test("the tags file has the same format as Serf's", () => {
  expect(encodeTagsFile({ role: 'web', a: '<b> & c' })).toBe(
    '{\n  "a": "\\u003cb\\u003e \\u0026 c",\n  "role": "web"\n}',
  )
  expect(encodeTagsFile({})).toBe('{}')
})

test('after concurrent changes, the tags file contains the last change and only its owner can read it', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'tags-'))
  try {
    const path = join(folder, 'tags.json')
    const file = new TagsFile(path)
    await Promise.all(['1', '2', '3'].map(n => file.write({ n })))
    expect(JSON.parse(readFileSync(path, 'utf8'))).toEqual({ n: '3' })
    expect(statSync(path).mode & 0o777).toBe(0o600)
  } finally {
    rmSync(folder, { recursive: true })
  }
})

test('an error is thrown if the tags file cannot be written', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'tags-'))
  rmSync(folder, { recursive: true })
  await expect(new TagsFile(join(folder, 'tags.json')).write({ a: '1' })).rejects.toThrow('ENOENT')
})
