/** Runs the real `serf keys` command against both Serf and Muster agents. */
import { execFile } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { programPath } from '../harness/programs.ts'
import { members, type ClusterAgent, serf } from '../harness/members.ts'
import { Tier } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'

const OLD = 'AAECAwQFBgcICQoLDA0ODw=='
const NEW = 'AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8='
const run = promisify(execFile)

/**
 * Runs a `serf` command that is expected to fail, and returns its combined stdout and stderr and its
 * exit code.
 */
async function refused(
  agent: ClusterAgent,
  command: string,
  ...rest: string[]
): Promise<{ said: string; code: unknown }> {
  try {
    const { stdout } = await run(programPath('serf'), [command, `-rpc-addr=${agent.rpc}`, ...rest], {
      timeout: 15_000,
    })
    return { said: stdout, code: 0 }
  } catch (failure) {
    const { stdout, stderr, code } = failure as { stdout: string; stderr: string; code: unknown }
    return { said: stdout + stderr, code }
  }
}

async function agreed(agents: readonly ClusterAgent[]): Promise<void> {
  const views = () => Promise.all(agents.map(agent => members(agent)))
  const isWhole = (rows: { status: string }[]) =>
    rows.length === agents.length && rows.every(row => row.status === 'alive')
  await eventually(views, seen => seen.every(isWhole))
}

/**
 * Retries a `serf` command until it succeeds, because each response to a key query is a single packet
 * that is ignored unless it arrives within 1.6 s.
 */
function patiently(agent: ClusterAgent, ...argv: string[]): Promise<string> {
  return eventually(
    () => serf(agent, ...argv),
    () => true,
  )
}

async function keysAt(agent: ClusterAgent): Promise<string[]> {
  const lines = (await patiently(agent, 'keys', '-list')).split('\n')
  return lines.filter(line => line.endsWith(']')).map(line => line.trim().replace(/ +/, ' '))
}

test.concurrent('serf keys rotates the keys through a Serf or a Muster agent, and every agent saves them in its keyring file', async () => {
  await using cluster = Tier.ofAgents()
  const fileOf = (name: string) => join(cluster.directory, `${name}.json`)
  for (const name of ['real', 'ours']) writeFileSync(fileOf(name), JSON.stringify([OLD]))
  const flags = (name: string) => [`-keyring-file=${fileOf(name)}`, '-profile=local']
  const real = await cluster.start('serf', 'real', 1, flags('real'))
  const ours = await cluster.start('muster', 'ours', 2, [...flags('ours'), `-join=${real.address}`])
  await agreed([real, ours])

  expect(await keysAt(ours)).toEqual([`${OLD} [2/2]`])
  expect(await patiently(ours, 'keys', `-install=${NEW}`)).toContain('Successfully installed')
  expect((await keysAt(real)).sort()).toEqual([`${NEW} [2/2]`, `${OLD} [2/2]`].sort())
  expect(await patiently(real, 'keys', `-use=${NEW}`)).toContain('Successfully changed primary')
  const primary = await eventually(
    () => refused(ours, 'keys', `-remove=${NEW}`),
    ({ said }) => said.includes('2/2 nodes reported failure'),
  )
  expect(primary.said).toMatch(/ours.*Removing the primary key is not allowed/)
  expect(primary.said).toMatch(/real.*Removing the primary key is not allowed/)
  expect(primary.code).toBe(1)
  expect(await patiently(ours, 'keys', `-remove=${OLD}`)).toContain('Successfully removed')
  for (const agent of [real, ours]) expect(await keysAt(agent)).toEqual([`${NEW} [2/2]`])
  for (const name of ['real', 'ours'])
    expect(JSON.parse(readFileSync(fileOf(name), 'utf8'))).toEqual([NEW])
  await serf(ours, 'tags', '-set', 'after=rotation')
  await eventually(
    () => members(real),
    rows => rows.some(row => row.tags['after'] === 'rotation'),
  )
})

test.concurrent('serf keys prints the same errors for a Muster agent as for a Serf agent, without encryption or with an invalid key', async () => {
  await using cluster = Tier.ofAgents('-profile=local')
  const real = await cluster.start('serf', 'real', 1)
  const ours = await cluster.start('muster', 'ours', 2, [`-join=${real.address}`])
  await agreed([real, ours])
  const sorted = ({ said, code }: { said: string; code: unknown }) => [said.split('\n').sort(), code]
  for (const argument of [
    '-list',
    `-install=${NEW}`,
    `-use=${NEW}`,
    `-remove=${NEW}`,
    '-install=abc',
    '-install=a*==',
  ]) {
    const answers = async () =>
      Promise.all([ours, real].map(async at => sorted(await refused(at, 'keys', argument))))
    await eventually(answers, ([a, b]) => JSON.stringify(a) === JSON.stringify(b))
  }
})
