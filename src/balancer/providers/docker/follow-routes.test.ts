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
import { recordTags } from '../../../../test/simulator/record-tags.ts'

test("a load balancer only fetches a member's routes once it uses labels, and until then raises an alert for that member", async () => {
  await using scope = new Scope()
  const directory = mkdtempSync(join(tmpdir(), 'routes-'))
  scope.defer(() => rmSync(directory, { recursive: true }))
  const members = [
    { name: 'web-1', status: 'alive', tags: recordTags({ attachments: { labels: 'v1' } }) },
  ]
  const serf = {
    members: () => members,
    local: () => ({ name: 'lb' }),
    onChange: () => () => undefined,
  } as unknown as Serf
  const routes = new RouteClaims(new StateFile(join(directory, 'routes.json'), SavedRoutes), silentLog)
  const others = new OtherHosts(serf, silentLog)
  const settingsChanges = new Listeners('settings', silentLog)
  let wanted: string | undefined
  let usesLabels = false
  followRoutes(
    new DockerProvider('lb', undefined, routes, others),
    {
      clock: new VirtualClock(),
      log: silentLog,
      serf,
      peers: { canAsk: () => true },
      records: { setWantedAttachment: name => void (wanted = name), attachmentOf: () => undefined },
      configuring: { reapplyBalancer: async () => undefined },
      hasUnusedPool: () => false,
      usesLabels: () => usesLabels,
      onSettings: listener => settingsChanges.add(listener),
    },
    scope,
  )
  expect({ wanted, alerts: others.alerts() }).toEqual({
    wanted: undefined,
    alerts: [{ code: 'labels-unused', host: 'web-1' }],
  })
  usesLabels = true
  settingsChanges.notify()
  expect({ wanted, alerts: others.alerts() }).toEqual({ wanted: 'labels', alerts: [] })
})
