// @module-tag haproxy
import { execFileSync } from 'node:child_process'
import { mkdtemp, open, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { get } from '../../../sandbox/drivers/get.ts'
import { until } from '../../../../test/harness/wait.ts'
import { endAll, endings, rig } from '../../../../test/support/index.ts'
import { silentLog } from '../../../base/tools/index.ts'
import { poolsOf } from '../../../../test/support/balancer-settings.ts'

afterEach(endAll)

test('the agent logs a warning if HAProxy drops access log lines', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'dropped-'))
  const accessLog = join(directory, 'pipe') // Nothing reads from this pipe, so it is full after 64 KiB.
  execFileSync('mkfifo', [accessLog])
  const pipe = await open(accessLog, 'r+')
  endings.push(
    () => pipe.close(),
    () => rm(directory, { recursive: true }),
  )
  const warnings: string[] = []
  const log = { ...silentLog, warn: (_fields: object, text: string) => void warnings.push(text) }
  const pools = poolsOf({ web: { hold: { time: '0s' } } })
  const { start, port } = await rig({ pools }, { log, accessLog })
  const balancer = await start()
  // Retry, because a busy HAProxy may respond too late.
  const sample = () => until(() => balancer.readCounters().then(Boolean, () => false))
  await sample()
  expect(warnings.join()).not.toContain('dropped log lines')

  for (let nth = 0; nth < 600; nth++) await get(`http://127.0.21.1:${port}/${'x'.repeat(200)}`)
  await sample()
  expect(warnings.join()).toContain('dropped log lines')
})
