/** Tests scheduled jobs (services with a `schedule`) on real agents. */
import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { linesOf, Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'

const SLOW = { tags: 'slow' } as const
/** A schedule whose next run is half a year away. */
const FAR_AWAY = `0 0 1 ${((new Date().getUTCMonth() + 6) % 12) + 1} *`
/**
 * Records its start in the file `runs`, waits while the file `hold` exists, and fails if the file
 * `fail` exists.
 */
const SCRIPT = `echo $NAME >>runs; echo begun; while [ -e hold ]; do sleep 0.1; done;
  if [ -e fail ]; then echo "Error: the bucket is gone"; exit 3; fi; echo finished`.replace('\n', '')

const runsIn = (tier: Tier) => linesOf(join(tier.directory, 'runs'))
const setFile = (tier: Tier, name: string, exists: boolean) =>
  exists ? writeFileSync(join(tier.directory, name), '') : rmSync(join(tier.directory, name))
const lastRunOn = async (agent: TierAgent) => (await agent.status()).schedules?.[0]?.last

function startHost(tier: Tier, host: number, settings: object): TierAgent {
  const name = `web-${host}`
  const backup = { command: SCRIPT, cwd: tier.directory, env: { NAME: name }, ...settings }
  return tier.muster(name, host, {
    cluster: { join: [tier.gossip(2), tier.gossip(1)] },
    services: { backup },
  })
}

function runByHand(tier: Tier, { socket }: TierAgent): Promise<string> {
  return tier.exec('env', `MUSTER_API_SOCKET=${socket}`, tier.node, tier.program, 'run', 'backup')
}

function untilLastRun(agent: TierAgent, state: string) {
  return eventually(
    () => lastRunOn(agent),
    last => last?.state === state,
  )
}

async function alertOn(agent: TierAgent) {
  return (await agent.status()).alerts?.find(({ code }) => code === 'run-failed')
}

/** Returns the due time of each run that the agent started. */
async function dueTimesOn({ socket }: TierAgent): Promise<string[]> {
  const page = await apiRequest(socket, 'GET /v1/history', { kind: ['command'] })
  return ('records' in page ? page.records : []).flatMap(record =>
    record.kind === 'command' && record.command.startsWith('run ') && record.outcome === 'begun'
      ? String(record.reason)
      : [],
  )
}

test.concurrent(
  'two hosts execute each scheduled run only once, and one takes over when the other dies during a run',
  SLOW,
  async () => {
    await using tier = await Tier.open()
    const hosts = [2, 3].map(host => startHost(tier, host, { schedule: '*/2 * * * * *' }))
    const [first, second] = hosts as [TierAgent, TierAgent]
    await until(() => runsIn(tier).length >= 8)
    const times = (await Promise.all(hosts.map(dueTimesOn))).flat()
    expect(times).toEqual([...new Set(times)])
    expect((await second.status()).services).toEqual([])

    setFile(tier, 'hold', true)
    await eventually(
      () => alertOn(second),
      alert => /had not finished/.test(alert?.description ?? ''),
    )
    const count = runsIn(tier).length
    const held = await lastRunOn(second)
    const [lost, survivor] = held?.host === first.name ? [first, second] : [second, first]
    await tier.signal(lost.name, 'KILL')
    await until(() => runsIn(tier).length > count)
    expect(runsIn(tier)[count]).toBe(survivor.name)
    expect(await alertOn(survivor)).toBeDefined()
    setFile(tier, 'hold', false)
    await until(async () => (await alertOn(survivor)) === undefined)
  },
)

test.concurrent(
  'two hosts that restart together catch up on a missed run only once',
  SLOW,
  async () => {
    await using tier = await Tier.open()
    const hosts = [2, 3].map(host => startHost(tier, host, { schedule: '@hourly' }))
    for (const host of hosts)
      await eventually(
        () => host.status(),
        ({ members }) => members.alive === 2,
      )
    for (const { name } of hosts) await tier.signal(name, 'TERM')
    await Promise.all(hosts.map(host => host.process.exited))
    // Make it look as if the hosts have been down since before the current hour began.
    for (const { directory } of hosts) {
      const saved = [{ service: 'backup', times: '@hourly UTC', settledMs: Date.now() - 3_600_000 }]
      writeFileSync(join(directory, 's/schedules.json'), JSON.stringify(saved))
    }
    const next = hosts.map(({ name }, index) => tier.startAgain(name, index + 2))
    for (const host of next) await untilLastRun(host, 'done')
    const times = (await Promise.all(next.map(dueTimesOn))).flat()
    expect(times).toEqual([...new Set(times)])
  },
)

test.concurrent(
  'a failed run sends a notification, and a successful manual run clears the alert',
  SLOW,
  async () => {
    await using tier = await Tier.open()
    const messages = join(tier.directory, 'messages')
    const notify = `echo "$NOTIFY_DETAIL" >>${messages}`
    const balancer = tier.balancer({}, { notify })
    const host = startHost(tier, 2, { schedule: FAR_AWAY })
    await eventually(
      () => tier.ask(balancer, 'status'),
      text => /^backup +\d.*none recorded$/m.test(text),
    )
    expect(await tier.ask(host, 'why', 'backup')).toContain('backup is a scheduled job')

    setFile(tier, 'fail', true)
    await expect(runByHand(tier, balancer)).rejects.toThrow(
      /exit code 3[^]*begun\nError: the bucket is gone\n/,
    )
    await eventually(
      () => linesOf(messages).join('\n'),
      text => /exit status 3.*the bucket is gone/.test(text),
    )

    setFile(tier, 'fail', false)
    expect(await runByHand(tier, host)).toMatch(/^begun\nfinished$/m)
    await until(async () => (await alertOn(balancer)) === undefined)
    expect(await tier.ask(balancer, 'status')).toMatch(/^backup .* done on web-2 .* ago, took /m)
    expect(await tier.ask(host, 'history')).toMatch(
      /failed: exit status 3.*run backup[^]*done.*run backup/,
    )
    expect(await tier.ask(host, 'logs', 'backup')).toMatch(/bucket is gone[^]*finished/)
  },
)

test.concurrent(
  'a run survives a restart of its agent, but stops when it times out or the host shuts down',
  SLOW,
  async () => {
    await using tier = await Tier.open()
    let host = startHost(tier, 2, { schedule: FAR_AWAY })
    const begin = async () => {
      const count = runsIn(tier).length
      setFile(tier, 'hold', true)
      await eventually(
        () => apiRequest(host.socket, 'POST /internal/run', { service: 'backup' }),
        Boolean,
      )
      await until(
        () =>
          runsIn(tier).length > count && existsSync(join(host.directory, 's/services/backup.run.json')),
      )
    }
    await begin()
    await tier.ask(host, 'handover')
    await host.process.exited
    host = tier.startAgain(host.name, 2)
    await untilLastRun(host, 'running')
    await expect(runByHand(tier, host)).rejects.toThrow('backup is still running on web-2')
    setFile(tier, 'hold', false)
    await untilLastRun(host, 'done')

    // This run exits while no agent is running, and the next agent has different settings.
    await begin()
    await tier.signal(host.name, 'KILL')
    await host.process.exited
    setFile(tier, 'fail', true)
    setFile(tier, 'hold', false)
    await until(() => linesOf(join(host.directory, 'r/backup.run.status')).length > 0)
    host = startHost(tier, 2, { schedule: FAR_AWAY, env: { NAME: 'other' } })
    expect(await untilLastRun(host, 'failed')).toMatchObject({ exitStatus: 3 })

    await begin()
    await tier.signal(host.name, 'TERM')
    expect(await host.process.exited).toBe(0)
    host = startHost(tier, 2, { schedule: FAR_AWAY, run_timeout: '1s' })
    expect((await untilLastRun(host, 'failed'))?.result).toContain('stopped before it finished')
    await expect(runByHand(tier, host)).rejects.toThrow('raise `run_timeout`')
  },
)

test(
  'a deploy starts no run and lets a running job finish in its own release, but --clean stops the job',
  SLOW,
  async () => {
    await using fleet = await DeployTier.open([1, 2])
    const hold = join(fleet.tier.directory, 'hold')
    // The subshell leaves behind a child process that no root process waits for.
    const command = `(sleep 900 & echo $! >child); while [ -e ${fleet.onHosts(hold)} ]; do sleep 0.1; done; kill $(cat child) && echo "ran $(cat version)"`
    const report = {
      command,
      schedule: FAR_AWAY,
      hosts: [fleet.destination(2)],
      ephemeral: ['child'],
      pre_deploy: 'echo "prepared $(cat version)"',
    }
    fleet.configure('shop', [1, 2], { report })
    const muster = async (...args: string[]) => {
      const { status, output } = await fleet.muster('shop', args)
      expect(status, output).toBe(0)
      return output
    }
    const deploy = (version: string, ...more: string[]) => {
      fleet.commit('shop', version)
      return muster('deploy', '--canary-time', '0', ...more)
    }
    expect(await deploy('v1')).toContain('prepared v1')
    expect(await muster('status')).toMatch(/^report +\d.*none recorded$/m)
    expect(await muster('run', 'report', '--', 'id', '-un')).toContain('muster-shop')

    writeFileSync(hold, '')
    const run = fleet.start('shop', ['run', 'report'])
    await untilLastRun(fleet.agent(2), 'running')
    await deploy('v2')
    await deploy('v3')
    await muster('rollback', '--canary-time', '0')
    rmSync(hold)
    expect(await run.exited, run.output).toBe(0)
    expect(run.output).toContain('ran v1')
    expect(await muster('run', 'report')).toContain('ran v2')
    expect(await dueTimesOn(fleet.agent(2))).toHaveLength(2)

    writeFileSync(hold, '')
    const ended = fleet.start('shop', ['run', 'report'])
    await untilLastRun(fleet.agent(2), 'running')
    await deploy('v4', '--clean')
    expect(await ended.exited).not.toBe(0)
    expect(await fleet.tier.ask(fleet.agent(2), 'history')).toMatch(
      /failed: it was stopped.*run shop_report/,
    )
  },
)
