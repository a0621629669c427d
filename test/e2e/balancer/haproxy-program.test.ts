/** Tests an HAProxy whose binary is replaced while it runs, or whose limit on open files is too low. */
import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import {
  LONG_TIMEOUT_CHECK,
  loadOn,
  Tier,
  type TierAgent,
  untilReady,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { findHaproxy } from '../../../src/balancer/haproxy/index.ts'

/** Replaces a program atomically, as dpkg does. */
function install(path: string, content: Buffer | string): void {
  writeFileSync(`${path}.new`, content, { mode: 0o755 })
  renameSync(`${path}.new`, path)
}

function untilStatusHas(lb: TierAgent, pattern: RegExp) {
  return eventually(
    async () => JSON.stringify(await lb.status()),
    status => pattern.test(status),
  )
}

test.concurrent("a new HAProxy binary takes over without losing a request, and a broken binary isn't used", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const { path, version } = await findHaproxy()
  const original = readFileSync(await tier.exec('sh', '-c', 'command -v "$0"', path), 'latin1')
  const versionWith = (letter: string) => version.slice(0, -1) + letter
  const programWith = (letter: string) =>
    Buffer.from(original.replaceAll(version, versionWith(letter)), 'latin1')
  const haproxy = join(tier.directory, 'haproxy')
  install(haproxy, programWith('a'))
  let lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK, { haproxy })
  tier.backend('web-1', 2)
  await untilReady(lb, ['web-1'])
  const running = async () => (await lb.status()).balancer?.haproxy
  const untilRuns = (letter: string) =>
    eventually(running, status => status?.version === versionWith(letter))
  const load = loadOn(tier, { ratePerSecond: 20 })

  install(haproxy, '') // A shell runs an empty file without an error.
  await untilStatusHas(lb, /cannot run \S+haproxy/)
  install(haproxy, programWith('b'))
  await untilRuns('b')

  await tier.ask(lb, 'handover')
  await lb.process.exited
  install(haproxy, `#!/bin/sh\necho HAProxy version ${versionWith('c')}\ntest "$1" = -v`)
  lb = tier.startAgain('lb', 1)
  await untilStatusHas(lb, /HAProxy rejected the new configuration/)
  expect(await running()).toMatchObject({ version: versionWith('b') })

  install(haproxy, programWith('d'))
  expect(await untilRuns('d')).toMatchObject({ reloads: 1 })
  await eventually(
    () => lb.status(),
    status => !JSON.stringify(status).includes('HAProxy rejected'),
  )
  expect((await lb.status()).balancer?.drifts ?? []).toEqual([])
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0 })
})

test.concurrent('an alert reports a limit on open files that is too low for max_connections', async () => {
  await using tier = await Tier.open()
  tier.node = join(tier.directory, 'node')
  install(tier.node, `#!/bin/sh\nulimit -n 1024\nulimit -Sn 256\nexec ${process.execPath} "$@"`)
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK, { max_connections: 5_000 })
  await untilStatusHas(lb, /only 280 of the 5,?000 connections.* limited to 1,?024 open files/)
})
