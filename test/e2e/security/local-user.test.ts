/** Tests that a local user who is neither root nor the agent's user has no access to the agent. */
import { spawnSync } from 'node:child_process'
import { chmodSync, mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { MUSTER } from '../../harness/programs.ts'
import { Tier, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { findDefaultRunDir } from '../../../src/cli/options/standard-dirs.ts'

const KEY = Buffer.alloc(32, 7).toString('base64')

test("commands use sockets that only the agent's user can open, and no TCP port grants control", async () => {
  await using tier = await Tier.open()
  const run = join(tier.directory, 'lb/r')
  mkdirSync(run, { recursive: true })
  chmodSync(run, 0o777)
  const lb = tier.balancer({ encrypt: KEY })
  tier.backend('web-2', 2, { cluster: { encrypt: KEY } })
  await untilReady(lb, ['web-2'])
  expect(await tier.ask(lb, 'keys', '--list')).toContain(KEY)
  expect(lb.process.output).toContain('rpc=off')
  for (const socket of [lb.socket, `${lb.socket}.rpc`])
    expect(statSync(socket).mode & 0o777).toBe(0o600)
  const isOpen = (name: string) => (statSync(join(run, name)).mode & 0o002) !== 0
  expect(['.', ...readdirSync(run)].filter(isOpen)).toEqual([])
  const body = 's=%231&action=maint&b=web'
  const response = await fetch(`http://${tier.ip(1)}:1936/`, {
    method: 'POST',
    body,
    redirect: 'manual',
  })
  expect(response.headers.get('location')).toContain('st=DENY')
})

test("while the agent is down, commands don't fall back to a port that any user could listen on", async () => {
  await using tier = await Tier.open()
  const env = { MUSTER_RUN_DIR: tier.directory }
  for (const words of [
    ['keys', '--install', KEY],
    ['event', 'deploy', 'secret'],
  ]) {
    const { status, stderr } = spawnSync(process.execPath, [MUSTER, ...words], {
      env,
      encoding: 'utf8',
    })
    expect(stderr).toContain(`${tier.directory}/agent.sock`)
    expect(stderr).not.toContain(':7373')
    expect(status).toBe(3)
  }
})

test('muster doctor warns about RPC over TCP unless cluster.rpc_auth is set', async () => {
  await using tier = await Tier.open()
  const open = tier.muster('open', 1, { cluster: { rpc: tier.ip(1) } })
  const closed = tier.muster('closed', 2, { cluster: { rpc: tier.ip(2), rpc_auth: 'secret' } })
  for (const agent of [open, closed]) await eventually(() => agent.status(), Boolean)
  await expect(tier.ask(open, 'doctor')).rejects.toThrow('Set cluster.rpc_auth')
  expect(await tier.ask(closed, 'doctor')).toContain('no problems')
  expect(await tier.ask(closed, 'members')).toContain('closed') // the socket needs no key
})

test('an agent refuses to start in a directory that belongs to another user', async ({ skip }) => {
  await using tier = await Tier.open()
  for (const name of ['r', 's']) {
    const directory = join(tier.directory, name, name)
    mkdirSync(directory, { recursive: true })
    await tier.exec('chown', '1234', directory).catch(() => skip('only root can give a directory away'))
    const { process: agent } = tier.muster(name, 1, {})
    expect(await agent.exited).toBe(1)
    expect(agent.output).toContain(`${directory} belongs to another user (uid 1234)`)
  }
})

test("commands use a muster directory in /tmp as the run directory only if it contains the agent's socket", async () => {
  await using tier = await Tier.open()
  const standard = join(tier.directory, 'run')
  const own = join(tier.directory, 'muster')
  mkdirSync(own)
  expect(findDefaultRunDir(standard, [own])).toBe(standard)
  writeFileSync(join(own, 'agent.sock'), '')
  expect(findDefaultRunDir(standard, [own])).toBe(own)
})
