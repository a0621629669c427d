import { execFile } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type { ApplyReport, PlanReport } from '../../src/cluster/api/index.ts'
import { MUSTER } from '../../lab/harness/programs.ts'
import { ask, siteTemplate, Tier, type TierAgent, untilReady } from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'

interface Outcome {
  readonly code: number
  readonly stdout: string
}

function muster(agent: TierAgent, ...args: string[]): Promise<Outcome> {
  const argv = [MUSTER, ...args, '--socket', join(agent.directory, 'a.sock')]
  return new Promise(resolve => {
    execFile(process.execPath, argv, (failure, stdout) =>
      resolve({ code: failure === null ? 0 : Number(failure.code), stdout }),
    )
  })
}

function siteWith(tier: Tier, pools: object): object {
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } }
  return { balancer: { stats: `${tier.ip(1)}:1936`, frontends, pools } }
}

const GENERATIONS = /^(\d+) +\S+ +(\S+) +[0-9a-f]{12} +(in force)?$/gm

test('plan shows what apply then does, and a rollback survives kill -9 until the next apply', async () => {
  await using tier = await Tier.open()
  const start = (server: string) => tier.balancer({}, siteWith(tier, { web: { timeouts: { server } } }))
  const balancer = start('30s')
  tier.backend('web-1', 2)
  await untilReady(balancer, ['web-1'])
  const file = () => readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8')
  expect((await muster(balancer, 'plan', '--detailed-exitcode')).stdout).toContain(
    'HAProxy already has this configuration',
  )

  const yaml = join(balancer.directory, 'muster.yaml')
  writeFileSync(yaml, readFileSync(yaml, 'utf8').replace('"30s"', '"12s"'))
  const plan = await muster(balancer, 'plan', '--diff', '--detailed-exitcode')
  expect(plan.code).toBe(6)
  expect((await muster(balancer, 'plan', '--detailed-exit')).code).toBe(2)
  expect(plan.stdout).toMatch(
    /^plan ([0-9a-f]{12}): a hitless reload\n\n {2}because backend web: timeout server, timeout queue changed/,
  )
  expect(plan.stdout).toMatch(
    /balancer\.pools\.web\.timeouts\.server {2}"30s" → "12s" {2}\(.*muster\.yaml/,
  )
  expect(plan.stdout).toMatch(/^\+ {4}timeout server 12000ms$/m)
  expect(file()).toContain('timeout server 30000ms')
  const id = /^plan (\S+):/.exec(plan.stdout)?.[1] as string
  expect((await muster(balancer, 'apply', '--plan', '0123456789ab')).code).toBe(1)
  expect((await muster(balancer, 'apply', '--plan', id)).stdout).toMatch(
    /^applied by a hitless reload in \d+ ms, receipt /,
  )
  expect(file()).toContain('timeout server 12000ms')

  const back = await muster(balancer, 'rollback')
  expect(back.stdout).toContain('applied by a hitless reload')
  expect(file()).toContain('timeout server 30000ms')
  await tier.signal('lb', 'KILL')
  start('12s')
  await untilReady(balancer, ['web-1'])
  expect(file()).toContain('timeout server 30000ms')
  expect((await muster(balancer, 'status')).stdout).toContain(
    'the balancer went back to generation 1 of the configuration',
  )
  const listed = (await muster(balancer, 'rollback', '--list')).stdout
  expect([...listed.matchAll(GENERATIONS)].map(([, number, , current]) => [number, current])).toEqual([
    ['1', 'in force'],
    ['2', undefined],
  ])
  const applied = async () =>
    JSON.parse((await muster(balancer, 'apply', '-o', 'json')).stdout) as ApplyReport
  expect((await applied()).plan).toMatchObject({
    method: 'reload',
    id: expect.stringMatching(/^[0-9a-f]{12}$/) as string,
  })
  expect(file()).toContain('timeout server 12000ms')
  const nothing = JSON.parse((await muster(balancer, 'plan', '-o', 'json')).stdout) as PlanReport
  expect(await applied()).toMatchObject({
    plan: { method: 'nothing', id: nothing.id },
    isApplied: true,
  })
  expect(await ask(tier.site)).toBe('web-1')
  const history = (await muster(balancer, 'history', '--kind', 'command,receipt')).stdout
  expect(history).toContain('rollback to generation 1')
})

test('a rollback stays in force after a restart when the files also had changes that were never applied', async () => {
  await using tier = await Tier.open()
  const start = (server: string) => tier.balancer({}, siteWith(tier, { web: { timeouts: { server } } }))
  const balancer = start('30s')
  tier.backend('web-1', 2)
  await untilReady(balancer, ['web-1'])
  const file = () => readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8')
  const yaml = join(balancer.directory, 'muster.yaml')
  const write = (before: string, after: string) =>
    writeFileSync(yaml, readFileSync(yaml, 'utf8').replace(`"${before}"`, `"${after}"`))
  write('30s', '12s')
  await muster(balancer, 'apply')
  write('12s', '13s')
  await muster(balancer, 'rollback')
  expect(file()).toContain('timeout server 30000ms')
  await tier.signal('lb', 'KILL')
  start('13s')
  await untilReady(balancer, ['web-1'])
  expect(file()).toContain('timeout server 30000ms')
  await muster(balancer, 'apply')
  expect(file()).toContain('timeout server 13000ms')
})

test('apply changes nothing when one part of the configuration cannot be applied', async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer({}, siteWith(tier, { web: { timeouts: { server: '30s' } } }))
  tier.backend('web-1', 2)
  await untilReady(balancer, ['web-1'])
  const yaml = join(balancer.directory, 'muster.yaml')
  const text = readFileSync(yaml, 'utf8').replace('"30s"', '"14s"')
  writeFileSync(
    yaml,
    text.replace('"role": "balancer"', `"role": "balancer", "big": "${'x'.repeat(600)}"`),
  )
  expect((await muster(balancer, 'apply')).code).toBe(1)
  expect(readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8')).toContain(
    'timeout server 30000ms',
  )
  const { stdout } = await muster(balancer, 'status')
  expect(stdout).toContain(
    'the configuration was not applied; the previous one stays in force: Encoded length of tags',
  )
  writeFileSync(yaml, text)
  expect((await muster(balancer, 'apply')).code).toBe(0)
  expect((await muster(balancer, 'status')).stdout).not.toContain('was not applied')
})

test('watched files are applied when they change, and a broken one is reported once and not used', async () => {
  await using tier = await Tier.open()
  const path = join(tier.directory, 'site.hbs')
  writeFileSync(path, siteTemplate(tier, 'balance roundrobin'))
  const balancer = tier.balancer({}, { balancer: { template: path, watch: true, pools: { web: {} } } })
  const file = () => readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8')
  await eventually(
    () => balancer.process.output,
    output => output.includes('watching the configuration'),
  )
  writeFileSync(path, siteTemplate(tier, 'balance leastconn'))
  await eventually(file, text => text.includes('balance leastconn'))
  writeFileSync(path, siteTemplate(tier, 'balance {{nobody}}'))
  await eventually(
    () => balancer.process.output,
    output => output.includes('cannot apply the changed configuration'),
  )
  writeFileSync(path, siteTemplate(tier, 'balance first'))
  await eventually(file, text => text.includes('balance first'))
  expect(balancer.process.output.match(/cannot apply the changed configuration/g)?.length).toBe(1)
})
