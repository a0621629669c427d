import { expect, test } from 'vitest'
import { serverMountsOf } from './volumes.ts'
import { isData } from './written-files.ts'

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
  ['/tmp/rust_mozprofileK2x/places.sqlite', false],
  ['/tmp/.org.chromium.Chromium.a1/Default/history.db', false],
  ['node_modules/tool/tmp/index.db', false],
  ['/var/cache/nginx/a', false],
  ['storage/framework/views/a.php', false],
  ['thumbnails/a.jpg', false],
  ['queue.db-wal', false],
] as const)('the written file %s is data: %s', ([path, expected]) => {
  expect(isData(path, { kept: ['uploads'], ephemeral: ['thumbnails/', 'queue.db'] })).toBe(expected)
})

test.for([
  [{ volumes: ['a:/var/lib/postgresql/data/'] }, 1],
  [{ volumes: ['a:/pg', 'b:/backups'], env: { PGDATA: '/pg/main' }, command: '-c fsync=on' }, 1],
  [
    { volumes: ['a:/data'], image: 'redis:7', command: ['sh', '-c', 'redis-server --appendonly yes'] },
    1,
  ],
  [{ volumes: ['a:/var/lib/postgresql/data'], command: 'psql -U postgres' }, 0],
  [{ volumes: ['a:/var/lib/mysql:ro'] }, 0],
  [{ volumes: ['a:/data'], image: 'gitea' }, 0],
] as const)('%j has %i volumes of a database server', ([service, count]) => {
  expect(serverMountsOf(service)).toHaveLength(count)
})
