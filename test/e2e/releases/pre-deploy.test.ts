/** Checks that a service's `pre_deploy` command runs once per deploy, and at no other time. */
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { beginDeploy, migrationText, runDeploy } from '../../harness/releases.ts'
import { linesOf, Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'

const ENDLESS = 'trap "echo rolled back; exit 1" TERM; echo waiting; while :; do sleep 0.1; done'

const eventsIn = (tier: Tier) => linesOf(join(tier.directory, 'events'))

async function start(tier: Tier, host: number): Promise<TierAgent> {
  const agent = tier.muster(`web-${host}`, host, { cluster: { join: [tier.gossip(1)] } })
  await eventually(
    () => agent.status(),
    ({ members }) => members.alive === host,
  )
  return agent
}

/**
 * Returns a function that builds a release's services for a host, with `script` as the `pre_deploy`
 * command. The worker logs each of its starts to the file `events`.
 */
function withMigration(tier: Tier, script: string, more: object = {}) {
  const command = 'echo "start $NAME" >>events; exec sleep 600'
  return ({ name }: TierAgent) => ({
    shop_jobs: { command, pre_deploy: script, cwd: tier.directory, env: { NAME: name }, ...more },
  })
}

test.concurrent('a deploy runs the migration once before any service starts, and starts nothing if the migration fails', async () => {
  await using tier = await Tier.open()
  const first = await start(tier, 1)
  const second = await start(tier, 2)

  const broken = 'echo adding a column; echo "Error: table is locked" >&2; exit 3'
  const failed = await runDeploy([second, first], withMigration(tier, broken))
  expect(failed.end).toBe('failed')
  expect(migrationText(failed)).toMatch(/adding a column\n[^]*exit status 3: "Error: table is locked"/)
  const slow = withMigration(tier, 'sleep 600', { pre_deploy_timeout: '100ms' })
  expect(migrationText(await runDeploy([second, first], slow))).toContain('raise `pre_deploy_timeout`')
  expect(eventsIn(tier)).toEqual([])

  const good = withMigration(tier, 'echo "migrate $NAME" >>events')
  expect((await runDeploy([second, first], good)).end).toBe('done')
  await tier.ask(first, 'restart', 'shop_jobs')
  const [migration, ...starts] = eventsIn(tier)
  expect(migration).toBe('migrate web-1')
  expect(starts.sort()).toEqual(['start web-1', 'start web-1', 'start web-2'])
  expect(await tier.ask(first, 'history')).toMatch(
    /failed: exit status 3.*pre_deploy shop_jobs[^]*done.*pre_deploy shop_jobs/,
  )
  expect(await tier.ask(first, 'logs', 'shop_jobs')).toContain('adding a column')
})

test.concurrent("Ctrl-C stops a migration, but killing the agent doesn't", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const first = await start(tier, 1)
  const second = await start(tier, 2)
  const endless = withMigration(tier, ENDLESS)

  const interrupted = await beginDeploy([second, first], endless)
  await interrupted.untilEvent('pre-deploy-output')
  await interrupted.interrupt()
  expect(migrationText(await interrupted.untilEnd())).toMatch(
    /rolled back[^]*stopped before it finished/,
  )

  const abandoned = await beginDeploy([second, first], endless)
  await abandoned.untilEvent('pre-deploy-output')
  await tier.signal('web-1', 'KILL')
  const next = tier.startAgain('web-1', 1)
  const unknown = await abandoned.untilEnd()
  expect(unknown).toMatchObject({ end: 'failed', preDeploy: 'unknown' })
  expect(migrationText(unknown)).toContain('It may still be running')
  await until(async () => (await next.status()).members.alive === 2)
  const refused = await runDeploy([second, next], endless)
  expect(refused.error?.message).toContain('of shop_jobs is still running')
  expect(eventsIn(tier)).toEqual([])
  await tier.signal('web-1', 'TERM')
  expect(await next.process.exited).toBe(0)
})
