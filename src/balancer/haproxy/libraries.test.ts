/** Tests an HAProxy whose shared libraries are replaced while it runs. */
// @module-tag system
import { execFileSync } from 'node:child_process'
import { copyFileSync, readFileSync, renameSync } from 'node:fs'
import { basename, join } from 'node:path'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { programPath } from '../../../test/harness/programs.ts'
import { until } from '../../../test/harness/wait.ts'
import { temporaryDirectory } from '../../../test/support/drivers/site.ts'
import { endAll, get, rig, web } from '../../../test/support/index.ts'
import { systemClock } from '../../base/tools/index.ts'
import { socketPaths } from './config/config.ts'
import { queryProcesses } from './drivers/haproxy-process.ts'

afterEach(endAll)

test('HAProxy is reloaded once, without losing a request, after OpenSSL is replaced (C2)', async () => {
  const directory = temporaryDirectory()
  const linked = execFileSync('ldd', [programPath('haproxy')], { encoding: 'utf8' })
  const libraries = linked.match(/\/\S+\/lib(ssl|crypto)\.so\S*/g) ?? []
  const installLibraries = () => {
    for (const library of libraries) {
      copyFileSync(library, join(directory, 'new'))
      renameSync(join(directory, 'new'), join(directory, basename(library)))
    }
  }
  installLibraries()
  vi.stubEnv('LD_LIBRARY_PATH', directory)
  onTestFinished(() => void vi.unstubAllEnvs())
  const { start, config, port } = await rig()
  const balancer = await start()
  balancer.setServers([(await web('127.0.21.2')).server])
  await until(async () => (await get(port)).status === 200)
  const readProcesses = () => queryProcesses(socketPaths(config).master, systemClock)
  const before = await readProcesses()
  const statuses = new Set<unknown>()

  installLibraries()
  await until(async () => {
    statuses.add((await get(port)).status)
    return balancer.status().reloads > 0
  })

  const after = await readProcesses()
  const maps = readFileSync(`/proc/${after.workerPid}/maps`, 'utf8')
  expect(maps).toContain(`${directory}/libssl`)
  expect(maps).not.toMatch(/\.so\S* \(deleted\)/)
  expect(after.masterPid).toBe(before.masterPid)
  expect(balancer.status()).toMatchObject({ reloads: 1, drifts: [] })
  expect([...statuses]).toEqual([200])
})
