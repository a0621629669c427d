import { execFile } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { MUSTER } from '../../harness/programs.ts'
import { ask, siteTemplate, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'

interface Outcome {
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

function muster(agent: TierAgent, ...args: string[]): Promise<Outcome> {
  const argv = [MUSTER, ...args, '--socket', join(agent.directory, 'a.sock')]
  return new Promise(resolve => {
    execFile(process.execPath, argv, (failure, stdout, stderr) =>
      resolve({ code: failure === null ? 0 : Number(failure.code), stdout, stderr }),
    )
  })
}

test('muster plan shows what HAProxy would refuse and exits like apply, and a template without a bind line is refused', async () => {
  await using tier = await Tier.open()
  const template = join(tier.directory, 't.hbs')
  writeFileSync(template, siteTemplate(tier))
  const balancer = tier.balancer(
    {},
    { balancer: { stats: `${tier.ip(1)}:1936`, template, pools: { web: {} } } },
  )
  tier.backend('web-1', 2)
  await untilReady(balancer, ['web-1'])

  writeFileSync(template, siteTemplate(tier).replace('mode http', 'foo bar'))
  const plan = await muster(balancer, 'plan')
  expect(plan.stdout).toMatch(
    /HAProxy would reject[\s\S]*haproxy.cfg \(planned\):5\].*unknown keyword 'foo'/,
  )
  expect(plan.code).toBe(2)
  expect((await muster(balancer, 'apply')).code).toBe(plan.code)
  expect((await muster(balancer, 'plan', '-o', 'json')).code).toBe(plan.code)
  writeFileSync(template, '# nobody could connect\n')
  expect(await muster(balancer, 'apply')).toMatchObject({
    code: 2,
    stderr: expect.stringContaining('no client could connect') as unknown,
  })
  expect(await ask(tier.site)).toBe('web-1')
  writeFileSync(template, siteTemplate(tier))
  expect((await muster(balancer, 'apply')).code).toBe(0)
})
