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

test("the saved files of another project are not a fallback for this one's (N3)", () => {
  const input = { files: [{ kind: 'file', path: 'muster.yaml' }] } as const
  const saved = 'services: { one: { command: x } }'
  const loadIn = (directory: string, path: string) => {
    const copies = { '/var/lib/muster/last-good-files.json': JSON.stringify({ [path]: saved }) }
    return loadLastGoodConfig(input, fakeWorld({ ...copies, 'muster.yaml': 'hosts: a' }, directory))
  }
  expect(loadIn('/two', 'muster.yaml')).toBeUndefined()
  expect(loadIn('/two', '/one/muster.yaml')).toBeUndefined()
  expect(loadIn('/one', '/one/muster.yaml')?.services).toMatchObject([{ name: 'one' }])
})

test('an env_file with an invalid line is replaced by its saved copy', () => {
  const copies = { '/muster.yaml': 'services: { a: { command: x, env_file: .env } }', '/.env': 'A=1' }
  const world = fakeWorld({
    ...copies,
    '/.env': 'A="1',
    '/var/lib/muster/last-good-files.json': JSON.stringify(copies),
  })
  const config = loadLastGoodConfig({ files: [{ kind: 'file', path: '/muster.yaml' }] }, world)
  expect(config?.services[0]?.envFiles).toMatchObject([{ variables: { A: '1' } }])
})
