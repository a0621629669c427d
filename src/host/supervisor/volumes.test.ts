import { expect, test } from 'vitest'
import { withExec } from './volumes.ts'

test.for([
  ['redis-server --requirepass "$SECRET"', 'exec redis-server --requirepass "$SECRET"'],
  [
    'cd /data && /usr/bin/redis-server \\\n --save 60 1\n',
    'cd /data && exec /usr/bin/redis-server \\\n --save 60 1\n',
  ],
  ['exec redis-server', 'exec redis-server'],
  ['redis-server --daemonize yes; node app.js', 'redis-server --daemonize yes; node app.js'],
  ['psql -U \\\n postgres', 'psql -U \\\n postgres'],
])('the shell of a container runs %j as %j', ([written = '', run]) => {
  expect(withExec(['sh', '-c', written])).toEqual(['sh', '-c', run])
})
