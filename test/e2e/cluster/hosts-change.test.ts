/**
 * Checks that clients get a response when a load balancer's disk is full, or when a server's host loses
 * power.
 */
// @module-tag slow
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { curl, STATUS } from '../../support/drivers/site.ts'
import { Machines } from '../../harness/machines.ts'
import { LONG_TIMEOUT_CHECK, Tier, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

test.concurrent('a load balancer that boots with a full disk serves requests, and puts a new server in rotation', async () => {
  await using tier = await Tier.open()
  const state = join(tier.directory, 'lb/s')
  await tier.exec('sh', '-c', `mkdir -p ${state} && mount -t tmpfs -o size=4m tmpfs ${state}`)
  const first = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  tier.backend('web-1', 2)
  await untilReady(first, ['web-1'])
  await tier.signal('lb', 'TERM')
  await first.process.exited
  await tier.exec('sh', '-c', `rm -r ${tier.directory}/lb/r; cat /dev/zero >${state}/full || :`)

  const lb = tier.startAgain('lb', 1)
  tier.backend('web-2', 3)
  await Promise.race([
    untilReady(lb, ['web-1', 'web-2']),
    lb.process.exited.then(() => Promise.reject(new Error(lb.process.output))),
  ])
  expect(await curl(...STATUS, tier.site)).toBe('200 ')
  await expect(tier.ask(lb, 'doctor')).rejects.toThrow(/no space left|disk/)
})

test.concurrent('an open POST gets a 502 when its host loses power, and does not wait for timeouts.server', async () => {
  const hosts = await Machines.open([1, 2])
  await using tier = await Tier.open(hosts)
  tier.webapp = join(tier.directory, 'app.mjs')
  const onPost = `fs.appendFileSync(process.env.SERVER_LEDGER, 'begun\\n')`
  writeFileSync(
    tier.webapp,
    `import fs from 'node:fs'; import http from 'node:http'
    http.createServer(({ method }, response) => method === 'POST' ? ${onPost} : response.end()).listen(3000)`,
  )
  const pools = { web: { check: LONG_TIMEOUT_CHECK, timeouts: { server: '1h' } } }
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK, { pools })
  tier.backend('web-2', 2)
  await untilReady(lb, ['web-2'])
  const statuses = curl(...STATUS, tier.site, '--next', ...STATUS, '--data', 'x=1', tier.site)
  await eventually(
    () => tier.executed(),
    runs => runs.length === 1,
  )
  await hosts.network.cutLink(2)
  expect(await statuses).toBe('200 502 ')
})
