import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { BUILT_IN_TEMPLATES } from '../file/built-in-templates.ts'
import type { BalancerConfig } from '../config/config.ts'
import { ServerLayout } from './layout.ts'
import { ServerTable, type WantedServer } from '../../pool/index.ts'
import { compileTemplate } from '../file/template.ts'
import { settingsOf } from '../../../../test/support/balancer-settings.ts'

const config: BalancerConfig = {
  configPath: '/etc/haproxy.cfg',
  runDir: '/run/muster',
  ...settingsOf({
    frontends: { www: { bind: ':80', pool: 'web' }, db: { bind: ':5432', pool: 'db', mode: 'tcp' } },
    pools: {
      web: { sticky: 'cookie', max_connections: 50 },
      api: { slots: 40 },
      db: { mode: 'tcp', slots: 1 },
    },
  }),
  node: { name: 'lb-1', ip: '10.0.0.9' },
}

const server = fc.record<WantedServer>({
  pool: fc.constantFrom('web', 'web', 'api', 'db', 'elsewhere'),
  name: fc.constantFrom('web-1', 'web-2', 'slot1', 'backend', 'server'),
  host: fc.constantFrom('web-1', 'web-2'),
  ip: fc.constantFrom('10.0.0.1', '10.0.0.2', '10.0.0.3', '2001:db8::1'),
  port: fc.constantFrom(3_000, 3_001),
  weight: fc.constantFrom(0, 1, 10, 256),
  state: fc.constantFrom('ready', 'ready', 'plain', 'draining'),
  liveness: fc.constantFrom('alive', 'alive', 'failed', 'left', 'withdrawn'),
})

const change = fc.record({
  servers: fc.array(server, { maxLength: 3 }),
  prove: fc.boolean(),
  all: fc.boolean(),
})

test('a member can announce a pool that is named after an Object method, such as "constructor"', async () => {
  const layout = new ServerLayout(
    config,
    await compileTemplate(BUILT_IN_TEMPLATES.slots, 'slots', config),
    4_096,
  )
  const [own, strange] = ['web', 'constructor'].map(pool => layout.shouldProbePlainSerfMembers(pool))
  expect(strange).toBe(own)
})

test('a pool and a frontend can be named after Object methods, such as "toString"', async () => {
  const frontends = { toString: { bind: ':80', pool: 'constructor' } }
  const strange = { ...config, ...settingsOf({ frontends, pools: { constructor: {} } }) }
  const render = await compileTemplate(BUILT_IN_TEMPLATES.slots, 'slots', strange)
  expect(new ServerLayout(strange, render, 4_096).renderFile([]).text).toContain('backend constructor')
})

test('the same servers in the same slots always render the same file, regardless of earlier renders', {
  tags: 'slow',
}, async () => {
  const render = await compileTemplate(BUILT_IN_TEMPLATES.slots, 'slots', config)
  await fc.assert(
    fc.property(fc.array(change, { minLength: 2, maxLength: 12 }), changes => {
      const table = new ServerTable(() => false)
      const layout = new ServerLayout(config, render, 4_096)
      let wanted: readonly WantedServer[] = FILLING
      for (const [nowMs, { servers, prove, all }] of changes.entries()) {
        const isReplaced = (old: WantedServer) =>
          servers.some(({ ip, port }) => ip === old.ip && port === old.port)
        wanted = [...(all ? [] : wanted.filter(old => !isReplaced(old))), ...servers]
        table.update(wanted, undefined, nowMs)
        if (prove) for (const { key } of table.all()) table.recordProbe(key, true)
        const decided = table.decide({ nowMs, joinedAtMs: 0, drainTimeoutMs: 1_000 })
        for (const removed of decided.removed) layout.releaseSlot(removed)
        layout.assignSlots(decided.servers)
        const { text } = layout.renderFile(decided.servers)
        expect(layout.withConfig({ config, render }).renderFile(decided.servers).text).toBe(text)
      }
    }),
  )
})

const FILLING: readonly WantedServer[] = Array.from({ length: 20 }, (_, at) => ({
  pool: at % 2 === 0 ? 'web' : 'api',
  name: `fill-${at}`,
  host: `fill-${at}`,
  ip: `10.0.1.${at + 1}`,
  port: 80,
  weight: 1,
  state: 'ready',
  liveness: 'alive',
}))
