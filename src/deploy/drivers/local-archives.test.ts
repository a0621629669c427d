/**
 * Tests how exports are saved and imports are read on the user's machine. The host that sends an export
 * may be compromised.
 */
import { readdirSync, statSync, writeFileSync } from 'node:fs'
import { buffer } from 'node:stream/consumers'
import { gzipSync } from 'node:zlib'
import { expect, test } from 'vitest'
import { folderWith } from '../../../test/support/folder-with.ts'
import { buildTar, chunksOf, readTree, type TarEntry } from '../../../test/support/volume-host.ts'
import { checkExportPath, checkImportPath, openLocalArchive, saveArchive } from './local-archives.ts'

const { signal } = new AbortController()
const HOME = { home: 'directory', 'home/key': 'secret' }
const PAGE = { name: 'page', text: 'x'.repeat(2_000) }
const DUMP = '-- databases\n-- Current Database: `shop`\nshop;\n-- Current Database: `wiki`\nwiki;\n'

const tar = (...entries: TarEntry[]) => buildTar([PAGE, ...entries])
const symlink = (name: string, link: string) => ({ name, type: 2, link })
const save = (archive: Buffer, directory: string) =>
  saveArchive({ format: 'tar', chunks: chunksOf(archive) }, directory, signal)

const REFUSED: Record<string, (home: string) => Buffer> = {
  'a path with ..': () => tar({ name: '../../home/key' }),
  'a file behind an absolute symlink': home => tar(symlink('link', home), { name: 'link/key' }),
  'a file behind a chain of symlinks': () =>
    tar(symlink('here', '.'), symlink('here/link', '../../home'), { name: 'link/key' }),
  'a hard link that points outside the directory': home =>
    tar({ name: 'link', type: 1, link: `${home}/key` }),
  'a hard link through a symlink': home =>
    tar(symlink('link', home), { name: 'key', type: 1, link: 'link/key' }),
  'a symlink in place of the directory itself': home => tar(symlink('.', home), { name: 'key' }),
  'a device node': () => tar({ name: 'd/null', type: 3 }),
  'data that is truncated in the middle of a file': () => tar().subarray(0, 1_024),
  'plain text instead of a tar archive': () => Buffer.from('text'.repeat(999)),
}

test.for(Object.entries(REFUSED))(
  'an export with %s is refused, and leaves nothing behind',
  async ([, make]) => {
    const root = folderWith({ 'home/key': 'secret' })
    await expect(save(make(`${root}/home`), `${root}/out`)).rejects.toThrow(
      /cannot write the files|device node/,
    )
    expect(readTree(root)).toEqual(HOME)
  },
)

test('absolute paths and setuid bits in an export are harmless', async () => {
  const root = folderWith({ 'home/key': 'secret' })
  const entries = [
    { name: './', type: 5, mode: 0o777 },
    { name: `${root}/home/key`, text: 'evil' },
    { name: 'shell', text: 'x', mode: 0o6755 },
  ]
  await save(tar(...entries), `${root}/out`)
  expect(readTree(root)).toMatchObject({ ...HOME, [`out${root}/home/key`]: 'evil' })
  expect(statSync(`${root}/out`).mode & 0o777).toBe(0o700)
  expect(statSync(`${root}/out/shell`).mode & 0o6000).toBe(0)
})

test.for(['tar', 'sql'] as const)(
  'a %s export that fails at the very end leaves nothing behind',
  async format => {
    const root = folderWith({})
    async function* failAtEnd() {
      yield tar()
      throw new Error('the connection was lost')
    }
    const saved = saveArchive({ format, chunks: failAtEnd() }, `${root}/out`, signal)
    await expect(saved).rejects.toThrow('the connection was lost')
    expect(readdirSync(root)).toEqual([])
  },
)

test('an exported directory can be imported again (V23)', async () => {
  const root = folderWith({ 'in/uploads/a b.jpg': 'photo', 'in/schema.sql': 'text' })
  await saveArchive(await openLocalArchive(`${root}/in`, true, signal), `${root}/out`, signal)
  expect(readTree(`${root}/out`)).toEqual(readTree(`${root}/in`))
  expect(() => checkExportPath(`${root}/out`)).toThrow('already exists')
})

test('an exported dump has a file for each database, and is imported as the same dump (V22, V24)', async () => {
  const out = `${folderWith({})}/out`
  await saveArchive({ format: 'sql', chunks: chunksOf(Buffer.from(DUMP)) }, out, signal)
  expect(readdirSync(out)).toEqual(['0000-server.sql', '0001-shop.sql', '0002-wiki.sql'])
  const { format, chunks } = await openLocalArchive(out, true, signal)
  expect([format, String(await buffer(chunks))]).toEqual(['sql', DUMP])
})

test('a SQL file that ends in a comment does not swallow the first line of the next one (S71)', async () => {
  const directory = folderWith({ '1.sql': 'SELECT 1; -- one', '2.sql': 'SELECT 2;\n' })
  const { chunks } = await openLocalArchive(directory, true, signal)
  expect(String(await buffer(chunks))).toBe('SELECT 1; -- one\nSELECT 2;\n')
})

test('a compressed dump is imported only if it is complete', async () => {
  const path = `${folderWith({})}/dump.sql.gz`
  const read = async () => String(await buffer((await openLocalArchive(path, true, signal)).chunks))
  writeFileSync(path, gzipSync(DUMP))
  expect(await read()).toBe(DUMP)
  writeFileSync(path, gzipSync(DUMP).subarray(0, -12))
  await expect(read()).rejects.toThrow('unexpected end of file')
})

test.for([
  ['missing', 'does not exist'],
  ['empty.sql', 'would only erase the volume'],
  ['app.db', 'put it into a directory'],
] as const)('importing %s is refused', ([name, message]) => {
  const root = folderWith({ 'empty.sql': '', 'app.db': 'x' })
  expect(() => checkImportPath(`${root}/${name}`)).toThrow(message)
})

test("an import doesn't send the target of a symlink in an export", async () => {
  const root = folderWith({ 'home/key': 'secret' })
  await save(buildTar([symlink('a.sql', `${root}/home/key`)]), `${root}/out`)
  const { chunks } = await openLocalArchive(`${root}/out`, true, signal)
  expect(String(await buffer(chunks))).not.toContain('secret')
})
