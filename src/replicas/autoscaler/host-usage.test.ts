import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { connect } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { eventually } from '../../../test/harness/wait.ts'
import { readBacklog, readCpuTimes } from './drivers/cpu.ts'
import { computeLoad } from './host-usage.ts'

test.each([
  ['uses half of its core', 1, 500, [0], { cpu: 0.5, cpuWait: 0 }],
  [
    'gets a quarter of a core and waits for the rest of the time',
    1,
    250,
    [750, 300],
    { cpu: 0.25, cpuWait: 0.75 },
  ],
  ['only waits because of its own CPU limit', 0.1, 50, [400], { cpu: 0.5, cpuWait: 0 }],
  ['gets half of its limit on a busy host', 0.1, 50, [950], { cpu: 0.5, cpuWait: 0.5 }],
  ['uses more cores than it is known to have', 1, 3_000, [0], { cpu: 1, cpuWait: 0 }],
])('CPU load is calculated correctly for a replica that %s', (_, cores, runMs, waitsMs, load) => {
  const timesOf = (run: number, waits: number[]) => ({
    runMs: run,
    waitsMs: new Map(waits.map((ms, thread) => [String(thread), ms])),
    isComplete: true,
  })
  expect(computeLoad({ cores, times: timesOf(runMs, waitsMs) }, timesOf(0, [0, 0]), 1_000)).toEqual(
    load,
  )
})

test('the CPU time and the backlog of unaccepted connections can be read from a real process', async () => {
  const script = `require('net').createServer().listen(0, '127.0.0.1', function () {
    fs.writeSync(1, String(this.address().port))
    while (process.cpuUsage().user < 100_000) Array(1e4).fill(0)
    fs.readSync(0, Buffer.alloc(1))
    process.exit()
  })`
  const child = spawn(process.execPath, ['-e', script])
  onTestFinished(() => void child.kill())
  const [pid = 0, port] = [child.pid, Number(await once(child.stdout, 'data'))]
  const clients = [1, 2, 3].map(() => connect(port, '127.0.0.1').on('error', () => undefined))
  onTestFinished(() => clients.forEach(client => void client.destroy()))
  await eventually(
    () => ({ backlog: readBacklog(pid, port), ...readCpuTimes([pid]) }),
    ({ backlog, runMs }) => backlog === 3 && runMs >= 90,
  )
  child.kill()
  await once(child, 'exit')
  expect(readCpuTimes([pid])).toMatchObject({ runMs: 0, isComplete: false })
})
