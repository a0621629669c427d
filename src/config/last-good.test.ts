import { expect, test } from 'vitest'
import { fakeWorld } from '../../test/support/fake-world.ts'
import { loadLastGoodConfig } from './last-good.ts'

const KEY = Buffer.alloc(32, 7).toString('base64')

test('the last good configuration is loaded with the current secrets, and a new file without a saved copy is ignored', () => {
  const copies = { '/etc/muster/1.yaml': 'state_dir: /data\nnode: { name: good }' }
  const world = fakeWorld({
    '/etc/muster/1.yaml': 'state_dir: /data\nnode: { name: bad',
    '/etc/muster/2.yaml': 'broken: true',
    '/run/key': KEY,
    '/data/last-good-files.json': JSON.stringify(copies),
  })
  const input = {
    files: [{ kind: 'dir', path: '/etc/muster' }],
    env: { MUSTER_CLUSTER_ENCRYPT_FILE: '/run/key' },
  } as const
  const config = loadLastGoodConfig(input, world)
  expect(config?.node.name).toBe('good')
  expect(config?.cluster.encrypt).toBeDefined()
  expect(config?.texts).toMatchObject(copies)
})
