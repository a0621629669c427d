import { expect, test } from 'vitest'
import { LineGroup } from './stack-traces.ts'

function recordsOf(lines: readonly string[], stepMs = 0): string[] {
  const groups: LineGroup[] = []
  let end = 0
  for (const [index, text] of lines.entries()) {
    const line = { atMs: index * stepMs, text, begin: end, end: (end += Buffer.byteLength(text) + 1) }
    if (groups.at(-1)?.add(line) !== true) groups.push(new LineGroup(line))
  }
  return groups.map(({ text }) => text)
}

const TRACES = {
  Java: `Exception in thread "main" java.lang.IllegalStateException: no cart
\tat shop.Cart.open(Cart.java:12)
\tSuppressed: java.io.IOException: closed
\t\tat shop.Store.close(Store.java:40)
Caused by: java.lang.NullPointerException
\tat shop.Store.find(Store.java:7)
\t... 3 more`,
  Node: `Error: ENOENT: no such file or directory, open 'cart'
    at Object.openSync (node:fs:573:18)
    at node:internal/main/run_main_module:28:49 {
  errno: -2,
  code: 'ENOENT'
}`,
  Python: `Traceback (most recent call last):
  File "/srv/shop.py", line 2, in <module>
    carts['a']
KeyError: 'a'

During handling of the above exception, another exception occurred:

Traceback (most recent call last):
  File "/srv/shop.py", line 4, in <module>
    raise ValueError('no cart')
ValueError: no cart`,
  Go: `panic: runtime error: invalid memory address or nil pointer dereference
[signal SIGSEGV: segmentation violation code=0x1 addr=0x0 pc=0x47e2b6]

goroutine 6 [running]:
main.(*Cart).Open(0x0, {0x4a1b2c, 0x3})
\t/srv/cart.go:12 +0x16
created by main.main in goroutine 1
\t/srv/main.go:8 +0x1a`,
  Ruby: `shop.rb:2:in 'open': no cart (RuntimeError)
\tfrom shop.rb:5:in '<main>'`,
  "Python's logging": `ERROR:root:cannot open the cart
Traceback (most recent call last):
  File "/srv/shop.py", line 2, in <module>
KeyError: 'a'`,
  'Python with a two-line message': `Traceback (most recent call last):
  File "/srv/shop.py", line 2, in <module>
psycopg2.OperationalError: connection refused
Is the server running?`,
  "Java's logger": `12:00:01.123 [main] ERROR shop.Cart - cannot open the cart
java.sql.SQLException: no such table
Position: 15
\tat shop.Cart.open(Cart.java:12)`,
  'Node without a module': `node:internal/modules/cjs/loader:1228
  throw err;
  ^

Error: Cannot find module 'express'
Require stack:
- /srv/app.js
    at Module._resolveFilename (node:internal/modules/cjs/loader:1225:15) {
  code: 'MODULE_NOT_FOUND',
  requireStack: [ '/srv/app.js' ]
}

Node.js v20.19.0`,
  PHP: `PHP Fatal error:  Uncaught Exception: no cart in /srv/shop.php:3
Stack trace:
#0 {main}
  thrown in /srv/shop.php on line 3`,
}

test.each(Object.entries(TRACES))(
  'a stack trace from %s becomes one record, separate from the lines around it',
  (_, trace) => {
    const lines = ['before', ...trace.split('\n'), ...trace.split('\n'), 'INFO after']
    expect(recordsOf(lines)).toEqual(['before', trace, trace, 'INFO after'])
  },
)

test('a line after an error starts a new record if it arrives later or looks like the start of a record', () => {
  const lines = ['Error: no cart', 'listening']
  expect(recordsOf(lines, 100)).toEqual(lines)
  for (const next of ['Error: no user', '2026-01-02 ok', '10.0.0.1 - GET /', '{"level":30}'])
    expect(recordsOf(['Error: no cart', next])).toHaveLength(2)
})

test('indentation alone does not join lines into one record', () => {
  const lines = ['rows:', '   1', '   2']
  expect(recordsOf(lines)).toEqual(lines)
})

test('an endless stack trace is split at 64 KiB or after ten seconds, without losing a line', () => {
  const lines = ['Error', ...Array.from({ length: 5_000 }, (_, index) => `    at é (a.js:${index})`)]
  const records = recordsOf(lines)
  expect(records.join('\n')).toBe(lines.join('\n'))
  expect(records.map(text => Buffer.byteLength(text) <= 65_536)).toEqual([true, true])
  expect(recordsOf(lines.slice(0, 60), 250)).toHaveLength(2)
})
