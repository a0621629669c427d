import { spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  chmodSync,
  existsSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { type Log, silentLog } from '../../../../base/tools/index.ts'
import { Keyring } from '../../../memberlist/index.ts'
import { decodeSerfMessage, encodeSerfMessage, type QueryMessage } from '../../messages.ts'
import { handleKeyQuery } from './key-responses.ts'
import { lastGoodKeyringPath, repairKeyringFile, writeKeyringFile } from './keyring-file.ts'

const ONE = 'AAECAwQFBgcICQoLDA0ODw=='
const TWO = 'AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8='
const raw = (key: string) => new Uint8Array(Buffer.from(key, 'base64'))
const keysIn = (path: string) => (JSON.parse(readFileSync(path, 'utf8')) as string[]).map(raw)
const modeOf = (path: string) => statSync(path).mode & 0o777

function directory(): string {
  const made = mkdtempSync(join(tmpdir(), 'keyring-'))
  onTestFinished(() => rmSync(made, { recursive: true, force: true }))
  return made
}

test('a keyring is written as Serf writes it, with the primary key first, and a new file is private', async () => {
  const path = join(directory(), 'keys.json')
  await writeKeyringFile(path, new Keyring([raw(TWO), raw(ONE)]))
  expect(readFileSync(path, 'utf8')).toBe(`[\n  "${TWO}",\n  "${ONE}"\n]`)
  expect(modeOf(path)).toBe(0o600)
})

test('an existing keyring file keeps its permissions despite the umask, and a symbolic link stays a link', async () => {
  const base = directory()
  const real = join(base, 'real.json')
  const path = join(base, 'keys.json')
  writeFileSync(real, JSON.stringify([ONE]))
  symlinkSync(real, path)
  for (const mode of [0o400, 0o664, 0o666]) {
    chmodSync(real, mode)
    await writeKeyringFile(path, new Keyring([raw(TWO)]))
    expect([modeOf(real), lstatSync(path).isSymbolicLink()]).toEqual([mode, true])
  }
  expect(keysIn(real)).toEqual([raw(TWO)])
  expect(readdirSync(base).sort()).toEqual(['keys.json', 'keys.json.last-good', 'real.json'])
})

test('a damaged keyring file is moved aside, and the logged reason reveals no part of a key', async () => {
  const path = join(directory(), 'keys.json')
  const cluster = new Keyring([raw(TWO)])
  const said: string[] = []
  const log: Log = { ...silentLog, error: fields => void said.push(inspect(fields['reason'])) }
  const broken = [
    '',
    '[]',
    '{}',
    '["abc"]',
    '[7]',
    `["${ONE}", "!"]`,
    `["${ONE}"`,
    `[${ONE}]`,
    `"${' '.repeat(2 ** 20)}"`,
  ]
  for (const content of broken) {
    writeFileSync(path, content)
    await repairKeyringFile(path, cluster, log)
    expect([keysIn(path), readFileSync(`${path}.set-aside`, 'utf8')]).toEqual([[raw(TWO)], content])
  }
  expect(said).toHaveLength(broken.length)
  expect(said).toContain("'it is not JSON'")
  expect(said.join()).not.toContain(ONE.slice(0, 6))
})

test('a directory, a device or a huge file at the path of the keyring is neither read nor written', async () => {
  for (const other of ['/dev/zero', '/dev/full', directory()])
    await expect(writeKeyringFile(other, new Keyring([raw(ONE)]))).rejects.toMatchObject({
      code: 'SERF_KEYRING_FILE',
      message: `cannot use keyring file ${other}: it is not a regular file`,
    })
  const path = join(directory(), 'keys.json')
  writeFileSync(path, '')
  truncateSync(path, 2 ** 40)
  await repairKeyringFile(path, new Keyring([raw(ONE)]), silentLog)
  expect([statSync(path).size, existsSync(lastGoodKeyringPath(path))]).toEqual([2 ** 40, false])
})

test('if the keyring file cannot be written, the response to the key query reports the failure', async () => {
  const path = '/proc/nobody/keys.json'
  const payload = encodeSerfMessage({ type: 'keyRequest', key: raw(TWO) })
  const query = { name: '_serf_install-key', payload } as QueryMessage
  const keyring = new Keyring([raw(ONE)])
  const response = decodeSerfMessage(
    await handleKeyQuery(query, { keyring, keyringPath: path }, () => true),
  )
  expect(response).toMatchObject({ type: 'keyResponse', result: false })
  expect(response).toHaveProperty('message', expect.stringMatching(/^the keyring was not saved: /))
  expect([keyring.keys.length, existsSync(path)]).toEqual([2, false])
})

test('an agent saves a copy of the keyring when it starts, and restores a damaged file from it', async () => {
  const base = directory()
  const real = join(base, 'real.json')
  const path = join(base, 'keys.json')
  const written = JSON.stringify([ONE, TWO])
  writeFileSync(real, written)
  symlinkSync(real, path)
  const cluster = new Keyring([raw(ONE), raw(TWO)])
  await repairKeyringFile(path, cluster, silentLog)
  expect(readFileSync(real, 'utf8')).toBe(written) // a valid file is not written again
  expect(keysIn(lastGoodKeyringPath(path))).toEqual(cluster.keys)
  writeFileSync(real, written.slice(0, 20))
  await repairKeyringFile(path, cluster, silentLog)
  expect(keysIn(path)).toEqual(cluster.keys)
  expect(lstatSync(path).isSymbolicLink()).toBe(true)
  expect(readFileSync(`${real}.set-aside`, 'utf8')).toBe(written.slice(0, 20))
})

test('a starting agent deletes the temporary keyring file of a killed agent, since it contains keys', async () => {
  const base = directory()
  const path = join(base, 'keys.json')
  const child = spawn('true')
  await once(child, 'exit')
  writeFileSync(path, JSON.stringify([ONE]))
  writeFileSync(`${path}.${child.pid}.tmp`, JSON.stringify([TWO]))
  await repairKeyringFile(path, new Keyring([raw(ONE)]), silentLog)
  expect(readdirSync(base).sort()).toEqual(['keys.json', 'keys.json.last-good'])
})

test('an agent starts even if the keyring path is a device or cannot be written', async () => {
  const cluster = new Keyring([raw(ONE)])
  for (const path of ['/dev/null', '/proc/self/status', '/nowhere/keys.json'])
    await expect(repairKeyringFile(path, cluster, silentLog)).resolves.toBeUndefined()
})

test('if the copy of the keyring cannot be updated, it is deleted, since it would bring a removed key back', async () => {
  const path = join(directory(), 'keys.json')
  await writeKeyringFile(path, new Keyring([raw(ONE), raw(TWO)]))
  // A directory at the temporary file's path prevents the new copy from being written.
  mkdirSync(`${lastGoodKeyringPath(path)}.${process.pid}.tmp`)
  await writeKeyringFile(path, new Keyring([raw(TWO)]))
  expect(keysIn(path)).toEqual([raw(TWO)])
  expect(existsSync(lastGoodKeyringPath(path))).toBe(false)
})

test('a damaged keyring file stays in place until the new file can replace it', async () => {
  const path = join(directory(), 'keys.json')
  writeFileSync(path, '["AA')
  // A directory at the temporary file's path makes writing fail, as a full disk would.
  mkdirSync(`${path}.${process.pid}.tmp`)
  await repairKeyringFile(path, new Keyring([raw(ONE)]), silentLog)
  expect([readFileSync(path, 'utf8'), readFileSync(`${path}.set-aside`, 'utf8')]).toEqual([
    '["AA',
    '["AA',
  ])
})
