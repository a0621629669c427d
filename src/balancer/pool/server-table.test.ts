import { expect, test } from 'vitest'
import { createAllowedServerTest, serverKey, type WantedServer } from './server.ts'
import { type MemberStates, ServerTable } from './server-table.ts'

const era = { nowMs: 1_000, joinedAtMs: 0, drainTimeoutMs: 30_000 }
const found = (name: string, port = 3000) => ({ pool: 'web', name, ip: '10.0.0.2', port, weight: 1 })

/**
 * Returns the liveness and target state of a server that was found in HAProxy at startup, once the
 * members' states are known.
 */
function fateOf(name: string, port: number, members: MemberStates): string {
  const table = new ServerTable(() => false)
  table.adopt(found(name, port), 0)
  const [server] = table.all()
  table.observe(
    () => ({
      ip: '10.0.0.2',
      port,
      weight: 1,
      admin: 'ready',
      isUp: true,
      isChecked: true,
      sessions: 0,
    }),
    0,
  )
  table.update([], members, 500)
  table.decide(era)
  return `${server?.liveness}, ${server?.decision.targetState}`
}

test('a server in HAProxy is taken out of rotation at once if its member is alive but does not announce it', () => {
  expect(fateOf('web-1', 3000, new Map([['web-1', 'alive']]))).toBe('withdrawn, maint')
})

test('a server named `member:port` is also matched to its member', () => {
  expect(fateOf('web-1:3001', 3001, new Map([['web-1', 'alive']]))).toBe('withdrawn, maint')
  expect(fateOf('web-1:3001', 3001, new Map([['web-1', 'failed']]))).toBe('failed, ready')
})

test('a server in HAProxy stays in rotation if its member is unknown', () => {
  expect(fateOf('web-9', 3000, new Map([['web-1', 'alive']]))).toBe('unclaimed, ready')
})

test('a dead server that an operator readmits returns to rotation only if it passes the next probe', () => {
  const table = new ServerTable(() => false)
  table.update([{ ...found('web-1'), host: 'web-1', state: 'ready', liveness: 'failed' }], undefined, 0)
  const stateAfter = (...probes: boolean[]) => {
    for (const isGood of probes) table.recordProbe(serverKey('web', '10.0.0.2:3000'), isGood)
    table.decide(era)
    return table.all()[0]?.decision.targetState
  }
  expect(stateAfter()).toBe('maint')

  table.readmit('web', '10.0.0.2:3000')
  expect([stateAfter(), stateAfter(false), stateAfter(true)]).toEqual(['maint', 'maint', 'maint'])

  table.readmit('web', '10.0.0.2:3000')
  expect(stateAfter(true)).toBe('ready')
})

/**
 * Starts with three servers in rotation in HAProxy, of which members announce those in `claimed`.
 * @returns the target states of the three servers after 61 s
 */
function afterAMinute(claimed: readonly string[]): string[] {
  const table = new ServerTable(() => false)
  const names = ['web-1', 'web-2', 'web-3']
  const servers = names.map((name, at) => ({ ...found(name), ip: `10.0.0.${at + 1}` }))
  for (const server of servers) table.adopt(server, 0)
  const adopted = table.all()
  const wanted = servers
    .filter(server => claimed.includes(server.name))
    .map(server => ({ ...server, host: server.name, state: 'ready', liveness: 'alive' }) as const)
  const newcomer = {
    ...found('new'),
    ip: '10.0.0.9',
    host: 'new',
    state: 'ready',
    liveness: 'alive',
  } as const
  for (const nowMs of [0, 61_000]) {
    table.observe(
      ({ wanted: { ip, port } }) => ({
        ip,
        port,
        weight: 1,
        admin: 'ready',
        isUp: true,
        isChecked: true,
        sessions: 1,
      }),
      nowMs,
    )
    table.update([...wanted, newcomer], new Map([['new', 'alive']]), nowMs)
    table.decide({ nowMs, joinedAtMs: 0, drainTimeoutMs: 30_000 })
  }
  return adopted.map(({ decision }) => decision.targetState)
}

test('unknown servers in HAProxy are drained only after members have announced half of its servers', () => {
  expect(afterAMinute([])).toEqual(['ready', 'ready', 'ready'])
  expect(afterAMinute(['web-1'])).toEqual(['ready', 'ready', 'ready'])
  expect(afterAMinute(['web-1', 'web-2'])).toEqual(['ready', 'ready', 'drain'])
})

test.each(['checks first', 'its agent first'])(
  'a crash counts as one failure even though both the agent and the health checks report it (%s)',
  order => {
    const table = new ServerTable(() => false)
    const servers = [1, 2].map(
      at => ({ ...found(`web-${at}`), host: `web-${at}`, ip: `10.0.0.${at}`, state: 'ready' }) as const,
    )
    let nowMs = 0
    const look = (liveness: 'alive' | 'withdrawn', isUp: boolean) => {
      nowMs += 100
      const [a, b] = servers.map(server => ({ ...server, liveness: 'alive' }) as const)
      if (a !== undefined && b !== undefined) table.update([a, { ...b, liveness }], undefined, nowMs)
      for (const { key } of table.all()) table.recordProbe(key, true)
      table.observe(
        ({ wanted: { ip, port, name } }) => ({
          ip,
          port,
          weight: 1,
          admin: 'ready',
          isUp: isUp || name === 'web-1',
          isChecked: true,
        }),
        nowMs,
      )
      table.decide({ nowMs, joinedAtMs: 0, drainTimeoutMs: 30_000 })
    }
    for (let deaths = 0; deaths < 2; deaths++) {
      for (let times = 0; times < 3; times++) look('alive', true)
      if (order === 'checks first') look('alive', false)
      look('withdrawn', false)
    }
    for (let times = 0; times < 3; times++) look('alive', true)
    expect(table.all().map(({ decision }) => decision.targetState)).toEqual(['ready', 'ready'])
  },
)

test('the reason for a drain names the operator who asked for it', () => {
  const table = new ServerTable(() => false)
  const server = { ...found('web-1'), host: 'web-1', state: 'draining', liveness: 'alive' } as const
  const reasonOf = (more: Partial<WantedServer>) => {
    table.update([{ ...server, ...more }], undefined, 0)
    table.decide(era)
    return table.get('web', '10.0.0.2:3000')?.decision.reason
  }
  expect(reasonOf({})).toEqual({ code: 'draining' })
  const drain = { code: 'drained', by: 'root@lb-1', note: 'new disk' } as const
  expect(reasonOf({ drain })).toEqual(drain)
})

test('a failed health check only counts while the server should be in rotation, not during a drain', () => {
  const table = new ServerTable(() => false)
  const look = (state: WantedServer['state'], isUp: boolean) => {
    table.update([{ ...found('web-1'), host: 'web-1', state, liveness: 'alive' }], undefined, 0)
    table.recordProbe('web 10.0.0.2:3000', true)
    const admin = state === 'draining' ? 'drain' : 'ready'
    const { ip, port, weight } = found('web-1')
    table.observe(() => ({ ip, port, weight, admin, isUp, isChecked: true }), 0)
    table.decide(era)
    return table.get('web', '10.0.0.2:3000')?.downs
  }
  const restart = [look('ready', true), look('draining', true), look('draining', false)]
  expect([...restart, look('ready', false), look('ready', true)]).toEqual([0, 0, 0, 0, 0])
  expect([look('ready', false), look('ready', false), look('ready', true)]).toEqual([1, 1, 1])
})

/**
 * Returns a function that reports the current state of one server to a table, and returns the server's
 * resulting target state.
 */
function oneServer() {
  const table = new ServerTable(() => false)
  const { ip, port, weight } = found('web-1')
  let nowMs = 0
  return (liveness: WantedServer['liveness'], agent: WantedServer['agent'], isUp = true) => {
    nowMs += 1_000
    table.update(
      [{ ...found('web-1'), host: 'web-1', state: 'ready', liveness, agent }],
      undefined,
      nowMs,
    )
    const server = table.get('web', '10.0.0.2:3000')
    for (let pass = 0; pass < 3 && server !== undefined; pass++) {
      const { targetState } = server.decision
      const admin = targetState === 'entering' ? 'drain' : targetState
      if (targetState === 'entering') table.recordProbe(server.key, isUp)
      table.observe(
        () => ({ ip, port, weight, admin, isUp: isUp && admin !== 'maint', isChecked: true }),
        nowMs,
      )
      table.decide({ ...era, nowMs })
    }
    return server?.decision.targetState
  }
}

test("an untrusted machine at a failed member's address gets no traffic until the member's own agent responds again", () => {
  const look = oneServer()
  expect([look('alive', 'answers'), look('alive', 'answers', false), look('alive', 'answers')]).toEqual(
    ['ready', 'ready', 'ready'],
  )
  expect([look('failed', 'silent'), look('failed', 'silent')]).toEqual(['maint', 'maint'])
  expect(look('alive', 'silent'), 'replayed gossip').toBe('maint')
  expect([look('failed', 'answers'), look('alive', 'answers'), look('failed', 'silent')]).toEqual([
    'ready',
    'ready',
    'ready',
  ])
})

test('a new member gets traffic only after it has responded to a ping', () => {
  const look = oneServer()
  expect([look('alive', 'silent'), look('failed', 'silent'), look('alive', 'answers')]).toEqual([
    undefined,
    undefined,
    'ready',
  ])
})

test("a container's server is taken out of rotation when something else has its address, even if its health checks pass", () => {
  const look = oneServer()
  expect([look('alive', 'answers'), look('alive', 'gone'), look('failed', 'gone')]).toEqual([
    'ready',
    'maint',
    'maint',
  ])
  expect(look('alive', 'answers')).toBe('ready')
})

test.each(['alive', 'failed', 'unclaimed'] as const)(
  'even the last server is removed at once when allow_servers no longer allows it (liveness: %s)',
  liveness => {
    const table = new ServerTable(() => false)
    const server = { ...found('web-1'), host: 'web-1', state: 'ready' } as const
    const announce = () =>
      table.update(liveness === 'unclaimed' ? [] : [{ ...server, liveness }], undefined, 0)
    table.adopt(server, 0)
    table.observe(() => ({ ...server, admin: 'ready', isUp: true, isChecked: true }), 0)
    announce()
    table.isAllowed = createAllowedServerTest({ web: { allow_servers: ['10.0.0.0/30', 'fd00::/8'] } })
    expect(table.decide(era).servers).toMatchObject([{ decision: { targetState: 'ready' } }])

    table.isAllowed = createAllowedServerTest({ web: { allow_servers: ['10.0.0.20', '10.0.0.0/31'] } })
    expect(table.decide(era).removed).toMatchObject([{ decision: { reason: { code: 'not-allowed' } } }])
    announce()
    expect(table.all()).toEqual([])
  },
)
