import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { parseStructure } from '../file/config-structure.ts'
import type { AdminState } from '../../pool/index.ts'
import { type RuntimeCommand, formatCommand } from '../runtime/commands.ts'
import { serversToDisableInFile, type LiveServer, plan, type ServerTarget } from './plan.ts'

const admin = fc.constantFrom<AdminState>('ready', 'drain', 'maint')
const ip = fc.constantFrom('10.0.0.1', '10.0.0.2', '2001:db8::1')
const port = fc.constantFrom(80, 3000)
const weight = fc.integer({ min: 0, max: 256 })
const name = fc.constantFrom('web/slot1', 'web/slot2', 'web/slot3', 'api/slot1')
const live: fc.Arbitrary<LiveServer> = fc.record({ ip, port, weight, admin, maxconn: fc.constant(100) })
const wanted: fc.Arbitrary<ServerTarget> = fc.record({
  ip,
  port,
  weight: fc.option(weight, { nil: undefined }),
  maxconn: fc.option(fc.constantFrom(100, 200), { nil: undefined }),
  admin: fc.option(admin, { nil: undefined }),
  startsDown: fc.boolean(),
})

/**
 * Simulates how HAProxy executes runtime commands. It asserts that a managed server's address only
 * changes while the server is in maintenance, because the address must never change under traffic.
 */
function apply(
  servers: Map<string, LiveServer>,
  commands: readonly RuntimeCommand[],
  wants: Map<string, ServerTarget>,
): void {
  for (const command of commands) {
    if (!('server' in command)) continue
    const server = servers.get(command.server) as LiveServer
    const isManaged = wants.get(command.server)?.admin !== undefined
    if (command.kind === 'state') servers.set(command.server, { ...server, admin: command.to })
    else if (command.kind === 'weight') servers.set(command.server, { ...server, weight: command.to })
    else if (command.kind === 'maxconn') servers.set(command.server, { ...server, maxconn: command.to })
    else if (command.kind === 'addr') {
      if (isManaged) expect(server.admin).toBe('maint')
      servers.set(command.server, { ...server, ip: command.ip, port: command.port })
    }
  }
}

test("a plan's commands produce the desired state, and the next plan is empty", async () => {
  await fc.assert(
    fc.property(fc.dictionary(name, fc.tuple(live, wanted), { maxKeys: 4 }), pairs => {
      const servers = new Map(Object.entries(pairs).map(([key, [server]]) => [key, server]))
      const wants = new Map(Object.entries(pairs).map(([key, [, want]]) => [key, want]))
      const step = plan({ loaded: [], servers }, { config: [], servers: wants })
      if (step.kind === 'runtime') apply(servers, [...step.out, ...step.after], wants)
      expect(step.kind).not.toBe('reload')
      for (const [key, want] of wants) {
        const server = servers.get(key) as LiveServer
        expect([server.ip, server.port]).toEqual([want.ip, want.port])
        if (want.admin !== undefined) expect(server.admin).toBe(want.admin)
        if (want.weight !== undefined) expect(server.weight).toBe(want.weight)
      }
      expect(plan({ loaded: [], servers }, { config: [], servers: wants })).toEqual({ kind: 'nothing' })
    }),
  )
})

test('a plan takes servers out of rotation before the file is written, and puts others into rotation afterwards', () => {
  const servers = new Map<string, LiveServer>([
    ['web/slot1', { ip: '10.0.0.1', port: 80, weight: 1, admin: 'ready' }],
    ['web/slot2', { ip: '127.0.0.1', port: 1, weight: 1, admin: 'maint' }],
  ])
  const base = { weight: 1, maxconn: undefined }
  const wants = new Map<string, ServerTarget>([
    ['web/slot1', { ...base, ip: '127.0.0.1', port: 1, admin: 'maint' }],
    ['web/slot2', { ...base, ip: '10.0.0.2', port: 80, admin: 'ready', startsDown: true }],
  ])
  const step = plan({ loaded: [], servers }, { config: [], servers: wants })
  const lines =
    step.kind === 'runtime' ? [step.out.map(formatCommand), step.after.map(formatCommand)] : []
  expect(lines).toEqual([
    ['set server web/slot1 state maint'],
    [
      'set server web/slot1 addr 127.0.0.1 port 1',
      'set server web/slot2 addr 10.0.0.2 port 80',
      'set server web/slot2 state ready',
      'set server web/slot2 health down',
    ],
  ])
})

test('a plan says why a reload is needed, and changes to comments, spaces or quotes do not need a reload', () => {
  const before = parseStructure(
    'frontend www\n  bind :80\nbackend web\n balance leastconn\n server a 10.0.0.1:80 check\n',
  )
  const same = parseStructure(
    'frontend www # x\n\tbind   ":80"\nbackend web\n balance leastconn\n server a 10.0.0.2:81 check weight 3\n',
  )
  const other = parseStructure(
    'frontend www\n  bind :81\nbackend web\n balance leastconn\n server a 10.0.0.1:80 check inter 1s\n server b 10.0.0.2:80\n',
  )
  const reasonsOf = (config: typeof before) => {
    const step = plan({ loaded: before, servers: new Map() }, { config, servers: new Map() })
    return step.kind === 'reload' ? step.reasons : step.kind
  }
  expect(reasonsOf(same)).toBe('nothing')
  expect(reasonsOf(other)).toEqual([
    'frontend www: bind :81, bind :80 changed',
    'backend web: server b added',
    'backend web: settings of server a changed',
  ])
})

test('the reasons for a reload name the first few servers that were added or removed', () => {
  const backendWith = (names: string) =>
    parseStructure(`backend web\n${names.replaceAll(/\w/g, ' server $& 10.0.0.1:80\n')}`)
  const running = { loaded: backendWith('ab'), servers: new Map() }
  expect(plan(running, { config: backendWith('cdefghijk'), servers: new Map() })).toMatchObject({
    reasons: [
      'backend web: servers c, d, e, f and 5 more added',
      'backend web: servers a and b removed',
    ],
  })
})

test('the parser accepts any text', async () => {
  await fc.assert(fc.property(fc.string(), text => void parseStructure(`backend x\n${text}`)))
})

test('a server that is known to be down stays out of rotation after a reload that renames it', () => {
  const file = (names: readonly string[]) =>
    parseStructure(
      `backend web\n${names.map((name, at) => `  server ${name} 10.0.0.${at + 1}:80 check\n`).join('')}`,
    )
  const ready = { port: 80, weight: 1, admin: 'ready' } as const
  const servers = new Map<string, LiveServer>([
    ['web/slot1', { ...ready, ip: '10.0.0.1', isUp: true }],
    ['web/slot2', { ...ready, ip: '10.0.0.2', isUp: false }],
    // A free slot keeps its last address.
    ['web/slot3', { ...ready, ip: '10.0.0.2', admin: 'maint', isUp: true }],
  ])
  const want = {
    ip: undefined,
    port: undefined,
    weight: undefined,
    maxconn: undefined,
    admin: 'ready',
  } as const
  const running = { loaded: file(['slot1', 'slot2', 'slot3']), servers }
  const wanted = (first: AdminState) => ({
    config: file(['web-1', 'web-2']),
    servers: new Map<string, ServerTarget>([
      ['web/web-1', { ...want, admin: first }],
      ['web/web-2', want],
    ]),
  })
  expect(serversToDisableInFile(running, wanted('ready'))).toEqual(['web/web-2'])
  expect(serversToDisableInFile(running, wanted('drain')), 'nobody else is left').toEqual([])
})

test('a server that a reload will rename keeps its traffic until the reload', () => {
  const ready = { weight: 1, admin: 'ready', maxconn: undefined } as const
  const first = { ip: '10.0.0.1', port: 3001 }
  const second = { ip: '10.0.0.1', port: 3000 }
  const loaded = parseStructure('backend web\n server web-1 10.0.0.1:3001 check\n')
  const running = { loaded, servers: new Map([['web/web-1', { ...ready, ...first }]]) }
  const config = parseStructure(
    'backend web\n server web-1 10.0.0.1:3000 check\n server web-1:3001 10.0.0.1:3001 check\n',
  )
  const planned = (admin: AdminState) => {
    const servers = new Map<string, ServerTarget>([
      ['web/web-1', { ...ready, ...second }],
      ['web/web-1:3001', { ...ready, ...first, admin }],
    ])
    return plan(running, { config, servers })
  }
  expect(planned('ready')).toMatchObject({ kind: 'reload', out: [] })
  expect(planned('drain')).toMatchObject({ kind: 'reload', out: [{ kind: 'state', to: 'maint' }] })
})
