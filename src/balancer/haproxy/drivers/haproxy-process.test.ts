// @module-tag haproxy
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { silentLog, sleep, systemClock } from '../../../base/tools/index.ts'
import { type BalancerConfig, socketPaths } from '../config/config.ts'
import { buildHaproxySpec } from '../start.ts'
import { findHaproxy, parseProcesses, reload, queryProcesses } from './haproxy-process.ts'
import { askMaster } from './runtime-socket.ts'
import { settingsOf } from '../../../../test/support/balancer-settings.ts'
import { spawnSupervise } from '../../../../test/support/index.ts'

const endings: (() => Promise<unknown>)[] = []
afterEach(async () => {
  for (const ending of endings.splice(0).reverse()) await ending()
})

const HEAD = '#<PID>          <type>          <reloads>       <uptime>        <version>\n'

test('the serving worker is the one that responds, not a listed worker that is still loading its configuration', () => {
  const loading = `${HEAD}20239           master          3 [failed: 0]   0d00h00m01s     3.2.26-1
# workers
20252           worker          0               0d00h00m00s     3.2.26-1
# old workers
20245           worker          1               0d00h00m02s     3.2.26-1
20241           worker          2               0d00h00m09s     3.2.26-1
`
  expect(parseProcesses(loading, 'Name: HAProxy\nPid: 20245\n')).toEqual({
    masterPid: 20_239,
    failedReloads: 0,
    workerPid: 20_245,
    oldWorkerPids: [20_241],
  })
})

test('there is no serving worker until the first worker has loaded its configuration', () => {
  const text = `${HEAD}20239           master          0 [failed: 0]   0d00h00m01s     2.6.12\n# workers\n# programs\n`
  const processes = parseProcesses(text, "Can't find the target PID matching the prefix '@1'\n")
  expect(processes).toMatchObject({ masterPid: 20_239, workerPid: undefined, oldWorkerPids: [] })
})

test('a failed reload is reported immediately, the old worker keeps serving, and the next reload succeeds', async () => {
  const { socket, configPath, text } = await startHaproxy()
  const look = () => queryProcesses(socket, systemClock)
  const { workerPid: first } = await look()
  await writeFile(configPath, `${text}nonsense\n`)
  for (let i = 0; i < 2; i++) {
    // This error shows that the reload didn't just time out.
    await expect(reload(socket, systemClock)).rejects.toThrow('could not load')
    expect(await look()).toMatchObject({ workerPid: first, oldWorkerPids: [] })
  }
  await writeFile(configPath, text)
  const second = await reload(socket, systemClock)
  expect(second).not.toBe(first)
  expect((await look()).workerPid).toBe(second)
})

test('a query to a worker that has exited returns immediately, even if HAProxy keeps the connection open', async () => {
  const { socket } = await startHaproxy()
  const response = await askMaster(socket, '@!99999999 show stat', {
    timeoutMs: 5_000,
    clock: systemClock,
  })
  expect(response).toContain("Can't find the target PID")
})

/** Starts a real HAProxy, and waits until its worker is serving. */
async function startHaproxy(): Promise<{ socket: string; configPath: string; text: string }> {
  const directory = await mkdtemp(join(tmpdir(), 'mh-'))
  const haproxyProcess = spawnSupervise(silentLog)
  endings.push(
    () => rm(directory, { recursive: true }),
    () => haproxyProcess.stop(),
  )
  const configPath = join(directory, 'haproxy.cfg')
  const text = `global\n  stats socket ${join(directory, 'admin')} mode 600 level admin\n`
  await writeFile(configPath, text)
  const config: BalancerConfig = {
    configPath,
    runDir: directory,
    ...settingsOf({ frontends: {}, pools: {} }),
    node: { name: 'lb-1', ip: '127.0.0.1' },
  }
  await haproxyProcess.start(buildHaproxySpec(config, (await findHaproxy()).path))
  const socket = socketPaths(config).master
  const isUp = () =>
    queryProcesses(socket, systemClock).then(
      processes => processes.workerPid !== undefined,
      () => false,
    )
  while (!(await isUp())) await sleep(systemClock, 5)
  return { socket, configPath, text }
}
