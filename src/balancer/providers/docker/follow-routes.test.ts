import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { VirtualClock } from '../../../../test/support/index.ts'
import { Listeners, Scope, silentLog, StateFile } from '../../../base/tools/index.ts'
import { RouteClaims, SavedRoutes } from '../../routes/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import { DockerProvider } from './docker-provider.ts'
import { followRoutes } from './follow-routes.ts'
import { OtherHosts } from './other-hosts.ts'

test('a balancer asks a member for its routes only once it uses labels, and names the member until then', async () => {
  await using scope = new Scope()
  const directory = mkdtempSync(join(tmpdir(), 'routes-'))
  scope.defer(() => rmSync(directory, { recursive: true }))
  const members = [{ name: 'web-1', status: 'alive', tags: { 'muster.routes': 'v1' } }]
  const serf = {
    members: () => members,
    local: () => ({ name: 'lb' }),
    onChange: () => () => undefined,
  } as unknown as Serf
  const routes = new RouteClaims(new StateFile(join(directory, 'routes.json'), SavedRoutes), silentLog)
  const others = new OtherHosts(serf, join(directory, 'containers.json'), silentLog)
  const settingsChanges = new Listeners('settings', silentLog)
  const asked: string[] = []
  let usesLabels = false
  const askEach = async (nodes: readonly string[]) => {
    asked.push(...nodes)
    return { responses: new Map(), failures: new Map() }
  }
  followRoutes(
    new DockerProvider('lb', undefined, routes, others),
    {
      clock: new VirtualClock(),
      log: silentLog,
      serf,
      peers: { canAsk: () => true, askEach },
      configuring: { applyAgain: async () => undefined },
      hasUnusedPool: () => false,
      usesLabels: () => usesLabels,
      onSettings: listener => settingsChanges.add(listener),
    },
    scope,
  )
  expect({ asked, alerts: others.alerts() }).toEqual({
    asked: [],
    alerts: [{ code: 'labels-unused', host: 'web-1' }],
  })
  usesLabels = true
  settingsChanges.notify()
  await expect.poll(() => asked).toEqual(['web-1'])
})
