/** Tests `muster deploy` with workers that take a while to crash, and with slow hosts. */
import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { askMany, loadOn, verdictOn } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { canLimitCpu, CpuLimits } from '../../support/cpu-limits.ts'

/** Matches output that would be untrue of hosts that are merely slow. */
const FALSE_LINE = /not answer|not responding|was lost|failed|rolling back$|when it is back|warning/m

function servicesOf({ env }: DeployTier) {
  return {
    web: {
      command: 'node app.js',
      pre_deploy: 'node app.js migrate',
      domains: '*',
      ready: { http: '/up' },
      env,
    },
    jobs: { command: 'node app.js work', env },
  }
}

test('no client sees a release whose worker crashes on startup, and only one host runs that worker', {
  tags: 'slow',
}, async () => {
  await using fleet = await DeployTier.open([1, 2])
  fleet.configure('shop', [1, 2], servicesOf(fleet))
  fleet.commit('shop', 'v1')
  expect(await fleet.muster('shop', ['deploy'])).toMatchObject({ status: 0 })
  const pidsOn = async (host: number) =>
    (await fleet.agent(host).status()).services.map(({ pid }) => pid)
  const pids = await pidsOn(2)

  fleet.commit('shop', 'v2-badjobs')
  const deploy = fleet.start('shop', ['deploy', '--verbose'])
  let status: number | null | undefined
  void deploy.exited.then(code => (status = code))
  await until(async () => {
    expect.soft(await askMany(fleet.tier.site, 4)).toEqual(['v1'])
    return status !== undefined
  })
  expect(status, deploy.output).toBe(1)
  expect(deploy.output).toContain('jobs failed')
  expect(deploy.output).not.toMatch(/jobs: (ready|has run)/)
  expect(await pidsOn(2)).toEqual(pids)

  // This worker crashes only after the web servers have switched, so they have to roll back.
  fleet.commit('shop', 'v3-latejobs')
  const late = await fleet.muster('shop', ['deploy', '--canary-time', '0'])
  expect(late).toMatchObject({ status: 1, output: expect.stringContaining('jobs failed') })
  expect(await askMany(fleet.tier.site, 4)).toEqual(['v1'])
})

test.runIf(canLimitCpu())(
  'deploys and a rollback succeed without false warnings while the load balancer has only a tenth of a CPU core',
  { tags: 'slow' },
  async () => {
    using limits = new CpuLimits()
    await using fleet = await DeployTier.open([1, 2])
    limits.confine(fleet.machines.processes(1).outerPids(), 0.1)
    const succeed = async (application: string, command: string) => {
      const { status, output } = await fleet.muster(application, [command])
      expect(status, output).toBe(0)
      expect(output).not.toMatch(FALSE_LINE)
    }
    const deploy = (application: string, version: string) => {
      fleet.commit(application, version)
      return succeed(application, 'deploy')
    }
    fleet.configure('shop', [1, 2], servicesOf(fleet))
    await deploy('shop', 'v1')
    await using load = loadOn(fleet.tier, { ratePerSecond: 2 })
    // This application adds a pool, which reloads HAProxy.
    fleet.configure('blog', [1, 2], { web: { command: 'node app.js', pool: 'web', env: fleet.env } })
    await deploy('blog', 'b1')
    await deploy('shop', 'v2')
    await succeed('shop', 'rollback')
    await eventually(
      () => askMany(fleet.tier.site),
      names => names.join() === 'v1',
    )
    expect(await verdictOn(fleet.tier, load)).toMatchObject({ lost: 0, doubled: 0 })
  },
)
