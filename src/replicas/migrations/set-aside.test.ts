import { expect, test } from 'vitest'
import { describeSetAside } from './set-aside.ts'

const VOLUMES = ['DATA_DIR', 'data', 'a.b', '/srv/db']
const TIME = Date.parse('2027-01-02T03:04:05Z')
const DEPLOY_MS = 1_798_859_045_000

test.each([
  ['processes.20270102T030405', { volume: 'written:processes', reason: 'set-aside', atMs: TIME }],
  ['processes.20270102T030405.2', { volume: 'written:processes', reason: 'set-aside', atMs: TIME }],
  ['processes.0123456789ab.1798859045000', { volume: 'written:processes', reason: 'set-aside' }],
  ['web.2.20270102T030405', { volume: 'written:web.2', reason: 'set-aside', atMs: TIME }],
  ['replaced.20270102T030405', { volume: 'written:replaced', reason: 'set-aside', atMs: TIME }],
  ['data.20270102T030405', { volume: 'data', reason: 'replaced', atMs: TIME }],
  ['DATA_DIR.replaced.1798859045', { volume: 'DATA_DIR', reason: 'replaced', atMs: DEPLOY_MS }],
  ['a.b.older.1798859045', { volume: 'a.b', reason: 'replaced', atMs: DEPLOY_MS }],
  ['%2Fsrv%2Fdb.previous.1798859045', { volume: '/srv/db', reason: 'replaced', atMs: DEPLOY_MS }],
  ['shop_data.previous', { volume: 'data', reason: 'replaced' }],
  ['shop_data.previous.2', { volume: 'data', reason: 'replaced' }],
  ['+srv+db.previous.0123456789ab.2027-01-02', { volume: '/srv/db', reason: 'replaced' }],
  [
    'data.removed.1798859045',
    { volume: 'data', reason: 'removed', removal: 1_798_859_045, atMs: DEPLOY_MS },
  ],
  [
    'web.0123456789ab.removed.1798859045',
    { volume: 'written:web', reason: 'set-aside', atMs: DEPLOY_MS },
  ],
  ['data.removed.1798859045.partial', undefined],
  ['data.removed.1798859045.stale', undefined],
])('the directory %s that format 0 set aside is recognized', (entry, expected) => {
  expect(describeSetAside(entry, 'shop', VOLUMES)).toEqual(expected)
})
