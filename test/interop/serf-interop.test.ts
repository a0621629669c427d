import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { promisify } from 'node:util'
import { afterEach, expect, test } from 'vitest'
import { silentLog, systemClock, systemRandom } from '../../src/base/tools/index.ts'
import { Keyring } from '../../src/gossip/memberlist/index.ts'
import { type Serf, type SerfConfig, type SerfEvent, startSerf } from '../../src/gossip/serf/index.ts'
import { until } from '../harness/wait.ts'

/**
 * The real Serf binary. These tests run Muster and Serf agents in one cluster on loopback, and fail
 * with an explanation unless the packages `serf` and `util-linux` are installed.
 */
const SERF = '/usr/bin/serf'
const KEY = 'AAECAwQFBgcICQoLDA0ODw=='
const run = promisify(execFile)
const endings: (() => unknown)[] = []
let hosts = 10

afterEach(async () => {
  for (const end of endings.splice(0).reverse()) await end()
})

interface RealAgent {
  at: string
  rpc: string
  pid: number
  child: ChildProcess
  output: () => string
  command(...args: string[]): Promise<string>
}

function nextIp(): string {
  return `127.0.11.${hosts++}`
}

async function realSerf(name: string, ...args: string[]): Promise<RealAgent> {
  const ip = nextIp()
  const at = `${ip}:17946`
  const rpc = `${ip}:17373`
  const common = [
    'agent',
    '-node',
    name,
    '-bind',
    at,
    '-rpc-addr',
    rpc,
    '-profile',
    'local',
    '-log-level',
    'debug',
  ]
  const child = spawn('setpriv', ['--pdeathsig', 'KILL', SERF, ...common, ...args], {
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  let output = ''
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', chunk => (output = `${output}${chunk}`.slice(-50_000)))
  const exited = new Promise(resolve => child.once('exit', resolve).once('error', resolve))
  endings.push(() => {
    child.kill('SIGKILL')
    return exited
  })
  const command = async (verb: string, ...rest: string[]) =>
    (await run(SERF, [verb, `-rpc-addr=${rpc}`, ...rest], { timeout: 15_000 })).stdout
  await until(async () => {
    try {
      return (await command('members')).includes(name)
    } catch {
      return false
    }
  }, `serf (Debian package serf) answers: ${output}`)
  return {
    at,
    rpc,
    pid: child.pid as number,
    child,
    output: () => output,
    command: command as RealAgent['command'],
  }
}

async function ours(
  name: string,
  more: Partial<SerfConfig> = {},
): Promise<{ serf: Serf; events: SerfEvent[]; at: string }> {
  const bind = { ip: nextIp(), port: 17946 }
  const config = { name, bind, profile: 'local', tags: { role: 'backend' }, ...more } as const
  const serf = await startSerf(config, { clock: systemClock, random: systemRandom, log: silentLog })
  const events: SerfEvent[] = []
  serf.onEvent(event => events.push(event))
  endings.push(() => serf.stop())
  return { serf, events, at: `${bind.ip}:${bind.port}` }
}

const statusOf = (serf: Serf, name: string) =>
  serf.members().find(member => member.name === name)?.status
const lineOf = async (agent: RealAgent, name: string) =>
  (await agent.command('members')).split('\n').find(line => line.startsWith(`${name} `)) ?? ''

for (const encrypted of [false, true]) {
  const how = encrypted ? 'with a key' : 'without a key'
  const args = encrypted ? ['-encrypt', KEY] : []
  const more = () => (encrypted ? { keyring: new Keyring([Buffer.from(KEY, 'base64')]) } : {})

  test(`a Serf agent that we join ${how} sees our tags, sees them change and sees us leave`, async () => {
    const real = await realSerf('real', '-tag', 'dc=lausanne', ...args)
    const { serf } = await ours('muster', more())
    expect(await serf.join([real.at])).toMatchObject({ contacted: 1, errors: [] })
    expect(serf.members().find(m => m.name === 'real')).toMatchObject({
      status: 'alive',
      tags: { dc: 'lausanne' },
    })
    await until(async () => /alive +role=backend/.test(await lineOf(real, 'muster')), 'tags there')
    await serf.setTags({ role: 'backend', 'pool.web': '3000' }, { directTo: ['real'] })
    await until(async () => (await lineOf(real, 'muster')).includes('pool.web=3000'), 'new tags there')
    await serf.leave()
    expect(serf.state()).toBe('left')
    await until(async () => /left/.test(await lineOf(real, 'muster')), 'left there')
  })

  test(`we see the tag change of a Serf agent that joins us ${how}, and events and queries pass both ways`, async () => {
    const { serf, events, at } = await ours('muster', more())
    const real = await realSerf('real', ...args)
    serf.onEvent(event => {
      if (event.kind === 'query')
        void event.respond(Buffer.from(`hello ${Buffer.from(event.payload).toString()}`))
    })
    const join = () => real.command('join', at)
    await until(
      () =>
        join().then(
          () => true,
          () => false,
        ),
      'join answered',
    )
    await until(() => statusOf(serf, 'real') === 'alive', 'joined here')
    await real.command('tags', '-set', 'role=web')
    await until(() => serf.members().some(m => m.tags['role'] === 'web'), 'tag here')
    await real.command('event', '-coalesce=false', 'deploy', 'v1')
    await until(() => events.some(e => e.kind === 'user' && e.name === 'deploy'), 'event here')
    await serf.sendUserEvent('reload', Buffer.from('p'), false)
    await until(() => real.output().includes('reload'), 'event there')
    await until(async () => {
      const text = await real.command('query', '-tag', 'role=^back', '-timeout', '1s', 'load', 'you')
      return ["Ack from 'muster'", "Response from 'muster': hello you"].every(line =>
        text.includes(line),
      )
    }, 'query answered')
    const acks: string[] = []
    const query = await serf.query({
      name: '_serf_ping',
      payload: new Uint8Array(0),
      wantAck: true,
      timeoutMs: 5000,
    })
    for await (const response of query) {
      acks.push(response.from)
      if (acks.length === 2) break
    }
    expect(acks.sort()).toEqual(['muster', 'real'])
    if (!encrypted) return
    const keys = () => real.command('keys', '-list').catch(() => '') // the command fails if a response is lost
    await until(async () => (await keys()).includes('2/2'), 'both keys')
  })
}

test('a Serf agent is shown as left after leaving, as failed after being killed, and as left after a force-leave', async () => {
  const { serf, events, at } = await ours('muster')
  // With `-join`, an agent exits if the response is late.
  const joining = ['-retry-join', at, '-retry-interval', '1s']
  const leaver = await realSerf('leaver', ...joining)
  const victim = await realSerf('victim', ...joining)
  await until(
    () => statusOf(serf, 'leaver') === 'alive' && statusOf(serf, 'victim') === 'alive',
    'both here',
  )
  await leaver.command('leave')
  await until(() => statusOf(serf, 'leaver') === 'left', 'left here')
  victim.child.kill('SIGKILL')
  await until(() => statusOf(serf, 'victim') === 'failed', 'failed here')
  await serf.forceLeave('victim')
  expect(statusOf(serf, 'victim')).toBe('left')
  expect(events.flatMap(e => (e.kind === 'member-failed' ? e.members.map(m => m.name) : []))).toEqual([
    'victim',
  ])
})

test('if a Serf agent force-leaves a live Muster agent, Muster refutes it and is seen as alive again', async () => {
  const real = await realSerf('real')
  const { serf } = await ours('muster')
  // Serf broadcasts a force-leave only if another member is alive, and the target already counts as
  // leaving.
  const third = await ours('third')
  await serf.join([real.at])
  await third.serf.join([real.at])
  await until(async () => /alive/.test(await lineOf(real, 'third')), 'the third there')
  await until(async () => /alive/.test(await lineOf(real, 'muster')), 'seen there')
  await real.command('force-leave', 'muster')
  await until(async () => /alive/.test(await lineOf(real, 'muster')), 'refuted there')
  expect(serf.local().status).toBe('alive')
})
