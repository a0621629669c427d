/** Tests that Serf and Muster agents write identical tags files, and can read each other's. */
import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { members, type ClusterAgent, serf } from '../harness/members.ts'
import { Tier } from '../harness/tier.ts'

const MAKES = ['serf', 'muster'] as const

test('Serf and Muster save tags that were set at run time in identical files, and either agent loads them on its next start', async () => {
  await using cluster = Tier.ofAgents()
  const written: Record<string, string> = {}
  for (const [host, kind] of MAKES.entries()) {
    const path = join(cluster.directory, `${kind}.json`)
    const agent = await cluster.start(kind, `${kind}-first`, 1 + host, [`-tags-file=${path}`])
    await serf(agent, 'tags', '-set', 'said=<over & rpc>', '-set', 'role=web')
    await serf(agent, 'tags', '-set', 'a=é', '-delete', 'role')
    written[kind] = readFileSync(path, 'utf8')
    expect(statSync(path).mode & 0o777).toBe(0o600)
    for (const [at, next] of MAKES.entries()) {
      const started = await cluster.start(next, `${kind}-${next}`, 10 * (1 + host) + at, [
        `-tags-file=${path}`,
      ])
      expect(await tagsOf(started)).toEqual({ said: '<over & rpc>', a: 'é' })
    }
  }
  expect(written['muster']).toBe(written['serf'])
})

test('a cluster of Serf and Muster agents uses the configured protocol version, such as 4', async () => {
  await using cluster = Tier.ofAgents('-protocol=4')
  for (const [host, kind] of MAKES.entries()) {
    const agent = await cluster.start(kind, kind, 1 + host)
    const stdout = await serf(agent, 'members', '-detailed')
    expect(stdout).toContain('Protocol Version: 4')
  }
})

async function tagsOf(agent: ClusterAgent) {
  return (await members(agent)).find(row => row.name === agent.name)?.tags
}
