import { expect, test } from 'vitest'
import { decide, type DecisionContext } from './policy.ts'
import { type Decision, newServer, type Server, type WantedServer } from './server.ts'

const wanted: WantedServer = {
  pool: 'web',
  name: 'web-1',
  host: 'web-1',
  ip: '10.0.0.1',
  port: 3000,
  weight: 1,
  state: 'ready',
  liveness: 'alive',
}
const at: DecisionContext = {
  nowMs: 100_000,
  joinedAtMs: 0,
  drainTimeoutMs: 30_000,
  probesPlain: true,
  newOwner: undefined,
  othersServing: 1,
  stayingServing: 1,
  announcedServing: 0,
  currentServing: 1,
  unreadList: undefined,
  hasSuccessor: false,
  ejectedUntilMs: undefined,
  wasMemberKnown: true,
  halfClaimedAtMs: undefined,
}

const OUT_AS_DEAD = decisionOn({ liveness: 'failed', lastDownMs: 0 })

type Case = Partial<DecisionContext & Server> & {
  readonly state?: WantedServer['state']
  readonly agent?: WantedServer['agent']
  readonly sessions?: number | undefined
  readonly serving?: boolean
}

/**
 * Returns the decision for a server. Unless the case overrides it, the server is in rotation together
 * with one other server.
 */
function decisionOn({ state = 'ready', agent, serving = true, ...more }: Case): Decision {
  const sessions = 'sessions' in more ? more.sessions : 0
  const admin = serving ? 'ready' : 'drain'
  const observed = {
    ip: '10.0.0.1',
    port: 3000,
    weight: 1,
    admin,
    isUp: true,
    isChecked: true,
  } as const
  const server = { ...newServer({ ...wanted, state, agent }, 0), isProven: true, ...more }
  return decide(
    { ...server, observed: sessions === undefined ? observed : { ...observed, sessions } },
    { ...at, ...more },
  )
}

function stateOf(...more: readonly Case[]): string {
  const { targetState, isRemoved } = decisionOn(Object.assign({}, ...more))
  return isRemoved ? `${targetState}, removed` : targetState
}

test('a server whose member failed stays in rotation while its health checks pass', () => {
  expect(stateOf({ liveness: 'failed' })).toBe('ready')
  expect(
    stateOf({ liveness: 'failed', agent: 'silent', livenessSinceMs: 90_000, lastDownMs: 60_000 }),
  ).toBe('ready')
})

test('a server whose member failed stays out of rotation once its health checks have failed, even if it is the last one', () => {
  expect(
    stateOf({ liveness: 'failed', livenessSinceMs: 90_000, lastDownMs: 85_000, othersServing: 0 }),
  ).toBe('maint')
  expect(stateOf({ liveness: 'failed', isProven: false })).toBe('maint')
  expect(stateOf({ liveness: 'failed', decision: OUT_AS_DEAD })).toBe('maint')
  expect(stateOf({ liveness: 'alive', isProven: false })).toBe('entering')
})

test('the last server of a pool stays in rotation even if all members have failed or vanished', () => {
  expect(stateOf({ liveness: 'failed', othersServing: 0 })).toBe('ready')
  expect(stateOf({ liveness: 'unclaimed', othersServing: 0 })).toBe('ready')
  expect(stateOf({ liveness: 'reaped', othersServing: 0 })).toBe('ready')
  expect(stateOf({ liveness: 'reaped', othersServing: 0, serving: false })).toBe('maint, removed')
})

test('a server whose member has left is drained until it has no requests, or until the deadline', () => {
  expect(stateOf({ liveness: 'left', sessions: 2 })).toBe('drain')
  expect(stateOf({ liveness: 'left', sessions: undefined })).toBe('drain')
  expect(stateOf({ liveness: 'left', sessions: 0 })).toBe('maint, removed')
  expect(stateOf({ liveness: 'left', sessions: 2, drainingSinceMs: 70_000 })).toBe('maint, removed')
})

test('a server is removed at once if its member withdraws it or is reaped', () => {
  expect(stateOf({ liveness: 'withdrawn', sessions: 9 })).toBe('maint, removed')
  expect(stateOf({ liveness: 'reaped' })).toBe('maint, removed')
})

test("when a pool's only server changes its address, the old address stays in rotation for up to 5 s until the new one is ready", () => {
  const moved = {
    liveness: 'withdrawn',
    hasSuccessor: true,
    othersServing: 0,
    livenessSinceMs: 95_001,
  } as const
  expect(stateOf(moved)).toBe('ready')
  expect(stateOf({ ...moved, livenessSinceMs: 95_000 })).toBe('maint, removed')
  expect(stateOf({ ...moved, serving: false })).toBe('maint, removed')
  expect(stateOf({ ...moved, othersServing: 1 })).toBe('maint, removed')
})

test('a member can take over the address of a failed member, but not of one that is alive', () => {
  expect(stateOf({ liveness: 'failed', newOwner: 'web-2' })).toBe('maint, removed')
  expect(stateOf({ liveness: 'unclaimed', newOwner: 'web-2' })).toBe('maint, removed')
  expect(stateOf({ liveness: 'alive', newOwner: 'web-2' })).toBe('ready')
})

test('a server that no member announces is drained 60 s after the first join', () => {
  expect(stateOf({ liveness: 'unclaimed', joinedAtMs: undefined })).toBe('ready')
  expect(stateOf({ liveness: 'unclaimed', sessions: 1 }, { nowMs: 59_999 })).toBe('ready')
  expect(stateOf({ liveness: 'unclaimed', sessions: 1 }, { nowMs: 60_000 })).toBe('drain')
  expect(stateOf({ liveness: 'unclaimed', sessions: 1, livenessSinceMs: 50_000 })).toBe('ready')
})

test('the 60 s only start once members have announced half of the servers that HAProxy had at startup', () => {
  const late = { liveness: 'unclaimed', wasMemberKnown: false, halfClaimedAtMs: 80_000 } as const
  expect(stateOf(late, { nowMs: 139_999 })).toBe('ready')
  expect(stateOf(late, { nowMs: 140_000, sessions: 1 })).toBe('drain')
})

test('an unannounced server is removed once its health checks fail, because an untrusted machine may have its address', () => {
  const strange = { liveness: 'unclaimed', wasMemberKnown: false } as const
  expect(stateOf(strange, { nowMs: 1e9 })).toBe('ready')
  expect(stateOf({ ...strange, downSinceMs: 99_999 })).toBe('maint, removed')
  expect(stateOf({ ...strange, lastDownMs: 99_999, othersServing: 0 })).toBe('maint, removed')
  expect(stateOf({ ...strange, lastDownMs: 99_999, joinedAtMs: undefined })).toBe('ready')
})

test('a server that was already draining at startup keeps draining until a member announces it', () => {
  expect(stateOf({ liveness: 'unclaimed', isProven: false }, { nowMs: 1 })).toBe('drain')
})

test('a new server enters rotation after a successful probe, or after a health check if it is a plain Serf member', () => {
  expect(stateOf({ isProven: false })).toBe('entering')
  expect(stateOf({ isProven: false, state: 'plain', probesPlain: false })).toBe('ready')
  expect(stateOf({ isProven: false, state: 'plain' })).toBe('entering')
  expect(stateOf({ state: 'draining' })).toBe('drain')
})

test('the server of a plain Serf member never has the reason `announced`', () => {
  for (const probesPlain of [true, false])
    for (const isProven of [true, false])
      expect(decisionOn({ state: 'plain', probesPlain, isProven }).reason.code).not.toBe('announced')
})

test('a flapping server is drained until its ejection is over, unless it is the last one', () => {
  const ejected = decisionOn({ ejectedUntilMs: 110_000 })
  expect(ejected).toMatchObject({ targetState: 'drain', recheckAtMs: 110_000 })
  expect(ejected.reason).toEqual({ code: 'ejected-flapping', forMs: 10_000 })
  expect(stateOf({ ejectedUntilMs: 110_000, othersServing: 0 })).toBe('ready')
  expect(stateOf({ ejectedUntilMs: 110_000, isProven: false })).toBe('entering')
})

test("a failed member's server that HAProxy doesn't check is taken out of rotation after two failed probes", () => {
  const unchecked = { liveness: 'failed', uncheckedAddress: { ip: '10.0.0.1', port: 3000 } } as const
  expect(decisionOn(unchecked)).toMatchObject({
    targetState: 'ready',
    reason: { code: 'failed-answers' },
  })
  expect(stateOf({ ...unchecked, failedProbes: 1 })).toBe('ready')
  expect(decisionOn({ ...unchecked, failedProbes: 2 })).toMatchObject({
    targetState: 'maint',
    reason: { code: 'failed-silent' },
  })
  expect(stateOf({ ...unchecked, failedProbes: 2, othersServing: 0 })).toBe('maint')
  expect(stateOf({ ...unchecked, liveness: 'alive', failedProbes: 9 }), 'its member is alive').toBe(
    'ready',
  )
})

test('an outdated server gets traffic only if no server with the new version does', () => {
  const outdated = { wanted: { ...wanted, isOutdated: true } }
  expect(decisionOn(outdated)).toEqual({ targetState: 'drain', reason: { code: 'outdated' } })
  expect(stateOf(outdated, { liveness: 'failed' })).toBe('drain')
  expect(stateOf(outdated, { currentServing: 0 })).toBe('ready')
})
