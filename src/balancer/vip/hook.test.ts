import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { VirtualClock } from '../../../lab/simulator/virtual-clock.ts'
import { silentLog } from '../../base/tools/index.ts'
import { FailoverHook } from './hook.ts'
import type { AddressStatus, Move } from './status.ts'

const IP = '10.0.0.50'

const until = (check: () => void) => vi.waitFor(check, { timeout: 30_000, interval: 20 })

/** Starts the hook of lb-1. Its command writes a line, and then runs `rest` in a directory of its own. */
function startHook(rest = '') {
  const directory = mkdtempSync(join(tmpdir(), 'muster-hook-'))
  writeFileSync(join(directory, 'calls'), '')
  const command = `cd ${directory}; echo "$MUSTER_ADDRESS $MUSTER_NODE $MUSTER_IS_ACTIVE $MUSTER_ACTIVE" >>calls; ${rest}`
  const clock = new VirtualClock()
  let status: AddressStatus[] = []
  let onMove: (move: Move) => void = () => undefined
  let successes = 0
  const hook = new FailoverHook({
    clock,
    log: { ...silentLog, info: () => void successes++ },
    node: 'lb-1',
    command: () => command,
    addresses: {
      status: () => status,
      onMove(listener) {
        onMove = listener
        return () => undefined
      },
    },
  })
  onTestFinished(() => {
    hook.stop()
    rmSync(directory, { recursive: true })
  })
  const calls = () =>
    readFileSync(join(directory, 'calls'), 'utf8')
      .replaceAll(`${IP} lb-1 `, '')
      .split('\n')
      .slice(0, -1)
  return {
    hook,
    clock,
    calls,
    touch: (name: string) => writeFileSync(join(directory, name), ''),
    untilCalls: (...wanted: string[]) => until(() => expect(calls()).toEqual(wanted)),
    untilSuccesses: (count: number) => until(() => expect(successes).toBe(count)),
    moveTo: (to: string | undefined) => {
      status = [{ ip: IP, active: to === undefined ? [] : [to], movingTo: undefined, balancers: [] }]
      if (to !== undefined) onMove({ ip: IP, from: undefined, to, cause: 'failover' })
    },
  }
}

test('the hook runs one call at a time, and skips the active balancers that are outdated by then', async () => {
  const { moveTo, touch, untilCalls } = startHook('until [ -e go ]; do sleep 0.02; done')
  moveTo('lb-2')
  await untilCalls('no lb-2')
  moveTo('lb-3')
  moveTo('lb-4')
  touch('go')
  await untilCalls('no lb-2', 'no lb-4')
})

test('a call that claims the address is ended when another balancer gets it', async () => {
  const { hook, moveTo, untilCalls } = startHook('[ $MUSTER_IS_ACTIVE = no ] || sleep 600')
  moveTo('lb-1')
  await untilCalls('yes lb-1')
  moveTo('lb-2')
  await untilCalls('yes lb-1', 'no lb-2')
  expect(hook.failures()).toEqual([])
})

test('a hook that fails is reported, and is repeated until it succeeds', async () => {
  const { hook, clock, moveTo, touch } = startHook('[ -e go ] || { echo wait; echo locked; exit 3; }')
  moveTo('lb-2')
  const failure = { ip: IP, isActive: false, detail: expect.stringMatching(/3.*locked/) }
  await until(() => expect(hook.failures()).toMatchObject([failure]))
  touch('go')
  clock.advance(1_000)
  await until(() => expect(hook.failures()).toEqual([]))
})

test('a hook that hangs is killed after 30 s', async () => {
  const { hook, clock, moveTo } = startHook('sleep 600')
  moveTo('lb-1')
  clock.advance(30_000)
  await until(() => expect(hook.failures()).toMatchObject([{ code: 'failover-hook-fails' }]))
})

test('the active balancer repeats its call, so that a late call of another balancer does not last', async () => {
  const { clock, moveTo, untilCalls, untilSuccesses } = startHook()
  moveTo('lb-1')
  await untilSuccesses(1)
  clock.advance(10_000)
  await untilCalls('yes lb-1', 'yes lb-1')
})

test('the hook learns that this balancer has lost the address, also if no other one takes it', async () => {
  const { clock, moveTo, untilCalls } = startHook()
  moveTo('lb-1')
  await untilCalls('yes lb-1')
  moveTo(undefined)
  clock.advance(500)
  await untilCalls('yes lb-1', 'no ')
})

test('an agent that stops as the active balancer tells the hook, and one that hands over does not', async () => {
  const [stopping, handingOver] = [startHook(), startHook()]
  for (const { moveTo, untilSuccesses } of [stopping, handingOver]) {
    moveTo('lb-1')
    await untilSuccesses(1)
  }
  handingOver.hook.stop()
  await stopping.hook.release()
  expect(stopping.calls()).toEqual(['yes lb-1', 'no '])
  expect(handingOver.calls()).toEqual(['yes lb-1'])
})
