/** Tests the event log of a real agent that is killed and restarted. */
import { execFile } from 'node:child_process'
import { appendFileSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import type { HistoryPage, HistoryPools } from '../../../src/cluster/api/index.ts'
import { MUSTER } from '../../harness/programs.ts'
import {
  LONG_TIMEOUT_CHECK,
  poolOf,
  siteTemplate,
  Tier,
  type TierAgent,
  untilReady,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const run = promisify(execFile)

/** Runs `muster history`, and returns its output and exit code. */
async function history(
  agent: TierAgent,
  ...args: string[]
): Promise<{ stdout: string; stderr: string; code: number }> {
  const argv = [MUSTER, 'history', '--socket', join(agent.directory, 'a.sock'), ...args]
  return await run(process.execPath, argv).then(
    ({ stdout, stderr }) => ({ stdout, stderr, code: 0 }),
    (failed: { stdout: string; stderr: string; code: number }) => failed,
  )
}

async function recordsOf(agent: TierAgent, ...args: string[]): Promise<HistoryPage['records']> {
  const { stdout } = await history(agent, '-o', 'json', ...args)
  return (JSON.parse(stdout) as HistoryPage).records
}

const joined = (records: HistoryPage['records']) =>
  records.flatMap(record => (record.kind === 'member' && record.event === 'join' ? record.member : []))

test.concurrent('an agent that was killed and restarted shows the earlier history, including which servers were in the pool', async () => {
  await using tier = await Tier.open()
  const first = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const web = tier.backend('web-2', 2)
  await untilReady(first, ['web-2'])
  const before = await eventually(
    () => recordsOf(first),
    records =>
      records.some(
        record =>
          record.kind === 'receipt' && record.changes.some(({ after }) => after?.state === 'ready'),
      ) && joined(records).includes('web-2'),
  )
  const moment = new Date().toISOString()
  await tier.signal('lb', 'KILL')
  await first.process.exited
  const segments = join(first.directory, 's/event-log')
  appendFileSync(
    join(segments, readdirSync(segments).sort().at(-1) as string),
    '0badc0de {"index":7,"at',
  ) // Simulates a kill in the middle of a write.

  const second = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  await untilReady(second, ['web-2'])
  await tier.signal('web-2', 'TERM')
  await web.process.exited
  await untilReady(second, [])
  const after = await recordsOf(second)
  expect(after.slice(0, before.length)).toEqual(before)
  const restarted = after.findLast(record => record.kind === 'agent' && record.event === 'started')
  expect(restarted).toMatchObject({
    kind: 'agent',
    node: 'lb',
    reason: expect.stringContaining('was killed'),
  })
  expect(restarted?.index).toBeGreaterThan(before.at(-1)?.index as number)
  expect(second.process.output).toContain('removed an incomplete record')

  const then = JSON.parse((await history(second, '--at', moment, '-o', 'json')).stdout) as HistoryPools
  expect(then.servers).toMatchObject([
    { pool: 'web', server: 'web-2', address: `${tier.ip(2)}:3000`, state: 'ready' },
  ])
  const table = await history(second, '--at', moment)
  expect(table.stdout).toMatch(
    /^POOL +SERVER +ADDRESS +STATE +WEIGHT +SINCE +REASON\nweb +web-2 +\S+\.2:3000 +ready/,
  )
  await eventually(
    async () => (await history(second, '--at', 'now')).stdout,
    table => table === '',
  )
  expect((await history(second, '--at', '2001-01-01')).code).toBe(1)

  const about = await history(second, 'web-2', '--kind', 'member', '--since', '10m')
  expect(about.stdout).toMatch(
    /^TIME \(UTC.*\) +WHO +HOW +TOOK +WHAT +WHY\n.* lb +gossip +- +web-2 \S+\.2:7946 joined/,
  )
  expect((await history(second, '--at', 'noon')).code).toBe(2)
})

test.concurrent("with a custom template, a restarted agent's history shows the same ready and drained servers, and no new change", async () => {
  await using tier = await Tier.open()
  const path = join(tier.directory, 'site.hbs')
  writeFileSync(path, siteTemplate(tier))
  const start = () =>
    tier.balancer({}, { balancer: { template: path, pools: { web: {} } } }, LONG_TIMEOUT_CHECK)
  const first = start()
  tier.backend('web-2', 2)
  tier.backend('web-3', 3)
  await untilReady(first, ['web-2', 'web-3'])
  await run(process.execPath, [MUSTER, 'drain', 'web-3', '--socket', join(first.directory, 'a.sock')])
  const poolsNow = async (agent: TierAgent) => {
    const { servers } = JSON.parse(
      (await history(agent, '--at', '0s', '-o', 'json')).stdout,
    ) as HistoryPools
    return servers.map(({ server, state }) => `${server} ${state}`)
  }
  const had = ['web-2 ready', 'web-3 drain']
  await eventually(
    () => poolsNow(first),
    now => now.join() === had.join(),
  )
  const before = await recordsOf(first)
  await tier.signal('lb', 'KILL')
  await first.process.exited
  const second = start()
  await untilReady(second, ['web-2'])
  await eventually(
    () => poolOf(second),
    servers =>
      servers.some(
        ({ name, state, why }) =>
          name === 'web-3' && state === 'drain' && why?.code !== 'unclaimed-unjoined',
      ),
  )
  expect(await poolsNow(second)).toEqual(had)
  const since = (await recordsOf(second)).slice(before.length)
  expect(since.filter(({ kind }) => kind === 'receipt')).toEqual([])
})
