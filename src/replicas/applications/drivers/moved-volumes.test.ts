import { mkdirSync, writeFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { folderWith } from '../../../../test/support/folder-with.ts'
import type { SharedState } from '../../../cluster/state/index.ts'
import { applicationPaths } from '../schema.ts'
import { Moved, MovedVolumes } from './moved-volumes.ts'

const OLD = { name: 'data', ip: '10.0.0.1' }
const NEW = { name: 'data', ip: '10.0.0.2' }
const volume = (place: typeof OLD, deploy: number) => ({
  ...place,
  host: place.ip,
  generation: deploy,
  deploy,
  users: [],
})

/** Returns a host with the given volumes, and with `row.json` as its entry in the shared state. */
function hostWith(volumes: ReturnType<typeof volume>[], row: { json?: unknown; writes?: number }) {
  const stateDir = folderWith({})
  const paths = applicationPaths(stateDir, 'shop')
  mkdirSync(paths.directory, { recursive: true })
  writeFileSync(paths.volumes, JSON.stringify({ deploy: volumes[0]?.deploy, domains: [], volumes }))
  const table = {
    get: () => row.json && { value: Moved.parse(row.json) },
    set: async (_: string, json: unknown) =>
      void Object.assign(row, { json, writes: (row.writes ?? 0) + 1 }),
  }
  return new MovedVolumes({ stateDir, state: { table: () => table } as unknown as SharedState })
}

test.each([
  ['where the volume is', { deploy: 2, only: [NEW] }],
  ['which host it left', { deploy: 2, left: [OLD] }],
])('a host that missed a move stops using its copy if the entry only says %s', (_, json) => {
  const saved = { complete: [], offers: [] }
  expect(hostWith([volume(OLD, 1)], { json }).hasVolumeMovedAway('shop', OLD.ip, saved, 2)).toBe(true)
})

test('hosts that remember different earlier locations agree on one entry, which names the host that was left', async () => {
  const row = {}
  const hosts = [hostWith([volume(NEW, 2), volume(OLD, 1)], row), hostWith([volume(NEW, 2)], row)]
  for (const host of [...hosts, ...hosts]) await host.announce('shop', 2)
  expect(row).toEqual({ json: { deploy: 2, only: [NEW], left: [OLD] }, writes: 1 })
})
