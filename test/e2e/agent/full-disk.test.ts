import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import { get } from '../../../src/sandbox/drivers/get.ts'
import { Tier } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'

/** An application that logs 20 kB for each request, and responds with 500 if it can't write the log. */
const APP = `require('http').createServer((q, a) => {
  try { require('fs').writeFileSync(1, ('x'.repeat(999) + '\\n').repeat(20)) } catch { a.statusCode = 500 }
  a.end()
}).listen(3000, process.argv[2])`

test('a service can still write its log on a full disk, and `muster doctor` and `muster status` report the disk', async () => {
  await using tier = await Tier.open()
  const state = join(tier.directory, 'web-1/s')
  const app = join(tier.directory, 'app.cjs')
  await tier.exec('sh', '-c', `mkdir -p ${state} && mount -t tmpfs -o size=4m tmpfs ${state}`)
  writeFileSync(app, APP)
  const web = { command: [process.execPath, app, tier.ip(1)], port: 3000 }
  const agent = tier.muster('web-1', 1, { services: { web } })
  const untilReserved = () =>
    eventually(
      () => tier.exec('stat', '-c', '%b', `${state}/services/web.log`),
      blocks => Number(blocks) * 512 >= 2 ** 20,
    )
  await eventually(
    () => agent.status(),
    ({ services }) => services[0]?.state === 'ready',
  )
  await untilReserved()
  await tier.exec('sh', '-c', `cat /dev/zero >${state}/filler || :`)
  await expect(tier.ask(agent, 'doctor')).rejects.toThrow(`the disk that contains ${state} is full`)
  expect(await tier.ask(agent, 'status')).toContain(`the disk that contains ${state} is full`)

  for (let count = 0; count < 20; count++)
    expect((await get(`http://${tier.ip(1)}:3000/`)).status).toBe(200)
  // The service can log far more than the reserved space, because the oldest lines are deleted to make
  // room.
  for (let count = 0; count < 140; count++)
    await eventually(
      () => get(`http://${tier.ip(1)}:3000/`),
      ({ status }) => status === 200,
    )
})

test('a replica that starts on a full disk gets space for its log', async () => {
  await using tier = await Tier.open()
  const state = join(tier.directory, 'web-1/s')
  await tier.exec('sh', '-c', `mkdir -p ${state} && mount -t tmpfs -o size=24m tmpfs ${state}`)
  const jobs = { command: ['sh', '-c', 'echo started; exec sleep 600'], scale: 1 }
  const agent = tier.muster('web-1', 1, { services: { jobs } })
  await eventually(
    () => tier.exec('du', '-sm', state),
    mib => Number.parseInt(mib, 10) > 11,
  )
  await tier.exec('sh', '-c', `cat /dev/zero >${state}/filler || :`)
  await tier.ask(agent, 'scale', 'jobs', '2')
  await agent.process.untilOutput('jobs.2: started')
})

test("a load balancer with a full disk doesn't claim that its access log is complete (O56)", async () => {
  await using tier = await Tier.open()
  const state = join(tier.directory, 'lb/s')
  await tier.exec('sh', '-c', `mkdir -p ${state} && mount -t tmpfs -o size=48m tmpfs ${state}`)
  const { socket } = tier.balancer()
  const ask = () =>
    apiRequest(socket, 'POST /internal/probe-log', { body: { marks: [], agoMs: 1_000 } })
  await eventually(ask, ({ isComplete }) => isComplete)
  // The agent frees reserved space for new logs, so keep filling the disk.
  const fillAndAsk = () => tier.exec('sh', '-c', `cat /dev/zero >>${state}/filler || :`).then(ask)
  await eventually(fillAndAsk, ({ isComplete }) => !isComplete)
})

test('a log sink receives the access log even when the disk is full', { tags: 'slow' }, async () => {
  await using tier = await Tier.open()
  const state = join(tier.directory, 'lb/s')
  const file = join(tier.directory, 'all.json')
  await tier.exec('sh', '-c', `mkdir -p ${state} && mount -t tmpfs -o size=8m tmpfs ${state}`)
  const pools = { web: { hold: { time: '0s' } } }
  tier.balancer({}, { log: { ship: { file } } }, {}, { pools })
  await eventually(
    () => tier.exec('sh', '-c', `stat -c %b ${state}/services/access.log`),
    blocks => Number(blocks) * 512 >= 2 ** 19,
  )
  await eventually(() => get(`http://${tier.ip(1)}:${tier.ports.site}/`), Boolean)
  await tier.exec('sh', '-c', `cat /dev/zero >${state}/filler || :`)
  for (let count = 1; count <= 100; count++)
    await get(`http://${tier.ip(1)}:${tier.ports.site}/page-${count}`)
  await until(() => existsSync(file) && readFileSync(file, 'utf8').includes('/page-100'))
})

test('a log sink that keeps up receives every line even when the disk with the logs is full', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const state = join(tier.directory, 'web-1/s')
  const app = join(tier.directory, 'app.cjs')
  const file = join(tier.directory, 'all.json')
  await tier.exec('sh', '-c', `mkdir -p ${state} && mount -t tmpfs -o size=4m tmpfs ${state}`)
  writeFileSync(app, APP)
  const web = { command: [process.execPath, app, tier.ip(1)], port: 3000 }
  const agent = tier.muster('web-1', 1, { services: { web }, log: { ship: { file } } })
  await eventually(
    () => agent.status(),
    ({ services }) => services[0]?.state === 'ready',
  )
  await eventually(
    () => tier.exec('stat', '-c', '%b', `${state}/services/web.log`),
    blocks => Number(blocks) * 512 >= 2 ** 20,
  )
  await tier.exec('sh', '-c', `cat /dev/zero >${state}/filler || :`)
  const shippedCount = () =>
    (existsSync(file) ? readFileSync(file, 'utf8') : '').split('"xxx').length - 1
  for (let round = 1; round <= 30; round++) {
    for (let count = 0; count < 5; count++)
      expect((await get(`http://${tier.ip(1)}:3000/`)).status).toBe(200)
    await until(() => shippedCount() >= 100 * round)
  }
  expect(readFileSync(file, 'utf8')).not.toContain('muster.gap')
  expect(agent.process.output).not.toContain("cannot save the deploy's progress")
})
