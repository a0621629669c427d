import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import {
  type ActivationRequest,
  PlanStaleError,
  type ChangePreview,
} from '../../balancer/haproxy/index.ts'
import type { SettingsWithTemplate } from '../balancer/balancer-config.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import { type AgentConfig, loadConfig } from '../../config/index.ts'
import { ConfigManager } from './config-manager.ts'
import type { EventHandlers } from '../../gossip/handlers/index.ts'
import type { NodeTags } from '../../host/announce/node-tags.ts'
import type { HostServices } from '../services/services.ts'

let directory: string

beforeEach(() => (directory = mkdtempSync(join(tmpdir(), 'configuring-'))))
afterEach(() => rmSync(directory, { recursive: true, force: true }))

const PREVIEW: ChangePreview = {
  id: '0123456789ab',
  method: 'reload',
  reasons: [],
  commands: [],
  before: '',
  after: '',
}

/** Returns a configuration in which the pool `web` has the given server timeout. */
function siteWith(server: string): AgentConfig {
  const path = join(directory, 'muster.yaml')
  writeFileSync(path, JSON.stringify({ balancer: { pools: { web: { timeouts: { server } } } } }))
  return loadConfig({ files: [{ kind: 'file', path }] })
}

/**
 * A host with a fake load balancer, which records each change that it is asked to apply. It accepts
 * every change unless the plan is stale.
 */
class Site {
  readonly orders: ActivationRequest[] = []
  readonly outcomes: string[] = []
  services: string[] = []
  preview: ChangePreview | Promise<ChangePreview> = PREVIEW
  /** Rolls back the last change, as the agent does when a new instance fails. */
  undo: ((reason: string) => Promise<void>) | undefined
  written = siteWith('30s')
  applied = { settings: this.written.balancer } as SettingsWithTemplate
  configuring!: ConfigManager

  /** The server timeout in the settings that were last applied to the load balancer. */
  get serverMs(): number | undefined {
    return this.applied.settings.pools['web']?.timeouts.server
  }

  /** Starts with the configuration in `written`. */
  async start(): Promise<this> {
    const balancing = {
      applied: this.applied,
      plan: () => Promise.resolve(this.preview),
      apply: (next: SettingsWithTemplate, order: ActivationRequest) => {
        if (order.expected !== undefined && order.expected !== PREVIEW.id)
          throw new PlanStaleError(order.expected)
        this.applied = balancing.applied = next
        this.orders.push(order)
        return Promise.resolve(undefined)
      },
    }
    const own = { ownTags: {}, set: () => Promise.resolve() }
    this.configuring = new ConfigManager(this.written, {
      readConfig: () => this.written,
      withReleaseSets: config => config,
      saveFiles: () => Promise.resolve(),
      balancing: balancing as unknown as BalancerWiring,
      eventLog: { append: entry => this.outcomes.push(entry.kind === 'command' ? entry.outcome : '') },
      services: {
        previewChanges: () => ({ services: this.services, newInstances: [] }),
        assertCanApplySpecs: () => undefined,
        applySpecs: (_next: unknown, _tags: unknown, undo: Site['undo']) => (this.undo = undo),
      } as unknown as HostServices,
      handlers: { replace: () => undefined } as unknown as EventHandlers,
      tags: own as unknown as NodeTags,
    })
    return this
  }
}

test('the event log records changes to services even if HAProxy does not change', async () => {
  const site = await new Site().start()
  await site.configuring.apply({ dryRun: false })
  site.services = ['web: restarted']
  await site.configuring.apply({ dryRun: false })
  expect(site.outcomes).toEqual(['no changes were needed', 'applied to services: web: restarted'])
})

test('a stale plan does not raise a configuration alert', async () => {
  const { configuring } = await new Site().start()
  await expect(configuring.apply({ dryRun: false, plan: '123' })).rejects.toThrow(PlanStaleError)
  expect(configuring.alerts()).toEqual([])
})

test('the alert about an invalid configuration clears once the files match the running configuration again', async () => {
  const site = await new Site().start()
  const typo = () => {
    throw new Error('typo')
  }
  await expect(site.configuring.apply({ dryRun: false }, typo)).rejects.toThrow('typo')
  await site.configuring.plan() // `muster apply` would still change something
  expect(site.configuring.alerts()).toMatchObject([{ message: 'typo' }])
  site.preview = { ...PREVIEW, method: 'nothing' }
  await site.configuring.plan()
  expect(site.configuring.alerts()).toEqual([])
})

test('a plan that started before the files became invalid does not clear the alert about them', async () => {
  const site = await new Site().start()
  let endPlan = () => {}
  site.preview = new Promise(resolve => {
    endPlan = () => resolve({ ...PREVIEW, method: 'nothing' })
  })
  const planned = site.configuring.plan()
  const typo = () => {
    throw new Error('typo')
  }
  await expect(site.configuring.apply({ dryRun: false }, typo)).rejects.toThrow('typo')
  endPlan()
  await planned
  expect(site.configuring.alerts()).toMatchObject([{ message: 'typo' }])
})

test('after an automatic rollback, the plan and the receipt list the settings that `muster apply` would change again', async () => {
  const site = await new Site().start()
  site.written = siteWith('12s')
  const path = 'balancer.pools.web.timeouts.server'
  const changed = {
    path,
    from: '30s',
    to: '12s',
    where: expect.stringContaining('muster.yaml:') as unknown,
  }
  expect((await site.configuring.apply({ dryRun: false })).plan.settings).toEqual([changed])
  await site.undo?.('web has failed')
  expect(site.serverMs).toBe(30_000)
  expect((await site.configuring.plan()).settings).toEqual([changed])
  await site.configuring.apply({ dryRun: false })
  expect(site.orders.at(-1)?.causes.at(-1)?.configuration).toContain(path)
  expect((await site.configuring.plan()).settings).toEqual([])
})

test('a change to container routes does not apply edited files, or a change that was rolled back', async () => {
  const site = await new Site().start()
  const { configuring } = site
  site.written = siteWith('20s')
  await configuring.reapplyBalancer('labels', 'labels of containers')
  expect(site.serverMs).toBe(30_000)
  await configuring.apply({ dryRun: false })
  await site.undo?.('web has failed')
  await configuring.reapplyBalancer('labels', 'labels of containers')
  expect(site.serverMs).toBe(30_000)
})
