import { readFileSync } from 'node:fs'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { silentLog, systemClock } from '../../../base/tools/index.ts'
import {
  asMap,
  Float64,
  type Decoded,
  decodeMsgpack,
  type MsgpackValue,
  RawValue,
} from '../../../base/codec/index.ts'
import type { SerfEvent } from '../events.ts'
import type { SerfMember } from '../member.ts'
import type { RpcBackend } from './backend.ts'
import { RpcDispatcher } from './dispatcher.ts'
import { decodeRecord, encodeRecord, encodeEventRecord, member, decodeMembers } from './records.ts'
import { ReplyReader } from './reply-reader.ts'
import { REQUEST_BYTES_MAX, RpcSession, type SessionStep } from './session.ts'

interface Line {
  readonly dir: 'c>s' | 's>c'
  readonly hex?: string
  readonly event?: string
}
interface Recording {
  readonly name: string
  readonly lines: readonly Line[]
}
const recordings = (
  JSON.parse(
    readFileSync(new URL('../../../../test/fixtures/vectors/serf-rpc.json', import.meta.url), 'utf8'),
  ) as {
    sessions: Recording[]
  }
).sessions
const recorded = (name: string) => recordings.find(session => session.name === name) as Recording
const bytesOf = (line: Line) => Buffer.from(line.hex ?? '', 'hex')
const known = recordings.filter(
  ({ lines }) =>
    !lines.some(line =>
      /list-keys|-key|get-coord|monitor|bogus/.test(bytesOf(line).toString('latin1')),
    ),
)

/** Returns the session's steps until it has to wait for input or closes the connection. */
function steps(session: RpcSession): SessionStep[] {
  const taken: SessionStep[] = []
  for (;;) {
    const step = session.next()
    if (step.kind === 'wait') return taken
    taken.push(step)
    if (step.kind === 'close') return taken
  }
}

function responsesOf(taken: readonly SessionStep[]): Buffer {
  return Buffer.concat(
    taken
      .map(step => (step.kind === 'response' || step.kind === 'close' ? (step.bytes ?? []) : []))
      .map(b => Buffer.from(b)),
  )
}

/** Converts a decoded value to a value that encodes to the same bytes. */
function encodable(value: Decoded): MsgpackValue {
  if (value instanceof RawValue) return value.text
  if (value instanceof Map)
    return new Map(Array.from(value, ([key, item]) => [key, encodable(item)] as const))
  if (Array.isArray(value)) return value.map(encodable)
  return value as null | boolean | number | bigint | Uint8Array | Float64
}

test('recorded requests decode the same whether their bytes arrive one by one or all at once', () => {
  for (const { name, lines } of known) {
    const key = name.startsWith('auth') ? 'sekret' : ''
    const whole = new RpcSession(key)
    const bytewise = new RpcSession(key)
    for (const line of lines.filter(({ dir }) => dir === 'c>s')) {
      whole.receive(bytesOf(line))
      const stepsBytewise: SessionStep[] = []
      for (const byte of bytesOf(line)) {
        bytewise.receive(Uint8Array.of(byte))
        if (stepsBytewise.at(-1)?.kind !== 'close') stepsBytewise.push(...steps(bytewise))
      }
      expect(stepsBytewise, name).toEqual(steps(whole))
    }
  }
})

test('handshakes, authentication and refused commands get the recorded responses, byte for byte', () => {
  const names = [
    'handshake',
    'handshake-bad-version-then-good-then-duplicate',
    'command-before-handshake',
    'unknown-command',
    'auth-errors',
    'auth-before-handshake',
  ]
  for (const { name, lines } of names.map(recorded)) {
    const session = new RpcSession(name.startsWith('auth') ? 'sekret' : '')
    for (const [i, line] of lines.entries()) {
      if (line.dir !== 'c>s') continue
      session.receive(bytesOf(line))
      expect(responsesOf(steps(session)).toString('hex')).toBe(lines[i + 1]?.hex)
    }
  }
})

test('member and event records encode to the recorded bytes', () => {
  let members = 0
  let events = 0
  for (const line of recordings.flatMap(session => session.lines).filter(({ dir }) => dir === 's>c')) {
    const bytes = bytesOf(line)
    for (let at = 0; at < bytes.length;) {
      const { value, end } = decodeMsgpack(bytes, at)
      const fields = asMap(value)
      const hex = bytes.subarray(at, end).toString('hex')
      at = end
      const kind = fields.get('Event')
      if (fields.has('Members') && kind === undefined) {
        const encodable = decodeMembers(fields).map(member.encode)
        expect(Buffer.from(encodeRecord({ Members: encodable })).toString('hex')).toBe(hex)
        members++
      } else if (kind instanceof RawValue && kind.text === 'user') {
        const event = {
          kind: 'user' as const,
          name: (fields.get('Name') as RawValue).text,
          payload: (fields.get('Payload') ?? new Uint8Array(0)) as Uint8Array,
          ltime: fields.get('LTime') as number,
          coalesce: fields.get('Coalesce') as boolean,
        }
        expect(Buffer.from(encodeEventRecord(event, 0)).toString('hex')).toBe(hex)
        events++
      }
    }
  }
  expect([members > 5, events]).toEqual([true, 2])
})

test('the client separates headers and bodies, and every recorded response encodes to its bytes again', () => {
  for (const { lines } of recordings) {
    const bytes = Buffer.concat(lines.filter(({ dir }) => dir === 's>c').map(bytesOf))
    const parts: Buffer[] = []
    for (let at = 0; at < bytes.length;) {
      const { value, end } = decodeMsgpack(bytes, at)
      if (!bytes.subarray(at, end).includes('Coord'))
        parts.push(Buffer.from(encodeRecord(encodable(value) as Map<string, MsgpackValue> as never)))
      else parts.push(bytes.subarray(at, end))
      at = end
    }
    expect(Buffer.concat(parts).toString('hex')).toBe(bytes.toString('hex'))
  }
  const reader = new ReplyReader(seq => seq === 2)
  reader.receive(bytesOf(recorded('join').lines[1] as Line))
  reader.receive(bytesOf(recorded('join').lines[3] as Line))
  expect([reader.next()?.seq, reader.next()?.body?.get('Num'), reader.next()]).toEqual([
    1,
    1,
    undefined,
  ])
})

test('arbitrary bytes never make a session throw, and a closed session stays closed', async () => {
  await fc.assert(
    fc.property(fc.array(fc.uint8Array({ maxLength: 60 }), { maxLength: 8 }), chunks => {
      const session = new RpcSession('')
      session.receive(bytesOf(recorded('handshake').lines[0] as Line))
      for (const chunk of chunks) {
        session.receive(chunk)
        steps(session)
      }
    }),
    { numRuns: 300 },
  )
  const broken = new RpcSession('')
  broken.receive(Uint8Array.of(0xc1))
  expect([broken.next().kind, broken.next().kind]).toEqual(['close', 'close'])
})

test('a value whose declared length exceeds the limit closes the connection before the value arrives', () => {
  const session = new RpcSession('')
  session.receive(Uint8Array.of(0xdb, 0x7f, 0xff, 0xff, 0xff))
  expect(session.next()).toEqual({ kind: 'close', reason: 'value is too long' })
  expect(session.pendingBytes).toBeLessThan(REQUEST_BYTES_MAX)
})

test('members are filtered as in Serf: ^ and $ are added without a group, missing tags are empty, invalid patterns fail', async () => {
  const named = (name: string, tags: Record<string, string>): SerfMember => ({
    ...member.decode(
      new Map<string, Decoded>([
        ['Addr', Uint8Array.of(10, 0, 0, 1)],
        ['Status', new RawValue(Buffer.from('alive'))],
      ]),
    ),
    name,
    tags,
  })
  const all = [named('web-1', { role: 'web' }), named('db-1', { role: 'db' }), named('x', {})]
  const dispatcher = new RpcDispatcher(
    { members: () => all } as unknown as RpcBackend,
    { clock: systemClock, log: silentLog },
    () => true,
  )
  const found = async (name: string, status: string, tags: [string, string][] = []) => {
    const response = await dispatcher.perform({
      seq: 1,
      command: 'members-filtered',
      name,
      status,
      tags: Object.fromEntries(tags),
    })
    const { end } = decodeMsgpack(response.bytes)
    return decodeMembers(decodeRecord(response.bytes.subarray(end))).map(member => member.name)
  }
  expect(await found('', '')).toEqual(['web-1', 'db-1', 'x'])
  expect(await found('web', '')).toEqual([])
  expect(await found('web|x', '')).toEqual(['web-1', 'x'])
  expect(await found('(?i)WEB-1', 'alive')).toEqual(['web-1'])
  expect(await found('', '', [['role', '']])).toEqual(['x'])
  expect(await found('', '', [['role', '(a+)+b|w.*']])).toEqual(['web-1'])
  await expect(found('(', '')).rejects.toThrow()
})

test('events that do not match the filter, or that a slow client has no room for, are not sent', async () => {
  let emit: (event: SerfEvent) => void = () => {}
  let hasRoom = true
  const pushed: Uint8Array[] = []
  const backend = {
    onEvent: (listener: typeof emit) => ((emit = listener), () => {}),
  } as unknown as RpcBackend
  const dispatcher = new RpcDispatcher(
    backend,
    { clock: systemClock, log: silentLog },
    bytes => hasRoom && pushed.push(bytes) > 0,
  )
  const response = await dispatcher.perform({ seq: 7, command: 'stream', filters: 'user:a' })
  response.followUp?.()
  const user = (name: string): SerfEvent => ({
    kind: 'user',
    name,
    payload: new Uint8Array(0),
    ltime: 1,
    coalesce: false,
  })
  for (const name of ['a', 'b']) emit(user(name))
  hasRoom = false
  emit(user('a'))
  expect(pushed.length).toBe(1)
})
