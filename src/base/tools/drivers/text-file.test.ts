import { mkdtempDisposableSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { expect, test } from 'vitest'
import { readTextFile, readTextFileAsync } from './text-file.ts'

const TEXT = 'A=café\nB=密\n'
const READERS = [async (path: string) => readTextFile(path), readTextFileAsync]

test.for(READERS)('a file is decoded or refused, but never misread (N4, N6)', async read => {
  using directory = mkdtempDisposableSync(`${tmpdir()}/text-`)
  const path = `${directory.path}/file`
  const readBytes = (bytes: string | Buffer) => (writeFileSync(path, bytes), read(path))
  const utf16 = () => Buffer.from(`\uFEFF${TEXT.replaceAll('\n', '\r\n')}`, 'utf16le')
  for (const bytes of [TEXT, `\uFEFF${TEXT}`, TEXT.replaceAll('\n', '\r'), utf16(), utf16().swap16()])
    expect(await readBytes(bytes)).toBe(TEXT)
  for (const bytes of [
    Buffer.from('A=café', 'latin1'),
    Buffer.from('A=1', 'utf16le'),
    utf16().subarray(0, 5),
  ])
    await expect(readBytes(bytes)).rejects.toThrow(`${path} is not valid UTF-8 text; save it as UTF-8`)
  truncateSync(path, 2 ** 33)
  await expect(read(path)).rejects.toThrow(`${path} is larger than 1 MiB`)
})

test('an endless device is refused', () => {
  expect(() => readTextFile('/dev/zero')).toThrow('larger than 1 MiB')
})
