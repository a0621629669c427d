import { expect, test } from 'vitest'
import { detectDataMounts, addExecToServerCommand } from './mounts.ts'

test.for([
  ['redis-server --requirepass "$SECRET"', 'exec redis-server --requirepass "$SECRET"'],
  [
    'cd /data && /usr/bin/redis-server \\\n --save 60 1\n',
    'cd /data && exec /usr/bin/redis-server \\\n --save 60 1\n',
  ],
  ['exec redis-server', 'exec redis-server'],
  ['redis-server --daemonize yes; node app.js', 'redis-server --daemonize yes; node app.js'],
  ['psql -U \\\n postgres', 'psql -U \\\n postgres'],
])("a container's shell command %j is run as %j", ([written = '', run]) => {
  expect(addExecToServerCommand(['sh', '-c', written])).toEqual(['sh', '-c', run])
})

test.for([
  [{ volumes: ['a:/var/lib/postgresql/data/'] }, 'postgres'],
  [
    { volumes: ['a:/pg', 'b:/backups'], env: { PGDATA: '/pg/main' }, command: '-c fsync=on' },
    'postgres,files',
  ],
  [
    { volumes: ['a:/data'], image: 'redis:7', command: ['sh', '-c', 'redis-server --appendonly yes'] },
    'paused',
  ],
  [{ volumes: ['a:/var/lib/postgresql/data'], command: 'psql -U postgres' }, 'files'],
  [{ volumes: ['a:/var/lib/mysql:ro'] }, 'files'],
  [{ volumes: ['a:/data'], image: 'gitea' }, 'files'],
  [{ volumes: ['a:/var/lib/clickhouse', 'b:/etc/clickhouse:ro'], engine: 'paused' }, 'paused,files'],
  [{ volumes: ['a:/var/lib/mysql', 'b:/backups'], engine: 'paused' }, 'paused,files'],
  [{ volumes: ['a:/var/lib/mysql'], engine: 'files' }, 'files'],
] as const)('the volumes of %j are detected as using the database engines %s', ([service, engines]) => {
  expect(
    detectDataMounts(service)
      .map(({ engine }) => engine)
      .join(),
  ).toBe(engines)
})
