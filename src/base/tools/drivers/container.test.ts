import { expect, test } from 'vitest'
import { detectTemporaryStorage, makeHostNameUnique } from './container.ts'

const ID = '3f2a'.padEnd(64, '0')
const mounts = (path: string) => `612 600 254:0 ${path} /etc/hostname rw,relatime - ext4 /dev/vda rw\n`

test('containers with the same hostname get different names in the cluster', () => {
  expect(makeHostNameUnique('shop', mounts(`/var/lib/docker/containers/${ID}/hostname`))).toBe(
    'shop-3f2a',
  )
  expect(makeHostNameUnique('shop', mounts(`/run/containers/storage/${ID}/userdata/hostname`))).toBe(
    'shop-3f2a',
  )
})

test('the hostname is used unchanged on a plain machine, and in a container that has the default hostname', () => {
  expect(makeHostNameUnique(ID.slice(0, 12), mounts(`/x/${ID}/hostname`))).toBe(ID.slice(0, 12))
  expect(makeHostNameUnique('web-1', mounts('/'))).toBe('web-1')
})

test('a directory counts as temporary on tmpfs, in a container without a volume, and in an anonymous volume', () => {
  const id = 'c'.repeat(64)
  const mount = (root: string, point: string, type: string) =>
    `7 1 8:1 ${root} ${point} rw - ${type} x rw`
  const container = [
    mount('/', '/', 'overlay'),
    mount(`/docker/containers/${id}/hostname`, '/etc/hostname', 'ext4'),
  ]
  const storageWith = (...mounts: string[]) =>
    detectTemporaryStorage('/var/lib/muster', mounts.join('\n'))
  expect([
    storageWith(mount('/', '/', 'ext4'), mount('/', '/var/lib/must', 'tmpfs')),
    storageWith(mount('/', '/', 'ext4'), mount('/', '/var', 'tmpfs')),
    storageWith(...container),
    storageWith(...container, mount(`/docker/volumes/${id}/_data`, '/var/lib/muster', 'ext4')),
    storageWith(...container, mount('/docker/volumes/state/_data', '/var/lib/muster', 'ext4')),
  ]).toEqual([undefined, 'memory', 'container', 'anonymous-volume', undefined])
})
