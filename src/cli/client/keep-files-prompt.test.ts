import { expect, test } from 'vitest'
import { findRiskOfKeepingFiles } from './keep-files-prompt.ts'

const on = (host: string, path: string, bytes = 10) => ({
  host,
  paths: [{ path, example: path, bytes, kind: 'file' as const }],
})

test.for([
  ['a database on the first host', [on('a', 'notes.db')], undefined],
  ['the same new database on both hosts', [on('a', 'notes.db'), on('b', 'notes.db')], undefined],
  ['the settings that an installer wrote', [on('a', 'config.php')], undefined],
  ['a source file from the repository', [on('a', 'vitest.config.ts')], /part of your code/],
  ['build output', [on('a', 'dist/server.js')], /part of your code/],
  [
    'a larger database on another host',
    [on('a', 'notes.db'), on('b', 'notes.db', 9e8)],
    /different files/,
  ],
  ['a file that only another host reports', [on('b', 'notes.db')], /b will handle all requests/],
] as const)('keeping %s is the default only if that is safe', ([, found, doubt]) => {
  expect(findRiskOfKeepingFiles({ name: 'web', hosts: ['a', 'b'] }, found)).toEqual(
    doubt && expect.stringMatching(doubt),
  )
})
