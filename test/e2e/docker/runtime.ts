import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer as createHttpServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest'
import { docker } from './engine.ts'
import { IMAGE } from '../../harness/docker-engine.ts'
import {
  type Clock,
  identifyProcess,
  messageOf,
  seededRandom,
  silentLog,
  systemClock,
} from '../../../src/base/tools/index.ts'
import { DockerClient } from '../../../src/base/docker/index.ts'
import type { ServiceReason } from '../../../src/host/supervisor/reason.ts'
import type { Runtime } from '../../../src/host/supervisor/runtime.ts'
import { makeServiceSpec, type ServiceSpec } from '../../../src/host/supervisor/spec.ts'
import { ContainerRuntime } from '../../../src/host/supervisor/drivers/container/container-runtime.ts'
import { toVolumeUser } from '../../../src/host/supervisor/drivers/volume-user.ts'
import { detectDataMounts, VolumeGuard } from '../../../src/host/volumes/index.ts'
import {
  buildServicePaths,
  ProcessRuntime,
} from '../../../src/host/supervisor/drivers/process/process-runtime.ts'

/** The tests that both runtimes must pass, with real processes and a real Docker daemon. */
const deps = { clock: systemClock, random: seededRandom(1), log: silentLog }
const LONG_TIMEOUT = { timeout: 50_000, interval: 10 }
const NEVER = new AbortController().signal
/** More than the number of requests that starting a container sends to Docker. */
const REQUESTS = 24

let directory: string
let runtimes: Runtime[]

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'runtime-'))
  runtimes = []
})
afterEach(async () => {
  for (const runtime of runtimes) {
    runtime.signal('SIGKILL', 'all')
    await runtime.release({ remove: true })
  }
  rmSync(directory, { recursive: true, force: true })
})

interface Agent {
  readonly runtime: Runtime
  readonly lines: string[]
  readonly reasons: ServiceReason[]
}

const KINDS = {
  process: (script: string) => makeServiceSpec('web', ['sh', '-c', script]),
  container: (script: string) => makeServiceSpec('web', ['sh', '-c', script], { image: IMAGE }),
} as const

/**
 * Creates the part of an agent that runs one service. By default, successive agents share a directory.
 */
function agentFor(
  spec: ServiceSpec,
  own = directory,
  socket = docker.socket,
  clock = systemClock,
): Agent {
  const paths = buildServicePaths('web', own, own)
  const lines: string[] = []
  const reasons: ServiceReason[] = []
  const events = {
    ending: () => undefined,
    ended: (reason: ServiceReason) => void reasons.push(reason),
    output: (line: string) => void lines.push(line),
  }
  const engine = new DockerClient(socket)
  const owner = 'configuration'
  const runtime =
    spec.image === undefined
      ? new ProcessRuntime(spec, paths, { ...deps, owner }, events, async () => {})
      : new ContainerRuntime(
          'web',
          spec,
          paths,
          {
            docker: engine,
            guard: new VolumeGuard(engine),
            volumeUserOf: each => toVolumeUser(each, socket),
          },
          { ...deps, clock, owner },
          events,
        )
  runtimes.push(runtime)
  return { runtime, lines, reasons }
}

describe.each(Object.entries(KINDS))('a %s', (_kind, specFor) => {
  test('reports its output, and then its exit status', async () => {
    const spec = specFor('echo one; echo two >&2; exit 7')
    const { runtime, lines, reasons } = agentFor(spec)
    await runtime.start(spec, NEVER)
    await vi.waitFor(() => expect(reasons).toEqual([{ code: 'exited', status: 7 }]), LONG_TIMEOUT)
    expect(lines.sort()).toEqual(['one', 'two'])
  })

  test('is terminated by the signal that it receives', async () => {
    const spec = specFor('echo up; sleep 60')
    const { runtime, lines, reasons } = agentFor(spec)
    await runtime.start(spec, NEVER)
    await vi.waitFor(() => expect(lines).toEqual(['up']), LONG_TIMEOUT)
    expect(runtime.signal('SIGKILL', 'all')).toBe(true)
    await vi.waitFor(
      () => expect(reasons).toEqual([{ code: 'killed', signal: 'SIGKILL' }]),
      LONG_TIMEOUT,
    )
    expect(runtime.signal('SIGTERM', 'main')).toBe(false)
  })

  test('can handle the stop signal', async () => {
    const spec = specFor('trap "echo bye; exit 3" TERM; echo up; while :; do sleep 0.05; done')
    const { runtime, lines, reasons } = agentFor(spec)
    await runtime.start(spec, NEVER)
    await vi.waitFor(() => expect(lines).toEqual(['up']), LONG_TIMEOUT)
    runtime.signal('SIGTERM', 'main')
    await vi.waitFor(() => expect(reasons).toEqual([{ code: 'exited', status: 3 }]), LONG_TIMEOUT)
    expect(lines).toEqual(['up', 'bye'])
  })

  test('is found by the next agent, which reads each log line once and sees it exit', async () => {
    const count = 'i=0; while [ $i -lt 200 ]; do i=$((i+1)); echo $i; sleep 0.01; done'
    // The script keeps running until it gets a signal, so that even a slow agent finds it.
    const spec = specFor(`trap over=1 TERM; ${count}; until [ "$over" ]; do sleep 0.05; done`)
    const first = agentFor(spec)
    const started = await first.runtime.start(spec, NEVER)
    first.runtime.saveRecord({ wasReady: true, mustRestart: false })
    await vi.waitFor(() => expect(first.lines.length).toBeGreaterThan(5), LONG_TIMEOUT)
    await first.runtime.release({ remove: false })
    const next = agentFor(spec)
    const found = await next.runtime.adoptRunningInstance()
    expect(found).toMatchObject({ wasReady: true, outdatedSpec: undefined })
    expect(found?.instance).toEqual(started)
    next.runtime.signal('SIGTERM', 'main')
    await vi.waitFor(() => expect(next.reasons).toHaveLength(1), LONG_TIMEOUT)
    const lines = Array.from({ length: 200 }, (_, index) => String(index + 1))
    expect([...first.lines, ...next.lines]).toEqual(lines)
  })

  test('is outdated for an agent that has a different specification', async () => {
    const spec = { ...specFor('sleep 60'), pool: 'web', port: 3000, containerPort: 80 }
    const first = agentFor(spec)
    await first.runtime.start(spec, NEVER)
    first.runtime.saveRecord({ wasReady: false, mustRestart: true })
    await first.runtime.release({ remove: false })
    const found = await agentFor({ ...spec, env: { NEW: '1' } }).runtime.adoptRunningInstance()
    expect(found).toMatchObject({ mustRestart: true, outdatedSpec: { pool: 'web', port: 3000 } })
  })

  test('is not found after it exits, and leaves only its log behind', async () => {
    const spec = specFor('echo done')
    const first = agentFor(spec)
    await first.runtime.start(spec, NEVER)
    await first.runtime.release({ remove: false })
    const next = agentFor(spec)
    await vi.waitFor(
      async () => expect(await next.runtime.adoptRunningInstance()).toBeUndefined(),
      LONG_TIMEOUT,
    )
    await next.runtime.release({ remove: true })
    const files = readdirSync(directory).filter(name => name !== 'ballast') // all services share it
    expect(files.sort()).toEqual(['web.log', 'web.log.times'])
  })

  test('whose program is missing reports the reason, as an error or in its output', async () => {
    const spec = { ...specFor(''), command: ['/no/such/program'] }
    const { runtime, lines, reasons } = agentFor(spec)
    const error = await runtime.start(spec, NEVER).then(() => undefined, messageOf)
    await vi.waitFor(() => expect(error ?? reasons[0]).toBeDefined(), LONG_TIMEOUT)
    expect(error ?? lines.join()).toMatch(/\/no\/such\/program|pid1: No such file/) // Podman omits the path
  })
})

test("the lines after a damaged line in Docker's log reach the next agent (C3)", async () => {
  const script =
    'trap "echo bye; exit 3" TERM; echo up; busybox seq 2000; echo end; while :; do sleep 0.05; done'
  const spec = KINDS.container(script)
  const { containerId } = await agentFor(spec).runtime.start(spec, NEVER)
  await runtimes.pop()?.release({ remove: false })
  const dockerLog = docker.docker(`inspect -f '{{.LogPath}}' ${containerId}`)
  await vi.waitFor(() => expect(readFileSync(dockerLog, 'latin1')).toContain('"end'), LONG_TIMEOUT)
  // Overwrite the lines 251 to 1250 with numbers, because Docker 20.10 skips up to 20,000 bad values.
  const damaged = readFileSync(dockerLog, 'latin1').replace(/\{"log":"251\\n[^]*"1250\\n.*/, lines =>
    ''.padEnd(lines.length, '1 '),
  )
  writeFileSync(dockerLog, damaged, { flag: 'r+' })
  const paths = buildServicePaths('web', directory, directory)
  writeFileSync(paths.dockerTime, '')
  writeFileSync(paths.log, '')

  const { runtime, reasons } = agentFor(spec)
  await runtime.adoptRunningInstance()
  const readLines = () => readFileSync(paths.log, 'utf8').trimEnd().split('\n')
  await vi.waitFor(() => expect(readLines()).toContain('end'), LONG_TIMEOUT)
  runtime.signal('SIGTERM', 'main')

  await vi.waitFor(() => expect(reasons).toEqual([{ code: 'exited', status: 3 }]), LONG_TIMEOUT)
  const numbers = Array.from({ length: 2_000 }, (_, index) => String(index + 1))
  expect(readLines()).toEqual(['up', ...numbers.toSpliced(250, 1_000), 'end', 'bye'])
})

test('a container that someone else restarts is treated as exited, because its address may have changed', {
  tags: 'slow',
}, async () => {
  const spec = KINDS.container('echo up; sleep 60')
  const { runtime, lines, reasons } = agentFor(spec)
  const { containerId: id } = await runtime.start(spec, NEVER)
  await vi.waitFor(() => expect(lines).toEqual(['up']), LONG_TIMEOUT)
  docker.docker(`restart -t 0 ${id}`)
  await vi.waitFor(() => expect(reasons).toHaveLength(1), LONG_TIMEOUT)
  await runtime.prepare?.(spec, false, NEVER)
  await runtime.start(spec, NEVER)
  expect(docker.docker('ps -aq --no-trunc')).toBe(id)
})

test('a database server does not start if another program has already started one on its volume', async () => {
  const volume = 'pg:/var/lib/postgresql/data'
  const script = 'sleep 60; postgres'
  docker.docker(`run -d --name old -v ${volume} ${IMAGE} sh -c '${script}'`)
  const settings = { ...KINDS.container(script), volumes: [volume] }
  const spec = { ...settings, mounts: detectDataMounts({ command: script, volumes: [volume] }) }
  await expect(agentFor(spec).runtime.start(spec, NEVER)).rejects.toThrow(
    'the container old runs a database server',
  )
})

test("a container with new settings inherits its image's volume if that holds data, and starts after the old one stops", async () => {
  docker.docker(`import -c 'VOLUME /data /tmp' ${docker.directory}/image.tar with-volumes`)
  const run = async (script: string) => {
    const spec = {
      ...KINDS.container(`${script}; echo /data/* /tmp/*; sleep 60`),
      image: 'with-volumes',
    }
    const { runtime, lines, reasons } = agentFor(spec)
    await runtime.prepare?.(spec, true, NEVER)
    await runtime.start(spec, NEVER)
    await vi.waitFor(() => expect(lines).toHaveLength(1), LONG_TIMEOUT)
    const stopsFirst = await runtime.mustStopFirst?.(spec, true)
    runtime.signal('SIGKILL', 'all')
    await vi.waitFor(() => expect(reasons).toHaveLength(1), LONG_TIMEOUT)
    await runtime.release({ remove: true })
    return [...lines, stopsFirst]
  }
  expect(await run(': >/tmp/a')).toEqual(['/data/* /tmp/a', false])
  expect(await run(': >/data/b')).toEqual(['/data/b /tmp/*', true])
  expect(await run(':')).toEqual(['/data/b /tmp/*', true])
})

test('a hanging health check is stopped at its timeout, so that the next one can succeed', async () => {
  const healthcheck = { test: ['CMD', 'sleep', '60'], timeout: 200 }
  const spec = { ...KINDS.container('sleep 60'), healthcheck }
  const { runtime } = agentFor(spec)
  await runtime.start(spec, NEVER)
  expect(await runtime.findReadinessProblem()).toBe('its health check did not finish within 0.2 s')
})

test('an expired registry login produces an error with advice', async () => {
  const logins = new Set<string | undefined>()
  const registry = createHttpServer(({ headers }, response) => {
    logins.add(headers.authorization)
    response.writeHead(401, { 'www-authenticate': 'Basic realm="test"' }).end()
  })
  await new Promise<void>(resolve => void registry.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => void registry.close())
  const host = `127.0.0.1:${(registry.address() as AddressInfo).port}`
  docker.docker(`tag ${IMAGE} ${host}/shop`)
  const newest = { ...KINDS.container('exit 1'), image: `${host}/shop`, pull_policy: 'always' } as const
  const { runtime } = agentFor(newest)
  vi.stubEnv('DOCKER_CONFIG', directory)
  onTestFinished(() => void vi.unstubAllEnvs())
  // These three lengths cover every kind of base64 padding.
  for (const auth of ['me:1', 'me:12', 'me:123'].map(btoa)) {
    writeFileSync(join(directory, 'config.json'), JSON.stringify({ auths: { [host]: { auth } } }))
    await expect(runtime.prepare?.(newest, true, NEVER)).rejects.toThrow(`docker login ${host}`)
    expect(logins).toContain(`Basic ${auth}`)
  }
})

/**
 * Starts a proxy for Docker's socket that fails permanently after `lastRequest` requests, as if the
 * agent had been killed at that point.
 */
async function breakingSocket(
  directory: string,
  lastRequest: number,
): Promise<{ path: string; isBroken: () => boolean; break: () => void }> {
  const path = join(directory, 'socket')
  const sockets = new Set<Socket>()
  let requests = 0
  const proxy = createServer(client => {
    sockets.add(client.on('error', () => undefined))
    if (++requests > lastRequest) return sockets.forEach(socket => socket.destroy())
    const engine = connect(docker.socket).on('error', () => undefined)
    sockets.add(engine)
    client.pipe(engine).pipe(client)
  })
  await new Promise<void>(resolve => void proxy.listen(path, resolve))
  onTestFinished(() => void proxy.close())
  const breakNow = () => {
    requests = lastRequest + 1
    for (const socket of sockets) socket.destroy()
  }
  return { path, isBroken: () => requests > lastRequest, break: breakNow }
}

test.for(['SIGKILL', 'SIGTERM'] as const)(
  'a container receives %s while Docker is not responding, so that the agent can exit (O30)',
  async signal => {
    const way = await breakingSocket(directory, 1_000)
    const spec = KINDS.container('trap exit TERM; sleep 600 & wait')
    const quickClock: Clock = {
      ...systemClock,
      nowMs: () => systemClock.nowMs() * 20,
      after: (delayMs, callback) => systemClock.after(delayMs / 20, callback),
    }
    const { runtime, reasons } = agentFor(spec, directory, way.path, quickClock)
    const { pid } = await runtime.start(spec, NEVER)
    way.break()
    runtime.signal(signal, 'all')
    if (signal === 'SIGKILL')
      await vi.waitFor(() => expect(reasons).toEqual([{ code: 'killed', signal }]), LONG_TIMEOUT)
    await vi.waitFor(() => expect(identifyProcess(pid)).toBeUndefined(), LONG_TIMEOUT)
  },
)

test('the next agent recovers, no matter which Docker request a killed agent sent last', {
  tags: 'slow',
}, async () => {
  const spec = KINDS.container('echo up; sleep 60')
  const test = async (lastRequest: number): Promise<boolean> => {
    const own = join(directory, String(lastRequest))
    mkdirSync(own)
    const { path, isBroken } = await breakingSocket(own, lastRequest)
    const killed = agentFor(spec, own, path)
    void killed.runtime.start(spec, NEVER).catch(() => undefined)
    await vi.waitFor(() => expect(isBroken() || killed.lines.length > 0).toBe(true), LONG_TIMEOUT)
    const next = agentFor(spec, own)
    if ((await next.runtime.adoptRunningInstance()) === undefined) await next.runtime.start(spec, NEVER)
    await vi.waitFor(() => expect([...killed.lines, ...next.lines]).toContain('up'), LONG_TIMEOUT)
    // Only count running containers. A container that was created but never started may be left over,
    // until the next start removes it.
    const running = () => docker.docker(`ps -q --filter label=muster.agent=${own}`)
    expect(running().split('\n')).toHaveLength(1)
    next.runtime.signal('SIGKILL', 'all')
    await vi.waitFor(() => expect([next.reasons.length, running()]).toEqual([1, '']), LONG_TIMEOUT)
    return isBroken()
  }
  const areBroken = await Promise.all(Array.from({ length: REQUESTS }, (_, index) => test(index)))
  expect([areBroken[0], areBroken.at(-1)]).toEqual([true, false]) // the last one was not killed
})
