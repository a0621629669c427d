/** The application `shop`, with a server, a worker, a migration and a secret, on the hosts of a `DeployTier`. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from 'vitest'
import { DeployTier } from '../harness/deploy-tier.ts'
import { askMany } from '../harness/tier.ts'
import { eventually, until } from '../harness/wait.ts'

export const SECRET = ` a "secret" with $HOME, 'quotes', \\n and\na second line, ü `

export function servicesOf(fleet: DeployTier, web: object = {}) {
  const env = { ...fleet.env, SECRET: '${SHOP_SECRET:-none}' }
  const build = 'node app.js build'
  return {
    web: {
      build,
      command: 'node app.js',
      pre_deploy: 'node app.js migrate',
      domains: '*',
      assets: 'assets',
      ready: { http: '/up' },
      env,
      ...web,
    },
    jobs: { build, command: 'node app.js work', env, restart: { stable: '2s' } },
  }
}

/** Runs `muster deploy`, checks its exit status, and returns its output. */
export async function deploy(fleet: DeployTier, args: string[] = [], status = 0, application = 'shop') {
  const ended = await fleet.muster(application, ['deploy', ...args], { SHOP_SECRET: SECRET })
  expect(ended.status, ended.output).toBe(status)
  return ended.output
}

export async function openShop(hosts: number[], used = hosts, web: object = {}) {
  const fleet = await DeployTier.open(hosts)
  fleet.configure('shop', used, servicesOf(fleet, web))
  fleet.commit('shop', 'v1')
  return fleet
}

export function workerOn(fleet: DeployTier, host: number): string {
  return readFileSync(join(fleet.agent(host).directory, 's/apps/shop/data/worker'), 'utf8')
}

export async function pidsOn(fleet: DeployTier, host: number, prefix = 'shop_') {
  const { services } = await fleet.agent(host).status()
  return services
    .filter(({ name, state }) => name.startsWith(prefix) && state === 'ready')
    .map(({ pid }) => pid)
}

/** Waits until these hosts have no open lease, and their servers and workers all run this version. */
export async function untilAllRun(fleet: DeployTier, hosts: number[], version: string) {
  for (const host of hosts) {
    await eventually(
      () => fleet.agent(host).status(),
      ({ applications, services }) =>
        applications?.every(({ lease, isOutdated }) => !lease && !isOutdated) === true &&
        services.every(({ state, why }) => state === 'ready' && why?.code !== 'service-changed'),
    )
    await until(() => workerOn(fleet, host) === version)
  }
  await eventually(
    () => askMany(fleet.tier.site),
    names => names.join() === version,
  )
}
