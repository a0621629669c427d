import { execFile } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type { ApplyReport, PlanReport } from '../../../src/cluster/api/index.ts'
import { MUSTER } from '../../harness/programs.ts'
import { ask, siteTemplate, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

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

test('`muster plan` shows the changes that `muster apply` then makes', async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer({}, siteWith(tier, { web: { timeouts: { server: '30s' } } }))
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
    /^applied with a hitless reload in \d+ ms, receipt /,
  )
  expect(file()).toContain('timeout server 12000ms')

  writeFileSync(yaml, readFileSync(yaml, 'utf8').replace('"12s"', '"13s"'))
  const applied = async () =>
    JSON.parse((await muster(balancer, 'apply', '-o', 'json')).stdout) as ApplyReport
  expect((await applied()).plan).toMatchObject({
    method: 'reload',
    id: expect.stringMatching(/^[0-9a-f]{12}$/) as string,
  })
  expect(file()).toContain('timeout server 13000ms')
  const nothing = JSON.parse((await muster(balancer, 'plan', '-o', 'json')).stdout) as PlanReport
  expect(await applied()).toMatchObject({
    plan: { method: 'nothing', id: nothing.id },
    isApplied: true,
  })
  expect(await ask(tier.site)).toBe('web-1')
  const history = (await muster(balancer, 'history', '--kind', 'command,receipt')).stdout
  expect(history).toContain('applied, receipt')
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
    'the configuration was not applied; the previous one stays active: Encoded length of tags',
  )
  writeFileSync(yaml, text)
  expect((await muster(balancer, 'apply')).code).toBe(0)
  expect((await muster(balancer, 'status')).stdout).not.toContain('was not applied')
})

test('a failed apply rolls back to the previous contents of the template', async () => {
  await using tier = await Tier.open()
  const path = join(tier.directory, 'site.hbs')
  writeFileSync(path, siteTemplate(tier, 'balance roundrobin'))
  const services = { job: { command: 'sleep 600' } }
  const balancer = tier.balancer({}, { services, balancer: { template: path, pools: { web: {} } } })
  await eventually(
    () => balancer.status(),
    status => status.services.some(({ name, state }) => name === 'job' && state === 'ready'),
  )
  const yaml = join(balancer.directory, 'muster.yaml')
  writeFileSync(yaml, readFileSync(yaml, 'utf8').replace('sleep 600', 'exit 3'))
  writeFileSync(path, siteTemplate(tier, 'balance leastconn'))
  await expect(tier.ask(balancer, 'apply')).rejects.toThrow('The previous configuration')
  expect(readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8')).toContain(
    'balance roundrobin',
  )
})

test('watched files are applied when they change, and a broken file is reported once and not used', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const path = join(tier.directory, 'site.hbs')
  writeFileSync(path, siteTemplate(tier, 'balance roundrobin'))
  const balancer = tier.balancer({}, { balancer: { template: path, watch: true, pools: { web: {} } } })
  const file = () => readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8')
  await balancer.process.untilOutput('watching the configuration')
  writeFileSync(path, siteTemplate(tier, 'balance leastconn'))
  await eventually(file, text => text.includes('balance leastconn'))
  writeFileSync(path, siteTemplate(tier, 'balance {{nobody}}'))
  await balancer.process.untilOutput('cannot apply the changed configuration')
  writeFileSync(path, siteTemplate(tier, 'balance first'))
  await eventually(file, text => text.includes('balance first'))
  expect(balancer.process.output.match(/cannot apply the changed configuration/g)?.length).toBe(1)
})
