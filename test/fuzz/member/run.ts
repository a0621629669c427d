/**
 * Lets a hostile member attack real agents under load, and then recovers the cluster as described under
 * "If a key was stolen" in docs/guides/keys.md.
 */
import { fork } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { messageOf, poll } from '../../../src/base/tools/index.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import { getLocalReplicas } from '../../../src/cluster/tags/index.ts'
import {
  LONG_TIMEOUT_CHECK,
  loadOn,
  poolOf,
  readyIn,
  CLUSTER_KEY,
  Tier,
  type TierAgent,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import type { Attack } from './hostile-member.ts'
import type { AttackOrder } from './process.ts'
import { SILENCE_MS_MAX, timeSilence } from './silence.ts'

const MEMORY_GROWTH_MAX = 2
const NAMES = ['lb', 'web-2', 'web-3']

export interface AttackConfig {
  readonly seconds: number
  readonly seed: number
  readonly attacks: readonly Attack[]
  /** Ends the attack early. */
  readonly signal: AbortSignal
  readonly say: (line: string) => void
}

/**
 * Runs the attack and returns what went wrong. `limits` lists the exceeded limits on response time and
 * memory, which also depend on the machine.
 */
export async function runHostileMember(
  config: AttackConfig,
): Promise<{ faults: string[]; limits: string[] }> {
  useEnvironmentOfUnit()
  await using tier = await Tier.open()
  const agents = [tier.balancer({}, {}, LONG_TIMEOUT_CHECK), startHost(tier, 2), startHost(tier, 3)]
  await eventually(
    () => readyIn(agents[0] as TierAgent),
    ready => ready.length === 2,
  )
  await using load = loadOn(tier)
  // Make each agent load the code that it would already have loaded in a cluster that is in use.
  for (const agent of agents) await tier.ask(agent, 'status')
  const watches = await attack(tier, agents, config)
  await load.stop()
  const limits = watches.flatMap(({ name, silenceMs, wallMsMax, firstMib, mibMax }) => {
    config.say(
      `${name}: silent for at most ${silenceMs} ms (${wallMsMax} ms with the waits for a CPU); memory from ${firstMib} to at most ${mibMax} MiB`,
    )
    return [
      ...(silenceMs > SILENCE_MS_MAX ? [`${name} did not answer for ${silenceMs} ms`] : []),
      ...(mibMax >= MEMORY_GROWTH_MAX * firstMib ? [`${name} has doubled its memory`] : []),
    ]
  })
  const crashed = watches.filter(({ hasEnded }) => hasEnded)
  const faults = crashed.map(({ name, output }) => `${name} has crashed:\n${output}`)
  if (crashed.length === 0)
    await recover(tier, agents, config.say).catch(failure => faults.push(messageOf(failure)))
  return { faults, limits }
}

/**
 * Gives the agents the environment variables from `muster.service`, as on a real host, because one of
 * them affects memory use.
 */
function useEnvironmentOfUnit(): void {
  const unit = new URL('../../../examples/service-managers/muster.service', import.meta.url)
  for (const [, name = '', value] of readFileSync(unit, 'utf8').matchAll(/^Environment=(\w+)=(.*)$/gm))
    process.env[name] = value
}

function startHost(tier: Tier, host: number): TierAgent {
  const name = `web-${host}`
  const { web } = tier.services(name, host) as { web: { env: object } }
  // Any member can scale the service, so without a limit the replicas would overload the machine that
  // is being measured.
  const scale = { min: 2, max: 4, max_per_host: 4 }
  const services = {
    web: { ...web, env: { ...web.env, PORT: undefined }, port: 'auto', scale },
  }
  return tier.muster(name, host, { cluster: { join: [tier.gossip(1)] }, services })
}

async function attack(tier: Tier, agents: readonly TierAgent[], config: AttackConfig) {
  const addressOf = (host: number) => ({ ip: tier.ip(host), port: tier.ports.gossip })
  const order: AttackOrder = {
    key: Buffer.from(CLUSTER_KEY, 'base64'),
    address: addressOf(9),
    victims: new Map(NAMES.map((name, index) => [name, addressOf(index + 1)])),
    seed: config.seed,
    attacks: config.attacks,
  }
  const file = new URL('./process.ts', import.meta.url)
  const member = fork(file, { execArgv: ['--import', 'tsx'], serialization: 'advanced' })
  try {
    member.send(order)
    await once(member, 'message')
    const watches = await Promise.all(agents.map(agent => watch(agent, config)))
    member.send('counts')
    const [counts] = (await once(member, 'message')) as [Record<string, number>]
    const sent = Object.entries(counts).map(([kind, count]) => `${count} ${kind}`)
    config.say(`sent ${sent.join(', ')}`)
    return watches
  } finally {
    member.kill('SIGKILL')
  }
}

/** Polls an agent, and records its longest unresponsive period and its peak memory use. */
async function watch(agent: TierAgent, { seconds, signal }: AttackConfig) {
  let hasEnded = false
  void agent.process.exited.then(() => (hasEnded = true))
  const pid = pidOf(agent)
  const firstMib = await memoryMibOf(pid)
  let silenceMs = 0
  let wallMsMax = 0
  let mibMax = firstMib
  let readSilence: ReturnType<typeof timeSilence> | undefined
  const look = async () => {
    readSilence ??= timeSilence(pid)
    const response = await apiRequest(agent.socket, 'GET /v1/version').catch(() => undefined)
    const { ownMs, wallMs } = readSilence()
    // Only a successful response resets the stopwatch, so it keeps running after a timeout or an error.
    if (response !== undefined) readSilence = undefined
    silenceMs = Math.max(silenceMs, ownMs)
    wallMsMax = Math.max(wallMsMax, wallMs)
    mibMax = Math.max(mibMax, await memoryMibOf(pid).catch(() => 0))
    return hasEnded
  }
  await poll(look, { pauseMs: 100, timeoutMs: seconds * 1_000, signal })
  return {
    name: agent.name,
    silenceMs,
    wallMsMax,
    firstMib,
    mibMax,
    hasEnded,
    output: agent.process.output.slice(-3_000),
  }
}

async function memoryMibOf(pid: number): Promise<number> {
  const status = await readFile(`/proc/${pid}/status`, 'utf8')
  return Math.round(Number(/VmRSS:\s*(\d+)/.exec(status)?.[1] ?? 0) / 1024)
}

/**
 * Returns the agent's PID in this process's namespace. An agent that runs in its own namespace is the
 * child of `nsenter`.
 */
function pidOf({ process: { identity } }: TierAgent): number {
  const isEntering = readFileSync(`/proc/${identity.pid}/comm`, 'utf8').startsWith('nsenter')
  return isEntering
    ? Number(readFileSync(`/proc/${identity.pid}/task/${identity.pid}/children`, 'utf8'))
    : identity.pid
}

/**
 * Replaces the cluster key on all hosts. Then checks that no trace of the attacker remains, and that a
 * drain and a restart work.
 */
async function recover(
  tier: Tier,
  agents: readonly TierAgent[],
  say: (line: string) => void,
): Promise<void> {
  const key = randomBytes(32).toString('base64')
  const next: TierAgent[] = []
  for (const agent of agents.toReversed()) {
    const path = join(agent.directory, 'muster.yaml')
    writeFileSync(path, readFileSync(path, 'utf8').replace(CLUSTER_KEY, key))
    await tier.ask(agent, 'handover')
    await agent.process.exited
    next.unshift(tier.startAgain(agent.name, NAMES.indexOf(agent.name) + 1))
  }
  const [lb] = next as [TierAgent]
  await eventually(
    () => poolOf(lb),
    servers =>
      servers.length >= 2 &&
      servers.every(({ name, state }) => /^web-[23]/.test(name) && state === 'ready'),
  )
  for (const agent of next)
    await eventually(
      () => tier.ask(agent, 'doctor'),
      () => true,
    )
  const { members } = await apiRequest(lb.socket, 'GET /v1/members')
  if (members.length !== NAMES.length) throw new Error(`${members.length} members remain`)
  // Wait for the extra replicas that the attacker requested to stop, because they fill the hosts.
  await eventually(
    async () => ({ servers: await poolOf(lb), scale: (await lb.status()).scale?.[0] }),
    ({ servers, scale }) =>
      servers.length === scale?.desired && scale.serving === scale.desired && scale.starting === 0,
  )
  // A replica that has left the pool keeps its slot until its process exits.
  await eventually(
    () => apiRequest(lb.socket, 'GET /v1/members'),
    ({ members }) =>
      members.some(
        member => member.name === 'web-3' && getLocalReplicas(member).get('web')?.capacity === 1,
      ),
  )
  await tier.ask(lb, 'drain', 'web-2')
  await tier.ask(lb, 'drain', '--undo', 'web-2')
  await tier.ask(lb, 'restart', 'web', '--all-hosts')
  say('after the guide for a theft: doctor passes on each host, and a drain and a restart work')
}
