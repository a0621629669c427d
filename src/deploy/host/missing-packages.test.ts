import { expect, test } from 'vitest'
import { adviseOnMissingPackage } from './missing-packages.ts'

test.for([
  ['      c/_cffi_backend.c:2:10: fatal error: Python.h: No such file or directory', 'Add python3-dev'],
  ['_configtest.c:1:10: fatal error: pyconfig.h: No such file or directory', 'Add python3-dev'],
  ["error: command 'x86_64-linux-gnu-gcc' failed: No such file or directory", 'Add build-essential'],
  ['gyp ERR! stack Error: not found: make', 'Add build-essential'],
  ['cgo: C compiler "gcc" not found: exec: "gcc": executable file not found', 'Add build-essential'],
  ['sh: 1: make: not found', 'Add build-essential'],
  ['Error: pg_config executable not found.', 'Add libpq-dev'],
  ['a.c:1:10: fatal error: cairo.h: No such file or directory', 'apt-file search cairo.h'],
] as const)('a build that prints %j gets the advice: %s (P35)', ([line, advice]) => {
  expect(adviseOnMissingPackage(line)).toContain(advice)
})

test.for(['sh: 1: vite: not found', 'Compiling Python.h', 'error: module not found'])(
  'a build that prints %j gets no advice',
  line => expect(adviseOnMissingPackage(line)).toBeUndefined(),
)
