import { expect, test } from 'vitest'
import { describeFailure } from './failure.ts'
import { LastOutput } from './last-output.ts'
import { ServiceCore } from './service-core.ts'
import { makeServiceSpec } from './spec.ts'
import { quoteLine, seededRandom } from '../../base/tools/index.ts'

const EXITED = { code: 'exited', status: 1 } as const

test('a failure includes the line that explains it, without color codes, and 20 lines of context', () => {
  const trace = Array.from({ length: 90 }, (_, index) => `    at frame ${index}`)
  const output = new LastOutput()
  for (const line of ['starting', ...trace, '\x1b[31mError: no database\x1b[39m', ...trace])
    output.add(line)
  const { reason, lines } = describeFailure(EXITED, output.lines)
  expect(reason).toEqual({ ...EXITED, line: 'Error: no database' })
  expect([lines.length, lines.indexOf('Error: no database')]).toEqual([20, 4])
})

const REQUESTS = Array.from({ length: 30 }, (_, id) => `10.0.0.7 "GET /items/${id}" 404 Not Found`)

/** In each row, `»` marks the line that should be quoted. */
test.for<[string, number, ...string[]]>([
  [
    'a compiler',
    1,
    '»scale.c:2:10: fatal error: png.h: No such file or directory',
    'compilation terminated.',
    'make: *** [scale.o] Error 1',
    'Error: build step failed with exit code 2',
  ],
  [
    'a program that gives up',
    1,
    '»[ERROR] Address already in use: 0.0.0.0:8125',
    'retrying in 2 s',
    '[ERROR] giving up on 0.0.0.0:8125',
  ],
  [
    'a program that retries',
    1,
    "»[ERROR] Connection in use: ('0.0.0.0', 8000)",
    '[ERROR] Retrying in 1 second.',
    "[ERROR] Can't connect to ('0.0.0.0', 8000)",
  ],
  [
    'an error followed by many info lines',
    1,
    '»ERROR no license',
    ...Array.from({ length: 65 }, (_, id) => `INFO closing worker ${id}`),
  ],
  ['advice', 127, '»sh: 1: tsup: not found', 'Missing tools come with "npm ci".'],
  [
    'Perl',
    255,
    '»syntax error at list.pl line 9, near ")"',
    'Execution of list.pl aborted due to compilation errors.',
  ],
  ['a killed child', 137, 'ERROR: slow query', '»Killed', 'export: cleaned up'],
  ['a killed container', 137, 'ERROR: slow query'],
  [
    'a wrapped exception',
    3,
    "»ModuleNotFoundError: No module named 'lxml'",
    '',
    'The above exception was the direct cause of the following exception:',
    '',
    'Traceback (most recent call last):',
    '  File "app.py", line 4',
    'RuntimeError: Could not load the plugins',
  ],
  ['a startup banner', 13, 'player 2.0 starting'],
  ['a report without errors', 1, 'checked 12 files, 0 errors', 'failover is on'],
  ['an error that the program survived', 1, 'Error: mail server refused the login', ...REQUESTS],
  ['a note about using defaults', 1, 'app.env not found, using defaults', '»Error: startup failed'],
  ['a type error after a note', 1, 'cache file not found', '»TypeError: exit is not a function'],
  [
    'a database',
    1,
    '»[ERROR] InnoDB: Unable to lock ./ibdata1 error: 11',
    '[Note] closing tables',
    '[ERROR] Aborting',
  ],
  ['npm', 1, '»sh: 1: next: Permission denied', 'npm ERR! code 126', 'npm ERR! command failed'],
  [
    'a cache',
    1,
    '»# Warning: bind: Address already in use',
    '# Failed listening on port 6379 (TCP), aborting.',
  ],
  ['JSON without an error', 1, '{"level":"info","msg":"no cache found","error":null}'],
])('a crash report quotes the line with the cause, or no line at all: %s', ([, status, ...marked]) => {
  const output = marked.map(line => line.replace('»', ''))
  const { reason } = describeFailure({ code: 'exited', status }, output)
  expect(reason.line).toBe(marked.find(line => line.startsWith('»'))?.slice(1))
})

test('the line quoted from a structured log includes the cause, no matter how many fields come before it', () => {
  const error = 'dial tcp 10.2.0.8:5672: connection refused'
  const trace = 'f'.repeat(300)
  for (const line of [
    JSON.stringify({ level: 'fatal', trace, msg: 'no start', error }),
    JSON.stringify({ level: 60, trace, err: { message: error } }),
    `trace=${trace} level=fatal msg="no start" err="${error}"`,
  ])
    expect(describeFailure(EXITED, [line, '{"level":"info","msg":"bye"}']).reason.line).toContain(error)
})

test.for([
  "/usr/bin/env: 'bash\\r': No such file or directory",
  "run.sh: line 2: $'\\r': command not found",
  'run.sh: 2: \r: not found',
])('Windows line endings are recognized in %j', line => {
  expect(describeFailure({ code: 'exited', status: 127 }, [line]).reason.hasCrlf).toBe(true)
})

test('the explanation of a crash is kept while the service is starting again', () => {
  const core = new ServiceCore(
    makeServiceSpec('web', ['web'], { ready: { tcp: 1, timeout: 60_000 } }),
    seededRandom(1),
  )
  core.start()
  core.spawned(0)
  core.exited(EXITED, 10, ['Error: no database', 'Node.js v20.20.2'])
  core.tick(core.nextTickMs() as number)
  core.spawned(200)
  core.probed('connection refused', 210)
  expect([core.state, core.failure?.reason.line]).toEqual(['starting', 'Error: no database'])
})

test("only the last 64 KiB of a service's output is kept in memory", () => {
  const output = new LastOutput()
  for (let number = 0; number < 5_000; number++) output.add(`${number}`.padStart(99))
  expect([output.lines.length, output.lines.at(-1)?.trim()]).toEqual([655, '4999'])
})

test('the quote of a long line shows both the name of the error and its cause (D8)', () => {
  const line = `SqliteError: ${'SELECT col, '.repeat(160)}- no such table: orders`
  const { reason } = describeFailure(EXITED, [line])
  expect(quoteLine(reason.line)).toMatch(/^"SqliteError: .*….*no such table: orders"$/)
})
