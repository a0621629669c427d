/**
 * Replays recorded connections between real Serf clients and a real Serf agent. The client's bytes are
 * fed to Muster's RPC server, whose responses and pushed records must match the recording byte for
 * byte.
 */
import { readFileSync } from 'node:fs'
import { setImmediate as turn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { type Clock, silentLog } from '../../../base/tools/index.ts'
import {
  asBytes,
  asMap,
  asText,
  asUint,
  type Decoded,
  decodeMsgpack,
  encodeMsgpack,
  Float64,
  type MsgpackValue,
  RawValue,
} from '../../../base/codec/index.ts'
import type { SerfEvent } from '../events.ts'
import type { ReceivedResponse } from '../effects.ts'
import type { RpcBackend } from './backend.ts'
import { RpcDispatcher } from './dispatcher.ts'
import { coordinateResponse, type Fields, keySummary, decodeMembers } from './records.ts'
import type { RpcRequest } from './requests.ts'
import { RpcSession } from './session.ts'

interface Line {
  readonly dir: 'c>s' | 's>c'
  readonly hex?: string
  readonly decoded?: readonly Record<string, unknown>[]
}
const file = new URL('../../../../test/fixtures/vectors/serf-rpc.json', import.meta.url)
const { sessions } = JSON.parse(readFileSync(file, 'utf8')) as {
  sessions: { name: string; lines: Line[] }[]
}
const bytesOf = (line: Line) => Buffer.from(line.hex ?? '', 'hex')
const hexOf = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex')

/** Splits the bytes of a connection into msgpack values. */
function values(bytes: Uint8Array): { hex: string; fields: Fields }[] {
  const found: { hex: string; fields: Fields }[] = []
  for (let at = 0; at < bytes.length;) {
    const { value, end } = decodeMsgpack(bytes, at)
    found.push({ hex: hexOf(bytes.subarray(at, end)), fields: asMap(value) })
    at = end
  }
  return found
}

/** One request from the client, and everything that the agent sent before the next request. */
interface Exchange {
  readonly request: Line
  readonly response: {
    readonly error: string
    readonly body: Fields | undefined
    readonly records: readonly Fields[]
  }
  readonly sent: readonly { hex: string; fields: Fields }[]
}

function exchangesIn(lines: readonly Line[]): Exchange[] {
  const starts = lines.flatMap((line, at) => (line.dir === 'c>s' && line.hex !== undefined ? [at] : []))
  return starts.map((start, i) => {
    const responses = lines.slice(start + 1, starts[i + 1]).filter(line => line.dir === 's>c')
    const sent = values(Buffer.concat(responses.map(bytesOf)))
    const [header, second] = sent
    const body = second?.fields.has('Error') === false ? second.fields : undefined
    const rest = sent.slice(body === undefined ? 1 : 2)
    const records = rest.filter((_, at) => at % 2 === 1).map(({ fields }) => fields)
    const error = header === undefined ? '' : textField(header.fields, 'Error')
    return { request: lines[start] as Line, response: { error, body, records }, sent }
  })
}

/** A fake backend that returns the results from the recording, one exchange at a time. */
class RecordedAgent implements RpcBackend {
  nowMs = 0
  #now: Exchange['response'] = { error: '', body: undefined, records: [] }
  #listener: ((event: SerfEvent) => void) | undefined
  readonly clock: Clock = { nowMs: () => this.nowMs, wallMs: () => 0, after: () => ({ cancel() {} }) }
  readonly logs = {
    recent: () =>
      this.#now.records.flatMap(r => [
        '2026/11/20 09:43:12 [TRACE] below every level',
        textField(r, 'Log'),
      ]),
    onLine: () => () => {},
  }

  expect(response: Exchange['response']): void {
    this.#now = response
    if (response.error === 'No pending queries matching ID') this.nowMs += 1_000_000
  }

  /** Emits the events that the recorded agent pushed during the current exchange. */
  emit(): void {
    for (const record of this.#now.records)
      if (record.has('Event')) this.#listener?.(this.#eventOf(record))
  }

  members = () => decodeMembers(this.#body())
  tags = () => ({})
  stats = () =>
    Object.fromEntries(
      Array.from(
        this.#body(),
        ([key, section]) => [key, Object.fromEntries(textsOf(asMap(section)))] as const,
      ),
    )
  async join() {
    const refused = this.#now.error.matchAll(
      /^\t\* Failed to join (\S+): dial tcp (\S+): connect: connection refused$/gm,
    )
    const cause = { code: 'ECONNREFUSED', syscall: 'connect' }
    const errors = Array.from(refused, ([, address = '', peer]) => {
      return { address, error: new Error(`${peer}: connect ECONNREFUSED ${peer}`, { cause }) }
    })
    return { contacted: uintField(this.#body(), 'Num', 1000), errors }
  }
  leave = () => this.#act()
  forceLeave = () => this.#act()
  userEvent = () => this.#act()
  setTags = () => this.#act()
  onEvent(listener: (event: SerfEvent) => void) {
    this.#listener = listener
    return () => (this.#listener = undefined)
  }
  async query(): Promise<AsyncIterable<ReceivedResponse>> {
    await this.#act()
    const { records } = this.#now
    const isDone = (record: Fields) => textField(record, 'Type') === 'done'
    return (async function* () {
      for (const record of records) {
        if (isDone(record)) return
        const kind = textField(record, 'Type') as 'ack' | 'response'
        yield { kind, from: textField(record, 'From'), payload: bytesField(record, 'Payload') }
      }
    })()
  }
  coordinate() {
    return coordinateResponse.decode(this.#body())
  }
  async keys() {
    const { keys = {}, ...summary } = keySummary.decode(this.#body())
    return { keys, ...summary, error: this.#now.error }
  }

  #body(): Fields {
    return this.#now.body ?? new Map()
  }

  async #act(): Promise<void> {
    const { error } = this.#now
    if (error !== '') throw new Error(error.replace('failed to respond to key query: ', ''))
  }

  #eventOf(record: Fields): SerfEvent {
    const kind = textField(record, 'Event')
    if (kind.startsWith('member-'))
      return { kind: kind as 'member-join', members: decodeMembers(record) }
    const name = textField(record, 'Name')
    const payload = bytesField(record, 'Payload')
    const ltime = uintField(record, 'LTime', 1e9)
    if (kind === 'user')
      return { kind: 'user', name, payload, ltime, coalesce: record.get('Coalesce') === true }
    const deadlineMs = this.nowMs + 1000
    return {
      kind: 'query',
      name,
      payload,
      ltime,
      id: 1,
      sourceNode: '',
      deadlineMs,
      respond: () => this.#act(),
    }
  }
}

const textField = (fields: Fields, name: string) => asText(fields.get(name))
const bytesField = (fields: Fields, name: string) => asBytes(fields.get(name))
const uintField = (fields: Fields, name: string, max: number) => asUint(fields.get(name), max)
const textsOf = (fields: Fields) => Array.from(fields, ([key, text]) => [key, asText(text)] as const)

/** Sorts the keys of every map, since the recorded agent wrote maps in random order. */
function canonical(value: Decoded): MsgpackValue {
  if (value instanceof RawValue) return value.text
  if (Array.isArray(value)) return value.map(canonical)
  if (!(value instanceof Map)) return value as null | boolean | number | bigint | Uint8Array | Float64
  return new Map(
    [...value].sort(([a], [b]) => (a < b ? -1 : 1)).map(([key, item]) => [key, canonical(item)]),
  )
}
const canonicalHex = (fields: Fields) =>
  hexOf(encodeMsgpack(canonical(fields as Map<string, Decoded>), 'new'))

/**
 * Replays a recorded connection, and checks that the responses match the recording.
 * @returns the requests that were decoded
 */
async function replay(name: string, lines: readonly Line[]): Promise<RpcRequest[]> {
  const agent = new RecordedAgent()
  const out: Uint8Array[] = []
  const session = new RpcSession(name.startsWith('auth') ? 'sekret' : '')
  const deps = { clock: agent.clock, log: silentLog }
  const dispatcher = new RpcDispatcher(agent, deps, bytes => out.push(bytes) > 0)
  const asked: RpcRequest[] = []
  for (const { request, response, sent } of exchangesIn(lines)) {
    agent.expect(response)
    out.length = 0
    session.receive(bytesOf(request))
    for (let step = session.next(); step.kind !== 'wait'; step = session.next()) {
      if (step.kind === 'perform') {
        asked.push(step.request)
        // If a request throws, the connection is closed.
        const performed = await dispatcher.perform(step.request).catch(() => undefined)
        if (performed === undefined) break
        out.push(performed.bytes)
        performed.followUp?.()
      } else if (step.bytes !== undefined) out.push(step.bytes)
      if (step.kind === 'close') break
    }
    agent.emit()
    for (let turns = 0; turns < 50 && values(Buffer.concat(out)).length < sent.length; turns++)
      await turn()
    const ours = values(Buffer.concat(out))
    expect(ours.map(({ fields }) => canonicalHex(fields))).toEqual(
      sent.map(({ fields }) => canonicalHex(fields)),
    )
    const isStats = (fields: Fields) => fields.has('runtime')
    const exact = (all: typeof sent) =>
      all.filter(({ fields }) => !isStats(fields)).map(({ hex }) => hex)
    expect(exact(ours)).toEqual(exact(sent))
  }
  dispatcher.end()
  return asked
}

for (const { name, lines } of sessions) {
  test(`our agent responds to the recorded connection "${name}" with the recorded bytes`, async () => {
    await replay(name, lines)
  })
}

test('every field of every recorded request is decoded', async () => {
  const seen = new Set<string>()
  for (const { name, lines } of sessions) {
    const bodies = lines
      .filter(({ dir, hex }) => dir === 'c>s' && hex !== undefined)
      .map(({ decoded = [] }) => decoded)
    const asked = await replay(name, lines)
    for (const request of asked) {
      const at = bodies.findIndex(
        ([h]) => h?.['Seq'] === request.seq && h['Command'] === request.command,
      )
      const [written] = bodies.splice(at, 1)
      expect(shown(request), name).toEqual(fieldsOf(request.command, written?.[1] ?? {}))
      seen.add(request.command)
    }
  }
  expect([...seen].sort()).toEqual([
    'event',
    'force-leave',
    'get-coordinate',
    'install-key',
    'join',
    'leave',
    'list-keys',
    'members',
    'members-filtered',
    'monitor',
    'query',
    'remove-key',
    'respond',
    'stats',
    'stop',
    'stream',
    'tags',
    'use-key',
  ])
})

/**
 * Converts a request to the format of the recording, with bytes as hex strings and maps as plain
 * objects.
 */
function shown(request: RpcRequest): unknown {
  return JSON.parse(
    JSON.stringify(request, (key, value: unknown) => {
      if (key === 'seq') return undefined
      if (value instanceof Map) return Object.fromEntries(value)
      return value instanceof Uint8Array ? hexOf(value) : value
    }),
  )
}

type Written = Readonly<Record<string, unknown>>
/**
 * Returns a recorded bytes field as hex. Older clients send bytes as a string, in which case the
 * recording also has a string.
 */
const hexIn = (value: unknown) =>
  typeof value === 'string'
    ? hexOf(Buffer.from(value))
    : ((value as { $bytes: string } | null)?.$bytes ?? '')

function fieldsOf(command: string, w: Written): unknown {
  const fields: Readonly<Record<string, () => Written>> = {
    event: () => ({ name: w['Name'], payload: hexIn(w['Payload']), coalesce: w['Coalesce'] }),
    'force-leave': () => ({ node: w['Node'], prune: w['Prune'] ?? false }),
    'get-coordinate': () => ({ node: w['Node'] }),
    join: () => ({ addresses: w['Existing'], replay: w['Replay'] }),
    'members-filtered': () => ({
      name: w['Name'] ?? '',
      status: w['Status'] ?? '',
      tags: w['Tags'] ?? {},
    }),
    monitor: () => ({ level: w['LogLevel'] }),
    query: () => ({
      name: w['Name'],
      payload: hexIn(w['Payload']),
      relayFactor: w['RelayFactor'] ?? 0,
      filters: { nodes: w['FilterNodes'] ?? [], tags: w['FilterTags'] ?? {} },
      wantAck: w['RequestAck'] ?? false,
      timeoutMs: Number(w['Timeout'] ?? 0) / 1e6,
    }),
    respond: () => ({ handle: w['ID'], payload: hexIn(w['Payload']) }),
    stop: () => ({ startedSeq: w['Stop'] }),
    stream: () => ({ filters: w['Type'] }),
    tags: () => ({ set: w['Tags'] ?? {}, remove: w['DeleteTags'] ?? [] }),
  }
  const isKey = ['install-key', 'use-key', 'remove-key'].includes(command)
  return { command, ...(isKey ? { key: w['Key'] } : fields[command]?.()) }
}

test('requests of the real serf command encode to the same bytes again', () => {
  let requests = 0
  for (const { lines } of sessions.filter(({ name }) => name.startsWith('cli '))) {
    for (const line of lines.filter(({ dir }) => dir === 'c>s')) {
      for (const { hex, fields } of values(bytesOf(line))) {
        expect(canonicalHex(fields)).toBe(hex)
        requests++
      }
    }
  }
  expect(requests).toBe(68)
})
