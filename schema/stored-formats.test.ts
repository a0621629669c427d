import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import * as z from 'zod'
import { FORMAT, isNewerVersion, VERSION } from '../src/base/tools/index.ts'
import { SavedApplication } from '../src/replicas/applications/schema.ts'
import { findBreaks } from './compatibility.ts'
import {
  describeFields,
  describeFormat,
  findFormatBreaks,
  formatDocument,
  formatDocumentPath,
  readFormatDocument,
  STORED_FILES,
} from './stored-formats.ts'

const root = new URL('../', import.meta.url)
const pinned =
  readFormatDocument(FORMAT.number) ?? expect.unreachable('the current format has no document')
const STATE = 'apps/NAME/state.json'

test("today's code reads everything that the pinned format describes (if not, see docs/internals/formats.md)", () => {
  expect(findFormatBreaks(pinned, describeFormat())).toEqual([])
})

test('the pinned format includes every compatible addition (to regenerate: npx tsx scripts/renew.ts)', () => {
  expect(readFileSync(new URL(formatDocumentPath(), root), 'utf8')).toBe(formatDocument())
})

test('each format needs a newer version of Muster than the format before it', () => {
  const before = readFormatDocument(FORMAT.number - 1)?.since ?? '0.1.0'
  expect(isNewerVersion(FORMAT.since, before)).toBe(true)
  expect(isNewerVersion(FORMAT.since, VERSION)).toBe(false)
})

test('every JSON file that the agent saves with StateFile, and every table of the shared state, is pinned', () => {
  const grep = (pattern: string) =>
    execFileSync('git', ['grep', '--untracked', '-ohP', pattern, '--', 'src', ':!*.test.ts'], {
      cwd: root,
      encoding: 'utf8',
    })
      .trim()
      .split('\n')
  const files = grep(String.raw`state_?[dD]ir\b.*?['/]\K[\w-]+\.json(?=['\x60])`)
  const tables = grep(String.raw`state\.table\('\K\w+`).map(name => `shared-state.json ${name}`)
  expect(files).toContain('deploys.json')
  // The first holds only `true`, and the second the text of the operator's own files.
  const unpinned = ['new-key.json', 'last-good-files.json']
  expect(
    [...files, ...tables].filter(name => !(name in STORED_FILES) && !unpinned.includes(name)),
  ).toEqual([])
})

const { complete, databases } = SavedApplication.shape
test.each([
  [
    'a renamed field',
    SavedApplication.omit({ databases: true }).extend({ servers: databases }),
    'databases: is gone',
  ],
  ['a new required field', SavedApplication.extend({ owner: z.string() }), 'owner: is now required'],
  [
    'a changed type',
    SavedApplication.extend({ complete: z.string() }),
    'complete: the type has changed',
  ],
  [
    'a lower limit',
    SavedApplication.extend({ complete: complete.max(1) }),
    'complete: maxItems has changed',
  ],
  [
    'a stricter pattern',
    SavedApplication.extend({ databases: z.hex().optional() }),
    'databases: pattern has changed',
  ],
])('%s in a stored file is reported', (_, schema, problem) => {
  const planted = describeFormat({ ...STORED_FILES, [STATE]: schema })
  expect(findFormatBreaks(pinned, planted)).toContain(`${STATE}.${problem}`)
})

test('a new optional field in a stored file needs no new format', () => {
  const schema = SavedApplication.extend({ owner: z.string().optional() })
  expect(findFormatBreaks(pinned, describeFormat({ ...STORED_FILES, [STATE]: schema }))).toEqual([])
})

test.each([
  ['a renamed value', z.enum(['active', 'backup']), z.enum(['active', 'standby']), false],
  ['an added value', z.enum(['active']), z.enum(['active', 'standby']), true],
  ['a changed default', z.int().default(0), z.int().default(1), false],
  ['a dropped alternative', z.union([z.int(), z.string()]), z.int(), false],
  ['an added alternative', z.int(), z.union([z.string(), z.int()]), true],
  [
    'a change inside a map',
    z.record(z.string(), z.array(z.string())),
    z.record(z.string(), z.array(z.int())),
    false,
  ],
])('%s is judged by whether old values stay readable', (_, old, next, isCompatible) => {
  const describe = (schema: z.ZodType) =>
    describeFormat({ file: schema }).files['file'] ?? expect.unreachable()
  expect(findBreaks(describe(old), describe(next), 'file').length === 0).toBe(isCompatible)
})

test("renaming a setting fails until its field names the new setting, and then doesn't change the format", () => {
  const before = describeFields(z.object({ slow_start: z.int() }), { fields: { slow_start: {} } })
  const renamed = z.object({ warm_up: z.int() })
  expect(() => describeFields(renamed, { fields: { slow_start: {} } })).toThrow('warm_up has no field')
  expect(findBreaks(before, describeFields(renamed, { fields: { warm_up: {} } }), 'pool')).not.toEqual(
    [],
  )
  expect(describeFields(renamed, { fields: { slow_start: { setting: 'warm_up' } } })).toEqual(before)
})
