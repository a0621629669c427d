// @module-tag haproxy
import { readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import type { Balancer } from '../balancer.ts'
import { classicTemplate, endAll, get, type Rig, rig, web } from '../../../../test/support/index.ts'
import { until } from '../../../../test/harness/wait.ts'

afterEach(endAll)

const ORDER = { actor: 'operator', causes: [{ what: 'a test' }] }

async function serving(made: Rig): Promise<Balancer> {
  const balancer = await made.start()
  const a = await web('127.0.198.31')
  balancer.setServers([a.server])
  await until(() => balancer.status().pools[0]?.servers[0]?.state === 'ready')
  await balancer.whenIdle()
  return balancer
}

/**
 * Kills HAProxy. The worker is killed first, because without its master it would keep responding for a
 * moment and then exit on its own.
 */
function kill({ haproxyProcess }: Rig, balancer: Balancer): void {
  for (const pid of [balancer.status().haproxy.workerPid, haproxyProcess.pid])
    process.kill(pid as number, 'SIGKILL')
}

async function answers(port: number): Promise<boolean> {
  return get(port).then(
    ({ status }) => status === 200,
    () => false,
  )
}

test('if HAProxy dies and its configuration file is broken, it restarts with the last good file', async () => {
  const made = await rig()
  const balancer = await serving(made)
  const good = await readFile(made.config.configPath, 'utf8')
  await writeFile(made.config.configPath, 'garbage\n')
  kill(made, balancer)
  await until(() => answers(made.port))
  expect(await readFile(made.config.configPath, 'utf8')).toBe(good)
  expect(await readFile(`${made.config.configPath}.edited`, 'utf8')).toBe('garbage\n')
  await until(() => balancer.status().problem === undefined)
  expect((await balancer.plan()).method).toBe('nothing')
})

test('if HAProxy dies and its configuration file is missing, it still restarts', async () => {
  const made = await rig()
  const balancer = await serving(made)
  await rm(made.config.configPath)
  kill(made, balancer)
  await until(() => answers(made.port))
})

test('if HAProxy cannot start with any file, the status shows its error message, and the next valid configuration starts it', async () => {
  const first = await rig()
  const page = join(first.config.runDir, '503.http')
  const path = join(first.config.runDir, 'own.hbs')
  await writeFile(page, 'HTTP/1.0 503 Sorry\r\n\r\nsorry\n')
  const bind = `127.0.21.1:${first.port}`
  await writeFile(path, classicTemplate({ bind, defaults: `errorfile 503 ${page}` }))
  const made = await rig({ ...first.config, template: { path } }, { port: first.port })
  const balancer = await serving(made)
  await rm(page)
  kill(made, balancer)
  await until(
    () => balancer.status().problem?.message.includes('no requests are being served') === true,
  )
  await until(() => balancer.status().problem?.message.includes(page) === true)
  expect(balancer.status().haproxy.state).toBe('unreachable')
  expect((await balancer.plan()).refusal).toContain(page)
  await expect(balancer.apply(undefined, ORDER)).rejects.toThrow(page)
  await writeFile(path, classicTemplate({ bind }))
  const outlook = await balancer.plan()
  expect(outlook).toMatchObject({
    method: 'file',
    commands: [],
    reasons: [expect.stringMatching('HAProxy is not running') as unknown],
  })
  expect(outlook.refusal).toBeUndefined()
  const receipt = await balancer.apply(undefined, { ...ORDER, expected: outlook.id })
  expect(receipt).toMatchObject({ method: 'file', reasons: outlook.reasons })
  await until(() => answers(made.port))
  await until(() => balancer.status().problem === undefined)
  expect((await balancer.plan()).method).toBe('nothing')
})
