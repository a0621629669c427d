import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import {
  type Clock,
  identifyProcess,
  isAlive,
  type Log,
  type RunningScript,
  runScript,
  type ScriptCall,
  type ScriptResult,
  silentLog,
  systemClock,
} from '../../base/tools/index.ts'
import type { MemberEvent, QueryEvent, SerfMember, UserEvent } from '../serf/index.ts'
import { EventHandlers, type EventHandlersOptions } from './event-handlers.ts'
import { parseHandler } from './handler-spec.ts'
import { scriptEnvironment, scriptInput } from './script-input.ts'

function member(name: string, tags: Record<string, string>): SerfMember {
  const versions = {
    protocolMin: 1,
    protocolMax: 5,
    protocolCur: 2,
    delegateMin: 2,
    delegateMax: 5,
    delegateCur: 5,
  }
  const address = { addr: Uint8Array.of(10, 0, 0, 7), ip: '10.0.0.7', port: 7946 }
  return { name, ...address, tags, status: 'alive', ...versions, statusLTime: 0, goneAtMs: 0 }
}

const join1: MemberEvent = { kind: 'member-join', members: [member('web-1', { role: 'web' })] }
const user = (name: string, payload = ''): UserEvent => {
  return { kind: 'user', name, payload: Buffer.from(payload), ltime: 4, coalesce: true }
}

function query(responses: string[], respond?: QueryEvent['respond']): QueryEvent {
  const fields = {
    kind: 'query',
    name: 'load',
    payload: new Uint8Array(0),
    ltime: 5,
    id: 1,
    sourceNode: 'x',
  } as const
  const keep = async (payload: Uint8Array) => void responses.push(Buffer.from(payload).toString())
  return { ...fields, deadlineMs: Infinity, respond: respond ?? keep }
}

/** Returns a log that collects each warning and error, together with the script that it is about. */
function collectingLog() {
  const lines: string[] = []
  const keep = (fields: Readonly<Record<string, unknown>>, sentence: string) =>
    void lines.push(`${sentence}: ${String(fields['script'])}`)
  const log: Log = { ...silentLog, error: keep, warn: keep }
  return { log, lines }
}

function handlersFor(specs: string[], more: Partial<EventHandlersOptions> = {}): EventHandlers {
  const options = {
    selfName: 'me',
    tags: () => ({}),
    spawn: runScript,
    log: silentLog,
    clock: systemClock,
  }
  return new EventHandlers({ ...options, specs: specs.map(parseHandler), ...more })
}

/**
 * Returns a fake `spawn` whose scripts keep running until the test calls their `end` or they are
 * killed.
 */
function manualScripts() {
  const running: { call: ScriptCall; end(result?: Partial<ScriptResult>): void }[] = []
  const killed: string[] = []
  const spawn = (call: ScriptCall): RunningScript => {
    const { promise, resolve } = withResolvers<ScriptResult>()
    const end = (result: Partial<ScriptResult> = {}) =>
      resolve({ exitStatus: 0, signal: undefined, output: new Uint8Array(0), ...result })
    running.push({ call, end })
    const kill = (signal: string) => {
      killed.push(signal)
      end({ exitStatus: undefined, signal })
    }
    return { ended: promise, kill }
  }
  return { spawn, running, killed }
}

function withResolvers<T>() {
  let resolve: (value: T) => void = () => {}
  const promise = new Promise<T>(settle => {
    resolve = settle
  })
  return { promise, resolve }
}

const turn = () => new Promise<void>(resolve => void setImmediate(resolve))

test('handler specifications are parsed as in Serf', () => {
  const read = (spec: string) => {
    const { filters, script } = parseHandler(spec)
    return [...filters.map(({ kind, name }) => `${kind}/${name}`), script]
  }
  expect(read('notify.sh a b')).toEqual(['*/', 'notify.sh a b'])
  expect(read('*=x')).toEqual(['*/', 'x'])
  expect(read('=x')).toEqual(['*/', 'x'])
  expect(read('member-join,user:deploy,query:=x --y=1')).toEqual([
    'member-join/',
    'user/deploy',
    'query/',
    'x --y=1',
  ])
  expect(() => parseHandler('handler.sh --x=1')).toThrow(
    '"handler.sh --x" is not an event, so "1" would never run',
  )
})

test('scripts get the same environment variables as in Serf', () => {
  const self = { name: 'me', tags: { 'my-Tag.x': 'v', '1st': 'q', é: 'u', role: 'lb\nx' } }
  expect(scriptEnvironment(user('deploy'), self)).toEqual({
    SERF_TAG_MY_TAG_X: 'v',
    SERF_TAG_1ST: 'q',
    SERF_TAG__: 'u',
    SERF_TAG_ROLE: 'lb\nx',
    SERF_EVENT: 'user',
    SERF_SELF_NAME: 'me',
    SERF_SELF_ROLE: 'lb\nx',
    SERF_USER_EVENT: 'deploy',
    SERF_USER_LTIME: '4',
  })
  expect(scriptEnvironment(query([]), { name: 'me', tags: {} })).toEqual({
    SERF_EVENT: 'query',
    SERF_SELF_NAME: 'me',
    SERF_SELF_ROLE: '',
    SERF_QUERY_NAME: 'load',
    SERF_QUERY_LTIME: '5',
  })
})

test("a script's input has one line for each member, or the payload with a final newline, as in Serf", () => {
  const members = [member('a\tb\nc\\', { role: 'r\t', z: '1,2=3' }), member('plain', {})]
  expect(Buffer.from(scriptInput({ kind: 'member-failed', members })).toString()).toBe(
    'a\\tb\\nc\\\t10.0.0.7\tr\\t\trole=r\\t,z=1,2=3\nplain\t10.0.0.7\t\t\n',
  )
  const texts = ['', 'x', 'x\n'].map(payload => Buffer.from(scriptInput(user('e', payload))).toString())
  expect(texts).toEqual(['', 'x\n', 'x\n'])
})

test('a script gets its arguments, environment and input, and its output becomes the response to a query', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'muster-handlers-'))
  onTestFinished(() => rmSync(dir, { recursive: true }))
  writeFileSync(
    join(dir, 'h.sh'),
    `echo "$1 $SERF_EVENT $SERF_SELF_NAME $SERF_TAG_DC" >> ${dir}/out; cat >> ${dir}/out`,
  )
  const responses: string[] = []
  const handlers = handlersFor(
    [`member-join,user:deploy=sh ${dir}/h.sh arg`, 'query:load=echo 1.5; echo 2 >&2'],
    {
      tags: () => ({ dc: 'x' }),
    },
  )
  for (const event of [join1, user('other'), user('deploy', 'v1'), query(responses)])
    handlers.handle(event)
  await handlers.waitUntilIdle()
  expect(readFileSync(join(dir, 'out'), 'utf8')).toBe(
    'arg member-join me x\nweb-1\t10.0.0.7\tweb\trole=web\narg user me x\nv1\n',
  )
  expect(responses).toEqual(['1.5\n2\n'])
})

test('a script that fails or prints nothing does not respond to a query, and a rejected response is logged', async () => {
  const { log, lines } = collectingLog()
  const responses: string[] = []
  const handlers = handlersFor(['query=echo no; exit 3', 'query=true', 'query=echo late'], { log })
  handlers.handle(query(responses, () => Promise.reject(new Error('response already sent'))))
  await handlers.waitUntilIdle()
  expect(responses).toEqual([])
  expect(lines.sort()).toEqual([
    "a handler's output was not sent as a response: echo late",
    'an event handler failed: echo no; exit 3',
  ])
})

test("only the last 8 KiB of a script's output are kept, and a script can ignore its input", async () => {
  const { promise, resolve } = withResolvers<Uint8Array>()
  const handlers = handlersFor(['query=head -c 20000 /dev/zero | tr "\\0" a; echo z'])
  handlers.handle({
    ...query([], async payload => resolve(payload)),
    payload: Buffer.alloc(1 << 20, 'i'),
  })
  const output = Buffer.from(await promise)
  expect([output.length, output.subarray(-3).toString()]).toEqual([8192, 'az\n'])
  await handlers.waitUntilIdle()
})

test('each script handles one event at a time, and a slow script is logged once and does not delay others', async () => {
  const { spawn, running } = manualScripts()
  const { log, lines } = collectingLog()
  const timers: (() => void)[] = []
  const clock: Clock = { ...systemClock, after: (_ms, fn) => (timers.push(fn), { cancel() {} }) }
  const handlers = handlersFor(['user=slow', 'user=quick', 'member-join=slow'], { spawn, log, clock })
  for (const event of [user('a'), user('b'), join1]) handlers.handle(event)
  const started = () =>
    running.map(({ call }) => `${call.script} ${call.env['SERF_USER_EVENT'] ?? 'join'}`)
  expect(started()).toEqual(['slow a', 'quick a'])
  timers[0]?.()
  running[1]?.end()
  await turn()
  expect(started()).toEqual(['slow a', 'quick a', 'quick b'])
  running[0]?.end()
  await turn()
  running[3]?.end()
  await turn()
  expect(started().slice(3)).toEqual(['slow b', 'slow join'])
  expect(lines).toEqual(['an event handler is still running after 1s: slow'])
  for (const script of running) script.end()
  await handlers.waitUntilIdle()
})

test('once too many events are queued for a script that never exits, further events are dropped with a log message', async () => {
  const { spawn, running } = manualScripts()
  const { log, lines } = collectingLog()
  const handlers = handlersFor(['user=stuck'], { spawn, log })
  for (let i = 0; i < 6000; i++) handlers.handle(user(String(i)))
  expect(lines).toEqual(['an event handler is too slow; dropping its events: stuck'])
  await handlers.stop()
  expect(running.length).toBe(1)
})

test('stopping kills a running script and all of its processes, and later events are ignored', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'muster-handlers-'))
  onTestFinished(() => rmSync(dir, { recursive: true }))
  const out = join(dir, 'out')
  const script = `trap "" TERM; sleep 1000 & echo "$SERF_USER_EVENT $$ $!" >> ${out}; wait; sleep 1000`
  const handlers = handlersFor([`user=${script}`])
  handlers.handle(user('a'))
  handlers.handle(user('b'))
  const words = await vi.waitUntil(() => linesOf(out)[0]?.split(' '), 60_000)
  const started = words.slice(1).map(pid => identifyProcess(Number(pid)))
  // Both processes are running.
  expect(started).toMatchObject(words.slice(1).map(pid => ({ pid: Number(pid) })))
  await handlers.stop()
  await vi.waitUntil(
    () => started.every(identity => identity === undefined || !isAlive(identity)),
    60_000,
  )
  handlers.handle(user('c'))
  await handlers.waitUntilIdle()
  expect(linesOf(out)).toEqual([words.join(' ')])
})

/** Returns the complete lines of a file, or an empty list if the file doesn't exist yet. */
function linesOf(path: string): string[] {
  return existsSync(path) ? readFileSync(path, 'utf8').split('\n').slice(0, -1) : []
}

test('new handlers get the next event, and old handlers still run for queued events', async () => {
  const { spawn, running } = manualScripts()
  const handlers = handlersFor(['user=old'], { spawn })
  handlers.handle(user('a'))
  handlers.handle(user('b'))
  handlers.replace([parseHandler('user=new')])
  handlers.handle(user('c'))
  running[0]?.end()
  await turn()
  const ran = running.map(({ call }) => `${call.script} ${call.env['SERF_USER_EVENT']}`)
  expect(ran).toEqual(['old a', 'new c', 'old b'])
  for (const script of running) script.end()
  await handlers.waitUntilIdle()
})

test('a handler that is removed and added again does not run twice at the same time', async () => {
  const { spawn, running } = manualScripts()
  const handlers = handlersFor(['user=load'], { spawn })
  handlers.handle(user('a'))
  handlers.replace([])
  handlers.replace([parseHandler('user=load')])
  handlers.handle(user('b'))
  expect(running).toHaveLength(1)
  running[0]?.end()
  await turn()
  expect(running).toHaveLength(2)
  running[1]?.end()
  await handlers.waitUntilIdle()
})

test('an event whose name is invalid in an environment variable is skipped, and the next event is handled', async () => {
  const { log, lines } = collectingLog()
  const responses: string[] = []
  const handlers = handlersFor(['user,query=echo ok'], { log })
  handlers.handle(user('a\0b'))
  handlers.handle(query(responses))
  await handlers.waitUntilIdle()
  expect([lines, responses]).toEqual([['an event handler failed: echo ok'], ['ok\n']])
})
