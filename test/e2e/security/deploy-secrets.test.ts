/**
 * Tests that a deploy doesn't leak secrets. The deploys go over real SSH to hosts with running agents.
 */
import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'

test("a build can't get a file that only root may read into its release", async () => {
  await using fleet = await DeployTier.open([1])
  const host = (script: string) => fleet.machines.processes(1).exec('sh', '-ec', script)
  const build = 'mkdir open; until [ -e open/d ]; do sleep 0.1; done'
  fleet.configure('shop', [1], { web: { build, command: 'node app.js', domains: '*' } })
  fleet.commit('shop', 'v1')

  const ending = fleet.muster('shop', ['deploy', '--canary-time', '0'])
  // Move a root-only directory into the build output. An attacker would achieve the same with a
  // well-timed symlink.
  await host(`mkdir -m 700 /run/state/d; echo MARKER >/run/state/d/key
    open=/run/state/apps/shop/layers/build/current/app/open
    timeout 120 sh -c "until [ -d $open ]; do sleep 0.1; done"; mv /run/state/d $open`)
  const { output } = await ending

  expect(await host('grep -rl MARKER /run/state/apps/shop/trees || :')).toBe('')
  expect(output).toContain('the build user cannot read the build output')
})

test('the output of a crashed service is quoted verbatim, except that secrets are fully masked', async () => {
  await using fleet = await DeployTier.open([1])
  const SHOP_DSN = `dbname=shop_production pw="example123" options=${'x'.repeat(200)}`
  const command = `echo "Error: database shop_orders does not exist: $DSN"; exit 1`
  fleet.configure('shop', [1], { web: { command, domains: '*', env: { DSN: '${SHOP_DSN}' } } })
  fleet.commit('shop', 'v1')

  const { output } = await fleet.muster('shop', ['deploy'], { SHOP_DSN })

  expect(output + (await fleet.tier.ask(fleet.agent(1), 'history'))).not.toContain('example123')
  expect(output).toContain(
    'web failed: exit status 1: "Error: database shop_orders does not exist: ***"',
  )
})
