/**
 * Runs `muster logs -f --all-hosts` across three hosts, while a service, an agent and a network link
 * fail.
 */
// @module-tag slow
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type { HostLine } from '../../../src/cli/client/log-source.ts'
import { Machines } from '../../harness/machines.ts'
import { MUSTER } from '../../harness/programs.ts'
import { linesOf, Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/** A service that prints its PID and a counter 20 times a second. */
const TALKER = `let n = 0; setInterval(() => console.log(process.pid, ++n), 50)`
const services = { web: { command: [process.execPath, '-e', TALKER], restart: { min: '100ms' } } }
const encrypt = Buffer.alloc(32, 7).toString('base64')

/**
 * Runs `muster logs -f --all-hosts` against this agent, as an operator would, and collects the output.
 */
function followLogs(tier: Tier, { socket }: TierAgent) {
  const options = ['-f', '--all-hosts', '--since', '1h', '-o', 'json', '--socket', socket]
  const { child } = tier.run('follower', [process.execPath, MUSTER, 'logs', 'web', ...options])
  const lines: HostLine[] = []
  let rest = ''
  let messages = ''
  child.stdout?.on('data', (chunk: Buffer) => {
    const texts = (rest + chunk.toString()).split('\n')
    rest = texts.pop() ?? ''
    lines.push(...texts.map(text => JSON.parse(text) as HostLine))
  })
  child.stderr?.on('data', (chunk: Buffer) => {
    messages += chunk.toString()
  })
  const linesFrom = (node: string) => lines.filter(line => line.node === node).map(({ line }) => line)
  return { linesFrom, messages: () => messages }
}

test('logs -f --all-hosts shows every line from three hosts exactly once, and catches up after an outage', async () => {
  const hosts = await Machines.open([1, 2, 3])
  await using tier = await Tier.open(hosts)
  const agents = [1, 2, 3].map(host => {
    const cluster = { profile: 'local', encrypt, join: host === 1 ? [] : [tier.gossip(1)] }
    const more = host === 3 ? { api: { command: 'echo ready; sleep 1000' } } : {}
    return tier.muster(`host-${host}`, host, { cluster, services: { ...services, ...more } })
  })
  const written = (host: number) => linesOf(join(tier.directory, `host-${host}`, 's/services/web.log'))
  const [first, second] = agents as [TierAgent, TierAgent]
  await eventually(
    () => first.status(),
    ({ members }) => members.alive === 3,
  )
  const hint =
    'host-1 has no service "api"; its services are: web. It runs on host-3; to see those logs, add --all-hosts'
  await eventually(
    () => tier.ask(first, 'logs', 'api').then(() => '', String),
    failure => failure.includes(hint),
  )
  await eventually(
    () => tier.ask(first, 'logs', 'api', '--all-hosts'),
    text => / host-3 +ready$/.test(text),
  )
  const follower = followLogs(tier, first)
  const untilShown = async (host: number) => {
    const newest = await eventually(() => written(host).at(-1) ?? '', Boolean)
    const shown = () => follower.linesFrom(`host-${host}`)
    return eventually(shown, lines => lines.includes(newest))
  }
  await Promise.all([1, 2, 3].map(untilShown))
  await eventually(
    () => [1, 2, 3].map(host => follower.linesFrom(`host-${host}`).length),
    counts => counts.every(count => count > 30),
  )

  await tier.signal(Number(written(1).at(-1)?.split(' ')[0]), 'KILL')
  await second.process.killAndWait('SIGKILL')
  await hosts.network.cutLink(3)
  await eventually(follower.messages, text => text.includes('host-2') && text.includes('host-3'))
  const runsOnFirst = () => new Set(written(1).map(line => line.split(' ')[0])).size
  await eventually(runsOnFirst, runs => runs > 1)
  await untilShown(1)
  tier.startAgain('host-2', 2)
  await hosts.network.healLink(3)
  await Promise.all([1, 2, 3].map(untilShown))

  for (const host of [1, 2, 3]) {
    const shown = follower.linesFrom(`host-${host}`)
    expect(shown).toEqual(written(host).slice(0, shown.length))
  }
  expect(follower.messages().match(/does not answer|is not responding/g)).toHaveLength(2)
  expect(runsOnFirst()).toBe(2) // The killed service was restarted once.
})
