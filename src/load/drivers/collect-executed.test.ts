import { once } from 'node:events'
import { linkSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { collectExecutedIds } from './collect-executed.ts'

let directory = ''
beforeEach(() => (directory = mkdtempSync(join(tmpdir(), 'collect-'))))
afterEach(() => rmSync(directory, { recursive: true }))

function file(name: string, text: string): string {
  const path = join(directory, name)
  writeFileSync(path, text)
  return path
}

function identityOf(path: string): string {
  const { dev, ino, birthtimeNs } = statSync(path, { bigint: true })
  return `file ${dev}-${ino}-${birthtimeNs}`
}

/** Starts a server that responds with a ledger. */
async function answering(text: string, identity?: string) {
  const server = createServer((_asked, response) => {
    if (identity !== undefined) response.setHeader('x-muster-ledger', identity)
    response.end(text)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/.muster/ledger`,
    [Symbol.asyncDispose]: async () => {
      await new Promise(done => server.close(done))
    },
  }
}

test('the ids of all ledgers are collected, each as often as it appears', async () => {
  const found = await collectExecutedIds([file('one', 'a\nb\n'), file('other', 'b\nc\n')])
  expect(found).toEqual({ ids: ['a', 'b', 'b', 'c'], isComplete: true, objections: [], notes: [] })
})

test('a ledger file that is passed under two names is counted once', async () => {
  const path = file('one', 'a\nb\n')
  linkSync(path, join(directory, 'other'))
  const { ids, objections, notes } = await collectExecutedIds([path, path, join(directory, 'other')])
  expect({ ids, objections, notes: notes.length }).toEqual({
    ids: ['a', 'b'],
    objections: [],
    notes: 2,
  })
})

test('a ledger that is passed both as a file and as a URL is counted once, using the newer content', async () => {
  const path = file('one', 'a\nb\n')
  await using server = await answering('a\nb\nc\n', identityOf(path))
  const found = await collectExecutedIds([path, server.url])
  expect(found).toMatchObject({ ids: ['a', 'b', 'c'], isComplete: true, objections: [] })
  expect(found.notes).toEqual([
    `${path} and ${server.url} are the same ledger, so it is counted only once`,
  ])
})

test('two ledgers with identical lines are both counted, with a note', async () => {
  const found = await collectExecutedIds([file('one', 'a\n'), file('other', 'a\n')])
  expect(found).toMatchObject({ ids: ['a', 'a'], isComplete: true, objections: [] })
  expect(found.notes).toEqual([expect.stringContaining('the same lines in the same order')])
})

test('a run proves nothing if a URL returns the same lines as another ledger but no ledger identity', async () => {
  await using server = await answering('a\n')
  const { ids, objections } = await collectExecutedIds([file('one', 'a\n'), server.url])
  expect({ ids, objections }).toEqual({
    ids: ['a'],
    objections: [expect.stringContaining('pass each ledger only once')],
  })
})

test('a ledger that is full or unreadable is reported, and the result is marked incomplete', async () => {
  const found = await collectExecutedIds([join(directory, 'none'), file('one', 'a\n# full\n')])
  expect(found).toMatchObject({ ids: ['a'], isComplete: false })
  expect(found.objections).toEqual([
    expect.stringMatching(/none cannot be read: ENOENT/),
    expect.stringMatching(/one is full/),
  ])
})
