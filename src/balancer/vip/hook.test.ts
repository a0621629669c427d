import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { VirtualClock } from '../../../test/simulator/virtual-clock.ts'
import { silentLog, systemClock } from '../../base/tools/index.ts'
import { callHook, FailoverHook, type HookRole } from './hook.ts'

const ACTIVE = { isActive: true, isPartitioned: false, claimed: ['DNS'], repeated: ['DNS'] }
const SPLIT = { ...ACTIVE, isPartitioned: true, repeated: [] }
const BACKUP = { ...ACTIVE, isActive: false }

/**
 * Starts a failover hook for lb-1. The hook's command writes its action to a file, fails while the file
 * `offline` exists, and blocks while the file `slow` exists.
 */
function startHook(domains = ['shop.example.org']) {
  const folder = mkdtempSync(join(tmpdir(), 'muster-hook-'))
  const command = `cd ${folder}; while [ -e slow ]; do sleep 0.02; done; echo $MUSTER_ACTION >last; [ ! -e offline ]`
  const input = { command, env: {}, ip: 'DNS', node: 'lb-1', publicIps: ['203.0.113.10'], domains }
  const clock = new VirtualClock()
  let ended = Promise.withResolvers<void>()
  const hook = new FailoverHook({ clock, log: silentLog, call: callHook, onEnd: () => ended.resolve() })
  onTestFinished(() => hook.stop().then(() => rmSync(folder, { recursive: true })))
  const last = () => readFileSync(join(folder, 'last'), 'utf8').trim()
  return {
    hook,
    last,
    follow: (role: HookRole) => hook.callIfDue(input, role),
    set: (file: string, isThere: boolean) =>
      isThere ? writeFileSync(join(folder, file), '') : rmSync(join(folder, file)),
    /**
     * Advances the clock until the next hook call begins, and waits for that call to finish.
     * @returns the elapsed seconds and the call's action, such as `10 activate`
     */
    next: async (role: HookRole): Promise<string> => {
      ended = Promise.withResolvers<void>()
      let seconds = 0
      for (; !hook.callIfDue(input, role); seconds++) clock.advance(1_000)
      await ended.promise
      return `${seconds} ${last()}`
    },
  }
}

test('the active load balancer repeats its activate call, but less often if it has 100 domains', async () => {
  const single = startHook()
  const many = startHook(Array.from({ length: 100 }, (_, i) => `${i}.example.org`))
  expect([await single.next(ACTIVE), await single.next(ACTIVE)]).toEqual(['0 activate', '10 activate'])
  expect([await many.next(ACTIVE), await many.next(ACTIVE)]).toEqual(['0 activate', '100 activate'])
})

test('a standby calls the hook once to deactivate, and then checks the hook every hour', async () => {
  const { next, set, hook } = startHook()
  expect(await next(BACKUP)).toBe('0 deactivate')
  expect(await next(BACKUP)).toBe('10 check')
  set('offline', true)
  expect(await next(BACKUP)).toBe('3600 check')
  expect(hook.problem).toBe('exit status 1')
})

test('during a network partition, a load balancer activates once, and again when the partition heals', async () => {
  const { next } = startHook()
  expect([await next(SPLIT), await next(SPLIT), await next(SPLIT), await next(ACTIVE)]).toEqual([
    '0 activate',
    '10 check',
    '10 check',
    '0 activate',
  ])
})

test('a load balancer that is cut off from all servers does not activate', async () => {
  const { next } = startHook()
  expect(await next({ ...SPLIT, claimed: [] })).toBe('4 check')
  expect(await next(SPLIT)).toBe('0 activate')
})

test('a load balancer that was offline waits for the other load balancers before it activates', async () => {
  const { next, set, hook } = startHook()
  set('offline', true)
  expect([await next(SPLIT), await next(SPLIT)]).toEqual(['0 activate', '1 check'])
  set('offline', false)
  expect([await next(SPLIT), hook.routedSinceMs]).toEqual(['2 check', undefined])
  expect([await next(SPLIT), hook.problem]).toEqual(['10 activate', undefined])
})

test('a single failed call to the provider delays a failover by only a second', async () => {
  const { next, set } = startHook()
  set('offline', true)
  await next(SPLIT)
  set('offline', false)
  expect([await next(SPLIT), await next(SPLIT)]).toEqual(['1 check', '0 activate'])
})

test("if the hook's check always fails, a failed activate call is still retried", async () => {
  const { next, set } = startHook()
  await next(BACKUP)
  set('offline', true)
  expect([await next(BACKUP), await next(SPLIT), await next(SPLIT)]).toEqual([
    '10 check',
    '0 activate',
    '1 activate',
  ])
})

test("the hook isn't called while another load balancer is also active, and the winner calls it immediately", async () => {
  const { next, follow, hook } = startHook()
  await next(ACTIVE)
  hook.forgetCalls()
  expect(follow({ ...ACTIVE, claimed: undefined })).toBe(false)
  expect(await next(ACTIVE)).toBe('0 activate')
})

test('a load balancer that stops kills its running activate call, and calls the hook to deactivate', async () => {
  const { follow, set, hook, last } = startHook()
  set('slow', true)
  follow(ACTIVE)
  const released = hook.release()
  set('slow', false)
  await released
  expect([last(), hook.routedSinceMs]).toEqual(['deactivate', undefined])
})

test.for(['', 'x'.repeat(140)])(
  "values from failover.env are masked in a hook's last output line, even if the line is truncated",
  async padding => {
    const env = { DNS_KEY: 'a1b2c3d4e5f6-"g7h8"-i9j0k1l2' }
    const input = {
      command: `echo "${padding}refused: $DNS_KEY"; exit 1`,
      env,
      ip: '10.0.0.1',
      node: 'a',
      publicIps: [],
      domains: [],
    }
    expect(await callHook('check', input, systemClock, new AbortController().signal)).toBe(
      `exit status 1: "${padding}refused: ***"`,
    )
  },
)
