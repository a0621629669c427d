/**
 * Tests a pool of 2,000 servers. At that size, handmade tool chains took 5 s to apply one change, and
 * at 3,500 servers they wrote an empty file.
 */
import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { type Balancer, startBalancer } from '../../../src/balancer/haproxy/index.ts'
import type { WantedServer } from '../../../src/balancer/pool/index.ts'
import { spawnSupervise } from '../../support/index.ts'
import { Scope, silentLog, systemClock, systemRandom } from '../../../src/base/tools/index.ts'
import { programPath } from '../../harness/programs.ts'
import { eventually } from '../../harness/wait.ts'
import { settingsOf } from '../../support/balancer-settings.ts'

const run = promisify(execFile)
const COUNT = 2_000
/**
 * The port of the single listener that stands in for all servers, on the addresses 127.0.64.1 to
 * 127.0.71.250.
 */
const PORT = 21_964

function serverOf(at: number): WantedServer {
  const name = `web-${at}`
  const ip = `127.0.${64 + Math.floor(at / 250)}.${1 + (at % 250)}`
  return { pool: 'web', name, host: name, ip, port: PORT, weight: 1, state: 'ready', liveness: 'alive' }
}

async function listen(scope: Scope): Promise<void> {
  const listener = createServer(socket => socket.on('error', () => socket.destroy()).end())
  await new Promise<void>(listening => listener.listen(PORT, '0.0.0.0', listening))
  scope.defer(() => new Promise<void>(closed => listener.close(() => closed())))
}

function readyOf(balancer: Balancer): number {
  return balancer.status().pools[0]?.servers.filter(server => server.state === 'ready').length ?? 0
}

/** Returns the member name of each `server` line in the HAProxy configuration at `path`. */
function namedIn(path: string): string[] {
  const lines = readFileSync(path, 'utf8').matchAll(/^ *server slot\d+ .* # (\S+)$/gm)
  return Array.from(lines, line => line[1] ?? '')
}

test('after 2,000 servers join at once, removing one takes a few socket commands and no reload', {
  tags: 'slow',
}, async () => {
  await using scope = new Scope()
  const directory = mkdtempSync(join(tmpdir(), 'lp-'))
  scope.defer(() => rmSync(directory, { recursive: true }))
  await listen(scope)
  const haproxyProcess = spawnSupervise(silentLog)
  scope.defer(() => haproxyProcess.stop())
  const configPath = join(directory, 'haproxy.cfg')
  const config = {
    ...settingsOf({
      frontends: { www: { bind: '127.0.60.1:21960', pool: 'web' } },
      // The interval is long, because the test process responds to every health check.
      pools: { web: { check: { interval: '10s' } } },
    }),
    configPath,
    runDir: directory,
    node: { name: 'lb', ip: '127.0.60.1' },
  }
  const deps = { clock: systemClock, random: systemRandom, log: silentLog, haproxyProcess }
  const balancer = scope.use(await startBalancer(config, deps))
  const servers = Array.from({ length: COUNT }, (_, at) => serverOf(at))
  balancer.setServers(servers)
  await balancer.whenIdle()
  expect(balancer.status().problem).toBeUndefined()
  await eventually(
    () => readyOf(balancer),
    ready => ready === COUNT,
  )
  await balancer.whenIdle()
  const before = balancer.status()
  expect(before.reloads).toBeLessThanOrEqual(2) // Reloads are only needed to add slots.
  expect(namedIn(configPath).sort()).toEqual(servers.map(server => server.name).sort())

  const startedAtMs = performance.now()
  const without = servers.filter(server => server.name !== 'web-1000')
  balancer.setServers([...without, { ...serverOf(1000), liveness: 'withdrawn' }])
  await balancer.whenIdle()
  console.log(`one of ${COUNT} servers was out after ${Math.round(performance.now() - startedAtMs)} ms`)
  const after = balancer.status()
  expect(after).toMatchObject({ problem: undefined, reloads: before.reloads })
  expect(after.runtimeCommands - before.runtimeCommands).toBeLessThanOrEqual(4)
  expect(namedIn(configPath).sort()).toEqual(without.map(server => server.name).sort())
  await eventually(
    () => readyOf(balancer),
    ready => ready === COUNT - 1,
  )
  await run(programPath('haproxy'), ['-c', '-f', configPath])
})
