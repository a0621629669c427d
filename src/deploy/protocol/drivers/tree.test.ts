import {
  chmodSync,
  linkSync,
  mkdirSync,
  readdirSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { randomBytes } from 'node:crypto'
import { PassThrough } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { gzipSync } from 'node:zlib'
import { afterEach, expect, test } from 'vitest'
import { temporaryDirectory } from '../../../../test/support/drivers/site.ts'
import { endAll } from '../../../../test/support/index.ts'
import { applicationPaths } from '../../../replicas/applications/schema.ts'
import { readMessages, writeMessage } from '../channel.ts'
import { Disk } from '../../host/drivers/disk.ts'
import {
  BATCH_BYTES,
  copyTree,
  computeTreeDigest,
  type Entry,
  LocalTree,
  type TreeSender,
} from './tree.ts'
import { TreeStore } from '../../host/drivers/tree-store.ts'

const OWNER = { uid: process.getuid?.() ?? 0, gid: process.getgid?.() ?? 0 }

afterEach(endAll)

function setUp() {
  const folder = temporaryDirectory()
  const stateDir = temporaryDirectory()
  const paths = applicationPaths(stateDir, 'shop')
  mkdirSync(paths.trees, { recursive: true })
  const store = new TreeStore(paths, new Disk(stateDir))
  const send = (tree: TreeSender, digest: string) =>
    copyTree(tree, store.createReceiver(`code.${digest}`, OWNER))
  return { folder, paths, store, send }
}

test('a tree arrives intact but without setuid bits, and only the changes are sent for the next tree', async () => {
  const { folder, store, send } = setUp()
  mkdirSync(`${folder}/a b/empty`, { recursive: true })
  writeFileSync(`${folder}/large`, randomBytes(BATCH_BYTES + 1))
  writeFileSync(`${folder}/a b/ü\n`, '')
  writeFileSync(`${folder}/run`, 'one')
  chmodSync(`${folder}/run`, 0o4755)
  linkSync(`${folder}/run`, `${folder}/twin`)
  symlinkSync('/etc', `${folder}/link`)
  const first = new LocalTree(folder)
  expect(await send(first, first.digest)).toBeGreaterThan(BATCH_BYTES)
  writeFileSync(`${folder}/run`, 'two')
  const second = new LocalTree(folder)
  expect(await send(second, second.digest)).toBeLessThan(1_000)

  for (const { digest } of [first, second]) {
    const arrived = store.open(`code.${digest}`).directory
    expect(new LocalTree(arrived).digest).toBe(digest)
    expect(statSync(`${arrived}/run`).mode & 0o7777).toBe(0o755)
  }
})

const link = { type: 'link', content: '/tmp', bytes: 0, mtime: 0 } as const
test.for<[string, Entry[]]>([
  ['a path that leads outside it', [{ ...link, path: '../x' }]],
  ['a name that the file system would treat as another name', [{ ...link, path: 'x\ud800' }]],
  ['an absolute path', [{ ...link, path: '/x' }]],
  [
    'a path through a symlink',
    [
      { ...link, path: 'a' },
      { ...link, path: 'a/x' },
    ],
  ],
  [
    'a directory in place of a symlink',
    [
      { ...link, path: 'a' },
      { ...link, type: 'folder', path: 'a' },
    ],
  ],
])('a host refuses a tree with %s, even if the digest matches', async ([, entries]) => {
  const { paths, send } = setUp()
  await expect(send(new LocalTree('/', entries), computeTreeDigest(entries))).rejects.toThrow('invalid')
  expect(readdirSync(paths.trees)).toEqual([])
})

test("a host refuses a file list or a file that doesn't match the digest, and keeps none of the tree", async () => {
  const { folder, paths, store, send } = setUp()
  writeFileSync(`${folder}/app.js`, 'good')
  const tree = new LocalTree(folder)
  const forger = { list: () => tree.list(), read: async () => gzipSync('evil') }
  await expect(send(forger, tree.digest)).rejects.toThrow('"app.js" does not match the hash')
  await expect(send(tree, '0'.repeat(32))).rejects.toThrow('does not match the hash')
  await store.removeUnfinishedTrees()
  expect(readdirSync(paths.trees)).toEqual([])
})

test("a receiver can only request regular files that are in the tree's list", async () => {
  const { folder } = setUp()
  symlinkSync('/etc/passwd', `${folder}/link`)
  const tree = new LocalTree(folder)
  for (const index of [0, 1, -1]) await expect(tree.read([[index, 0, 4]])).rejects.toThrow('invalid')
})

test("messages with raw bytes are read correctly wherever the stream is split, even after a login script's output", async () => {
  const messages = [
    { id: 1, value: { payload: Buffer.from('\n\x1e{}\n') } },
    { id: 2, line: 'ü' },
  ]
  const whole = new PassThrough()
  whole.write('Welcome\nno end of line')
  for (const message of messages) writeMessage(whole, message)
  const bytes = await buffer(whole.end())
  for (let cut = 1; cut < bytes.length; cut++) {
    const stream = new PassThrough({ objectMode: true })
    stream.write(bytes.subarray(0, cut))
    stream.end(bytes.subarray(cut))
    const read = []
    for await (const message of readMessages(stream)) read.push(message)
    expect(read).toMatchObject(messages)
  }
})
