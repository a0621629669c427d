import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { expect, onTestFinished, test, vi } from 'vitest'
import { VirtualClock } from '../../../../../test/support/index.ts'
import { silentLog } from '../../../../base/tools/index.ts'
import { parseRecord, type ProcessRecord, RecordFile } from './record.ts'

const identity = { version: 1, pid: 12, startTime: '99', bootId: 'b' }
const record = {
  ...identity,
  specHash: 'h',
  ready: true,
  stopSignal: 'SIGUSR1',
  stopTimeoutMs: 5,
  serves: null,
}

test('a saved record can be read again', () => {
  expect(parseRecord(JSON.stringify(record))).toMatchObject(record)
})

test('a record that is damaged or has a different version is ignored', async () => {
  const wrong = [
    { version: 2 },
    { pid: 1 },
    { pid: -12 },
    { startTime: 99 },
    { stopSignal: 'SIGNOPE' },
    { stopTimeoutMs: -1 },
  ]
  for (const part of wrong) expect(parseRecord(JSON.stringify({ ...record, ...part }))).toBeUndefined()
  await fc.assert(fc.property(fc.string(), text => parseRecord(text) === undefined))
  await fc.assert(fc.property(fc.json(), text => parseRecord(text) === undefined))
})

test('saving a record is retried after a failure, and succeeds once the disk has space', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'record-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const path = join(directory, 'web.json')
  const obstacle = `${path}.${process.pid}.tmp`
  mkdirSync(obstacle) // so that writing fails, as on a full disk
  const clock = new VirtualClock()
  const warn = vi.fn()
  const file = new RecordFile(path, { clock, log: { ...silentLog, warn }, owner: 'configuration' })
  file.save(record as ProcessRecord)
  await vi.waitFor(() => expect(warn).toHaveBeenCalled())
  rmSync(obstacle, { recursive: true })
  clock.advance(5_000)
  await file.close()
  expect(parseRecord(readFileSync(path, 'utf8'))).toMatchObject(record)
})
