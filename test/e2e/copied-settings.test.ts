/** A further balancer copies the settings of the first one, and `muster doctor` names later differences. */
import { randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { Tier } from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'
import { apiRequest } from '../../src/cluster/api/index.ts'
import { CONFIG_FILE, configureHost, DRAFT_FILE } from '../../src/cli/init/configure.ts'
import { DEFAULTS, type InitOptions } from '../../src/cli/init/options.ts'
import { loadConfig } from '../../src/config/index.ts'

const newKey = () => randomBytes(32).toString('base64')

test('a second balancer gets the settings of the first one without its commands, and doctor names a difference', async () => {
  await using tier = await Tier.open()
  const [key, balancerKey] = [newKey(), newKey()]
  const cluster = { encrypt: key, balancer_key: balancerKey }
  const frontendsOn = (ip: string) => ({ http: { bind: `${ip}:8080`, pool: 'web' } })
  const pools = { web: { sticky: { key: 'first-secret' }, timeouts: { server: '45s' } } }
  const first = tier.muster('lb-1', 1, {
    cluster,
    balancer: { stats: false, frontends: frontendsOn(tier.ip(1)), pools },
    acme: { email: 'ops@example.org' },
    notify: 'true \u2028\u001b[2K',
  })
  const second = tier.muster('lb-2', 2, {
    cluster: { ...cluster, join: [tier.gossip(1)] },
    balancer: {
      stats: false,
      frontends: frontendsOn(tier.ip(2)),
      pools: { web: { ...pools.web, sticky: { key: 'second-secret' } } },
    },
  })
  for (const agent of [first, second])
    await eventually(
      () => agent.status(),
      ({ members }) => members.alive === 2,
    )

  const { answer, also } = await eventually(
    () => apiRequest(second.socket, 'GET /v1/why'),
    report => JSON.stringify(report).includes('settings-differ'),
  )
  const alert = [answer, ...also].find(({ code }) => code === 'settings-differ')
  expect(alert?.sentence).toContain(
    'lb-1 and this one differ in balancer.pools.web.sticky.key and acme.email',
  )
  expect(JSON.stringify([answer, also])).not.toContain('-secret')

  const root = join(tier.directory, 'new-host')
  mkdirSync(join(root, 'usr/sbin'), { recursive: true })
  writeFileSync(join(root, 'usr/sbin/haproxy'), '')
  const given = { balancer: true, join: [tier.gossip(1)], key, balancerKey, bind: '10.0.0.9' }
  const init = (options: Partial<InitOptions> = {}) =>
    configureHost({ ...DEFAULTS, ...given, ...options }, root)
  await expect(init({ balancerKey: newKey() })).rejects.toThrow(
    'lb-1 cannot be copied, because it has another balancer key',
  )

  // The first balancer's frontend has its own address, so a person must complete the file.
  const { isDraft, notes } = await init({ domain: ['example.org'] })
  expect(isDraft).toBe(true)
  expect(existsSync(join(root, CONFIG_FILE))).toBe(false)
  expect(notes.join('\n')).toContain('\n  notify: "true \\u2028\\u001b[2K"')
  expect(notes.join('\n')).toContain(`\n  balancer.frontends.http.bind: "${tier.ip(1)}:8080"`)
  expect(notes.at(-1)).toContain('without effect, because the settings come from lb-1: --domain')
  const completed = readFileSync(join(root, DRAFT_FILE), 'utf8').replace('#bind: ', 'bind: ')
  const config = loadConfig({ files: [{ kind: 'file', path: CONFIG_FILE }], textOf: () => completed })
  expect(config.balancer?.pools['web']).toMatchObject({ timeouts: { server: 45_000 } })
  expect(config.acme.email).toBe('ops@example.org')
  expect(config.notify).toBeUndefined()

  expect(await init({ ownSettings: true })).toMatchObject({ isDraft: false, notes: [] })
})
