/** Tests an agent whose files were damaged by a crash, a full disk or a wrong path. */
// @module-tag slow
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { get } from '../../../src/sandbox/drivers/get.ts'
import { MUSTER } from '../../harness/programs.ts'
import { TestProcess } from '../../harness/test-process.ts'
import { members } from '../../harness/members.ts'
import { sentencesIn, Tier } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

test('an agent whose keyring file is truncated on its first start reports it, leaves the file alone and exits', async () => {
  const content = '["EBESExQVFhcYGRobHB'
  await using cluster = Tier.ofAgents()
  const path = join(cluster.directory, 'keyring.json')
  writeFileSync(path, content)
  const flags = [
    `-bind=${cluster.gossip(3)}`,
    `-rpc-addr=${cluster.ip(3)}:7373`,
    `-keyring-file=${path}`,
  ]
  const own = {
    MUSTER_STATE_DIR: join(cluster.directory, 's'),
    MUSTER_RUN_DIR: join(cluster.directory, 'r'),
  }
  const agent = new TestProcess([process.execPath, MUSTER, 'agent', '-node=k', ...flags], own)
  expect(await agent.exited).toBe(2)
  expect(agent.output).toContain(`cluster.keyring: ${path}: `)
  expect(readFileSync(path, 'utf8')).toBe(content)
})

test('an agent sets a damaged keyring file aside and uses the last good one', async () => {
  await using cluster = Tier.ofAgents()
  const path = join(cluster.directory, 'keyring.json')
  const key = Buffer.alloc(16, 9).toString('base64')
  writeFileSync(path, JSON.stringify([key]))
  const peer = await cluster.start('muster', 'peer', 4, [`-encrypt=${key}`])
  const flags = [`-keyring-file=${path}`, `-join=${peer.address}`]
  const first = await cluster.start('muster', 'k', 5, flags)
  expect(await first.process.killAndWait('SIGTERM')).toBe(0)
  writeFileSync(path, `["${key.slice(0, 9)}`)
  const second = await cluster.start('muster', 'k', 5, flags)
  const alive = () => members(second)
  await eventually(alive, rows => rows.filter(({ status }) => status === 'alive').length === 2)
  expect(second.process.output).toContain('the keyring file was damaged')
  expect(JSON.parse(readFileSync(path, 'utf8'))).toEqual([key])
  expect(readFileSync(`${path}.set-aside`, 'utf8')).toBe(`["${key.slice(0, 9)}`)
})

test('an agent that finds a broken muster.yaml runs its services with the last good one, and stops them when it is stopped', async () => {
  await using tier = await Tier.open()
  const agent = tier.backend('web-2', 2)
  const untilServing = () =>
    eventually(
      () => agent.status(),
      ({ services }) => services[0]?.state === 'ready',
    )
  const { services } = await untilServing()
  await tier.signal(agent.name, 'KILL')
  await agent.process.exited
  writeFileSync(join(agent.directory, 'muster.yaml'), 'services: { web: { comand: node } }\n')
  const next = tier.startAgain(agent.name, 2, { MUSTER_STATE_DIR: join(agent.directory, 's') })
  const status = await untilServing()
  const adopted = status.services
  expect(adopted[0]?.pid).toBe(services[0]?.pid)
  expect(sentencesIn(status)).toContainEqual(expect.stringContaining('did you mean "command"'))
  await tier.signal(agent.name, 'TERM')
  expect(await next.process.exited).toBe(0)
  await expect(get(`http://${tier.ip(2)}:${tier.ports.web}/`)).rejects.toThrow('ECONNREFUSED')
})
