import { expect, test } from 'vitest'
import { isWithin } from './mounts.ts'
import { classifyPath, groupDataFiles } from './classify-files.ts'

test.for([
  ['conf/users.php', true],
  ['install.lock', true],
  ['sessions/whatsapp.json', true],
  ['~/.n8n/config', true],
  ['blog/post.md', true],
  ['uploads/tmp/kept.log', true],
  ['tmp/pids/server.pid', false],
  ['.tmp/data.db', true],
  ['tmp/db.sqlite3-wal', true],
  ['/tmp/notes.sqlite', true],
  ['/tmp/shop/profiles/users.db', true],
  ['tmp/queue/0001', true],
  ['/app/.tmp', true],
  ['~/temp/order.pdf', true],
  ['logs/audit.sqlite', true],
  ['logs/2027-01-01.txt', false],
  ['tmp/restart.txt', false],
  ['report.pdf.tmp', false],
  ['tmp/uploads/photo.jpg', true],
  ['/app/tmp/uploads/photo.jpg', true],
  ['/tmp/uploads/3f9a', false],
  ['tmp/uploads/cache/photo.jpg', false],
  ['/tmp/http-cache.db', false],
  ['node_modules/tool/tmp/index.db', false],
  ['/var/cache/nginx/a', false],
  ['storage/framework/views/a.php', false],
  ['thumbnails/a.jpg', false],
  ['queue.db-wal', false],
] as const)('the written file %s counts as data: %s', ([path, expected]) => {
  expect(
    classifyPath(path, { kept: ['uploads'], ephemeral: ['thumbnails/', 'queue.db'] }) === 'data',
  ).toBe(expected)
})

const NOTHING_NAMED = { kept: [], ephemeral: [] }

test.for([
  ['a SQLite database in a cache directory', ['cache/app.db', 'cache/app.db-wal'], ['cache']],
  ['a SQLite database that is named like a cache', ['app.cache'], ['app.cache']],
  ['a cache inside a data directory', ['uploads/a.jpg', 'uploads/cache/a.jpg'], ['uploads']],
  ['a cache without a SQLite header', ['cache/other.db'], []],
] as const)('%s (V18): %j is kept as %j', ([, files, expected]) => {
  const databases = new Set(['cache/app.db', 'app.cache'])
  const groups = groupDataFiles(files, databases, NOTHING_NAMED, ([top]) => top)
  expect(groups.map(({ path }) => path)).toEqual(expected)
  const kept = files.filter(file => groups.some(({ path }) => isWithin(path, file)))
  expect(kept).toEqual(expected.length > 0 ? files : [])
})

test('a file that is 6,000 directories deep is grouped as if it were only 16 deep (S61)', () => {
  const file = `${'d/'.repeat(6_000)}file`
  const groups = groupDataFiles([file], new Set(), NOTHING_NAMED, directories => directories.at(-1))
  expect(groups).toMatchObject([{ path: Array(16).fill('d').join('/'), kind: 'folder' }])
})
