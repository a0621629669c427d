/** Tests what happens to an application's data in deploys, crashes and removals. */
import { cpSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { findCeleryWorker } from '../../../src/application/detect/languages.ts'
import { eventually, until } from '../../harness/wait.ts'
import { ACCEPT, acceptOptionsIn } from '../../support/accepting.ts'
import { folderWith } from '../../support/folder-with.ts'
import {
  application,
  containerOf,
  engines,
  fleet,
  NODE,
  onSecond,
  PGDATA,
  rowsOf,
  sh,
  startEngine,
  useDataSite,
} from './data-site.ts'

useDataSite()

test('files that a process wrote stop a deploy, are moved into a volume, and survive a failed deploy and a rollback', async () => {
  const { deploy, muster, ask, kept, domains } = application('wiki')
  cpSync(folderWith({ 'server.js': NODE, 'conf/defaults.php': '' }), fleet.folderOf('wiki'), {
    recursive: true,
  })
  fleet.commit('wiki', 'v1')
  const web = { command: 'node server.js', domains }
  await deploy({ web })
  const paths = ['data/page.txt', 'conf/users.php', '~/.wiki/key', '.tmp/orders']
  for (const host of [1, 2]) {
    const write = `mkdir .tmp data thumbs cache ~/.wiki; for f in ${paths.join(' ')} thumbs/a cache/a; do printf x${host} >$f; done`
    await muster(0, 'run', '--host', fleet.tier.ip(host), 'web', '--', 'sh', '-c', write)
  }

  fleet.commit('wiki', 'bad')
  expect(await deploy({ web }, 2, '--force')).toContain(
    'data: [.tmp, conf/users.php, data, thumbs, "~/.wiki"]',
  )
  const named = { ...web, data: ['.tmp', 'conf/users.php', 'data', '~/.wiki'], ephemeral: ['thumbs'] }
  expect(await deploy({ web: named }, 2)).toMatch(`hosts: ["${fleet.tier.ip(2)}"]`)
  await deploy({ web: { ...named, ...onSecond() } }, 1, ACCEPT)
  expect(paths.map(path => ask(`+${path}`))).toEqual(['x2x', 'x2x', 'x2x', 'x2x'])
  expect(kept(1).match(/:x1/g)).toHaveLength(4)
  expect(kept(2, 'scratch')).toBe('./code/cache/a:x2\n') // V18

  fleet.commit('wiki', 'v2')
  expect(await deploy({ web: named }, 2)).toContain('To keep the data where it is')
  await deploy({ web: { ...named, ...onSecond() } })
  ask('+stray.txt')
  expect(await muster(0, 'backup')).toMatch(/ written:ALL /)
  expect(await muster(1, 'doctor')).toMatch(
    /wiki on host-2 wrote files such as "stray.txt" outside its volumes.*muster deploy/, // V19
  )
  expect(await muster(2, 'rollback')).toContain('stray.txt')
  await muster(0, 'rollback', '--canary-time', '0', ACCEPT)
  expect(paths.map(ask)).toEqual(['x2x', 'x2x', 'x2x', 'x2x'])
  expect(kept(2)).toMatch(/^\S+\/stray.txt:x\n$/)

  const status = await muster(0, 'status')
  expect(status).toMatch(new RegExp(`^DATA_DIR +${fleet.tier.ip(2)} .* used by web `, 'm'))
  const list = await muster(0, 'backup', '--list')
  const [id = ''] =
    new RegExp(`^\\w+(?= +written:processes .* ${fleet.tier.ip(1)} +set-aside, pinned)`, 'm').exec(
      list,
    ) ?? []
  await muster(0, 'volumes', 'delete', '--snapshot', id, '--yes')
  expect(kept(1)).toBe('')
  expect(await muster(2, 'volumes', 'delete', 'DATA_DIR', '--yes')).toContain('web uses DATA_DIR')
  expect(await muster(0, 'deploy', '--remove')).toMatch(/DATA_DIR .* unused .*apps\/wiki\/data$/m)
  await muster(0, 'volumes', 'delete', 'DATA_DIR', '--yes')
  expect(sh(`ls -A ${fleet.tier.directory}/host-2/s/apps/wiki/data`)).toBe('')
})

test('data outside a volume raises an alert without the user running a command (V19)', {
  tags: 'slow',
}, async () => {
  const { deploy, ask, domains } = application('diary')
  cpSync(folderWith({ 'server.js': NODE }), fleet.folderOf('diary'), { recursive: true })
  fleet.commit('diary', 'v1')
  await deploy({ web: { command: 'node server.js', domains, ...onSecond() } })
  ask('+extra.db')
  await eventually(
    () => fleet.agent(2).status(),
    ({ alerts = [] }) => alerts.some(({ code }) => code === 'data-outside-volume'),
  )
})

test('a container keeps its files across a crash and a restart, and a deploy moves them into volumes', async () => {
  const { deploy, muster, ask, kept, domains } = application('notes')
  const web = { image: 'notes:1', port: 80, ready: { tcp: true }, domains, ...onSecond() }
  await deploy({ web })
  const paths = ['/data/a', '/www/var/b', '/www/c.db']
  for (const path of [...paths, '/tmp/d']) ask(`+${path}`)

  await engines.docker(2, 'kill', await containerOf('notes_web'))
  await eventually(
    () => ask('/tmp/d'),
    text => text === 'x',
  )
  await muster(0, 'restart', 'web')
  expect(paths.map(ask)).toEqual(['x', 'x', 'x'])

  const volumes = ['web-www-var:/www/var', 'web-data:/data']
  expect(await deploy({ web: { ...web, image: 'notes:2' } }, 2)).toContain(
    `volumes: [${volumes.join(', ')}]`,
  )
  await deploy({ web: { ...web, image: 'notes:2' } }, 0, ACCEPT)
  expect(paths.map(path => ask(`+${path}`))).toEqual(['xx', 'x', 'x'])
  expect(kept(2).match(/:x/g)).toHaveLength(2)

  expect(await deploy({ web: { ...web, volumes } }, 2)).toContain('No volume can keep /www/c.db')
  await deploy({ web: { ...web, volumes } }, 0, ACCEPT)
  expect(paths.map(ask)).toEqual(['xx', 'x', ''])
  expect(kept(2).match(/c.db:x/g)).toHaveLength(2)
  ask('+/www/shell.php')
  await deploy({ web: { ...web, volumes } }, 0, '--clean')
  expect(['/data/a', '/www/shell.php'].map(ask)).toEqual(['xx', ''])
  expect(kept(2)).toContain('shell.php')
})

test("a container's database in a temporary directory stops a deploy, and is moved into a volume", {
  tags: 'slow',
}, async () => {
  const { deploy, ask, domains } = application('tasks')
  const web = { image: 'notes:1', port: 80, ready: { tcp: true }, domains, ...onSecond() }
  await deploy({ web })
  const paths = ['/tmp/a.db', '/var/tmp/b.sqlite', '/www/.tmp/data.db']
  for (const path of paths) ask(`+${path}`)

  const next = { ...web, image: 'notes:2' }
  const offered = /volumes: \[(.*)\]/.exec(await deploy({ web: next }, 2))?.[1]
  expect(offered?.match(/(?<=:)[^,]+/g)?.sort()).toEqual(['/tmp', '/var/tmp', '/www/.tmp'])
  await deploy({ web: { ...next, volumes: ['a:/tmp', 'b:/var/tmp', 'c:/www/.tmp'] } })
  expect(paths.map(ask)).toEqual(['x', 'x', 'x'])
})

test('a renamed database waits for the old one, and a new image that fails leaves the data as it was', async () => {
  const { deploy } = application('shop')
  const db = {
    image: 'pg:1',
    port: 80,
    volumes: [`data:${PGDATA}`],
    env: { POSTGRES_PASSWORD: 'first' },
    ...onSecond(),
  }
  await deploy({ db })
  await deploy({ pg: db }, 0, ACCEPT)
  expect(rowsOf('shop_data')).toBe('start 1, end, start 1')

  const failed = await deploy({ pg: { ...db, image: 'pg:bad' } }, 1, ACCEPT)
  expect(failed).toMatch(/FATAL: wrong format[^]*as before/)
  expect(rowsOf('shop_data')).toBe('start 1, end, start 1, end, start 1')
  expect(await deploy({ pg: { ...db, env: { POSTGRES_PASSWORD: 'next' } } }, 2)).toContain('\\password')
})

test('a database that had clients keeps its new image until it is reverted, and an image that starts empty is refused', {
  tags: 'slow',
}, async () => {
  const { deploy, kept } = application('blog')
  const db = { image: 'pg:1', port: 80, volumes: [`data:${PGDATA}`], ...onSecond() }
  await deploy({ db })
  await deploy({ db: { ...db, image: 'pg:2' }, jobs: { command: 'false' } }, 1, ACCEPT)
  expect(rowsOf('blog_data')).toMatch(/start 2$/)
  expect(await deploy({ db }, 2)).toContain('restarts or stops the database db')
  await deploy({ db }, 0, ACCEPT)
  expect(rowsOf('blog_data')).toMatch(/start 2.*start 1$/)
  expect(kept(2, 'image-change')).toContain('./rows:start 1\n./rows:end\n')
  expect(await deploy({ db: { ...db, image: 'pg:elsewhere' } }, 1, ACCEPT)).toContain(
    'new, empty database',
  )
})

test('a power loss while a new database image is being tested loses no data', {
  tags: 'slow',
}, async () => {
  const { deploy, ask, domains } = application('news')
  const db = { image: 'pg:1', port: 80, volumes: [`data:${PGDATA}`], ...onSecond() }
  const web = {
    image: 'notes:1',
    volumes: ['files:/data'],
    port: 80,
    ready: { tcp: true },
    domains,
    ...onSecond(),
  }
  await deploy({ db, web })
  ask('+/data/a')
  const failed = deploy({ db: { ...db, image: 'pg:hung' }, web }, 1, ACCEPT)
  await eventually(
    () => engines.docker(2, 'ps', '-q', '--filter=ancestor=pg:hung'),
    ids => ids.trim() !== '',
  )
  await fleet.machines.cutPower(2)
  await failed
  expect((await fleet.muster('news', ['volumes'])).output).toMatch(
    /^data .* used by db [^]*^No answer from/m,
  )
  await fleet.boot(2)
  await startEngine()
  await deploy({ db, web })
  expect(rowsOf('news_data')).toBe('start 1, end, start 1')
  expect(ask('/data/a')).toBe('x')
})

test('an image that fails does not touch a volume that another service shares', {
  tags: 'slow',
}, async () => {
  const { deploy } = application('chat')
  const db = { image: 'pg:1', port: 80, volumes: [`data:${PGDATA}`], ...onSecond() }
  const reader = { image: 'pg:1', command: ['sleep', '600'], volumes: ['data:/in'], ...onSecond() }
  await deploy({ db, reader })
  await deploy({ db: { ...db, image: 'pg:bad' }, reader }, 1, ACCEPT)
  expect(rowsOf('chat_data')).toBe('start 1, end, start 1')
})

test('the data of a removed application survives a Docker prune', async () => {
  const { deploy, muster, kept } = application('books')
  const db = { image: 'pg:1', port: 80, volumes: [`data:${PGDATA}`], ...onSecond() }
  const services = { db, notes: { image: 'notes:1', port: 80, ready: { tcp: true }, ...onSecond() } }
  await deploy(services)
  await engines.docker(2, 'exec', await containerOf('books_notes'), 'sh', '-c', 'printf x >/data/a')
  expect(await muster(2, 'deploy', '--remove')).toContain('WITHOUT these files')
  await muster(0, 'deploy', '--remove', ACCEPT)
  await engines.docker(2, 'container', 'prune', '-f')
  // Remove the volume explicitly, because a prune only removes it before Docker 23, or with `--all`.
  await engines.docker(2, 'volume', 'rm', 'books_data')

  const [, token = ''] = / removed, .*--accept (\w+)/.exec(await deploy(services, 2)) ?? []
  await deploy(services, 0, '--accept', token)
  // The second start is the check of the restored data.
  expect(rowsOf('books_data')).toBe('start 1, end, start 1, end, start 1')
  expect(kept(2)).toContain('/data/a:x')
})

test('nothing starts on a lost volume, even after a failed import, and its last snapshot is pinned (V15, V16)', async () => {
  const { deploy, muster, ask, domains } = application('photos')
  const web = {
    image: 'notes:1',
    port: 80,
    ready: { tcp: true },
    domains,
    volumes: ['a:/x'],
    ...onSecond(),
  }
  await deploy({ web })
  ask('+/x/one')
  await muster(0, 'backup')
  // Retry, because the agent may start a new container between these two commands.
  await eventually(async () => {
    await engines.docker(2, 'rm', '-f', await containerOf('photos_web')).catch(() => undefined)
    return await engines.docker(2, 'volume', 'rm', 'photos_a')
  }, Boolean)
  expect(await muster(1, 'backup')).toContain('the volume a is lost')
  expect(await muster(0, 'backup', '--list')).toMatch(/^\w+ +a .*pinned/m)
  expect(await muster(1, 'doctor')).toContain('muster restore photos --volume a')

  const broken = `${folderWith({ 'a.tar': 'no archive' })}/a.tar`
  await muster(1, 'volumes', 'import', 'a', broken, '--yes')
  expect(await containerOf('photos_web')).toBe('')
  expect(await deploy({ web }, 2)).toContain('is gone')
  await muster(0, 'restore', '--yes')
  expect(ask('/x/one')).toBe('x')
})

test("staging can't share a bind mount with production without confirmation, and never replaces its contents (V17)", {
  tags: 'slow',
}, async () => {
  const production = application('prod')
  const staging = application('stage')
  const path = `${fleet.tier.directory}/shared/uploads`
  const web = {
    image: 'notes:1',
    port: 80,
    ready: { tcp: true },
    volumes: [`${path}:/y`],
    ...onSecond(),
  }
  await production.deploy({ web })
  writeFileSync(`${path}/row`, 'of production')
  expect(await staging.deploy({ web }, 2)).toContain('prod also writes to')
  await staging.deploy({ web }, 0, ACCEPT)
  const files = folderWith({ row: 'of staging' })
  expect(await staging.muster(2, 'volumes', 'import', path, files, '--yes')).toContain(
    'bind mount that contains files',
  )
  expect(readFileSync(`${path}/row`, 'utf8')).toBe('of production')
})

test("a deploy refuses a bind mount inside another application's, even after its removal (S67)", async () => {
  const outer = application('outer')
  const inner = application('inner')
  const path = `${fleet.tier.directory}/outer/files`
  const web = (line: string) => ({
    web: { image: 'notes:1', port: 80, ready: { tcp: true }, volumes: [line], ...onSecond() },
  })
  await outer.deploy(web(`${path}:/y`))
  expect(statSync(dirname(path)).mode & 0o777).toBe(0o700)
  await outer.muster(0, 'deploy', '--remove')
  expect(await inner.deploy(web(`${path}/conf:/y:ro`), 2)).toContain(`${path}/conf is below ${path}`)
})

test("accepting the loss of a volume doesn't allow a later deploy to leave the new data behind", {
  tags: 'slow',
}, async () => {
  const { deploy } = application('forum')
  const jobs = { command: 'sleep 600', data: ['uploads'], ...onSecond() }
  await deploy({ jobs })
  sh(`rm -r ${fleet.tier.directory}/host-2/s/apps/forum/data`)
  fleet.commit('forum', 'v2')
  const script = acceptOptionsIn(await deploy({ jobs }, 2))
  await deploy({ jobs }, 0, ...script)

  expect(await deploy({ jobs: { command: jobs.command } }, 2, ...script)).toContain(
    'To continue WITHOUT that data',
  )
})

/** Deploys a worker and a database that stores its data on a separate disk, and writes a row. */
async function deployWithDisk(name: string) {
  const { deploy, muster } = application(name)
  const disk = `${fleet.tier.directory}/${name}-disk`
  const jobs = { command: 'sleep 600', ...onSecond() }
  const db = { image: 'pg:1', port: 80, volumes: [`${disk}/pg:${PGDATA}`], ...onSecond() }
  await deploy({ jobs, db })
  sh(`echo written >>${disk}/pg/rows`)
  return {
    deploy,
    muster,
    jobs,
    db,
    readRows: () => sh(`cat ${disk}/pg/rows 2>/dev/null; :`),
    /** Leaves an empty mount point, as unmounting the disk would. */
    unmount: () => sh(`mv ${disk} ${disk}.unmounted && mkdir ${disk}`),
    mount: () => sh(`rm -r ${disk} && mv ${disk}.unmounted ${disk}`),
    copyToNewDisk: () => sh(`mv ${disk} ${disk}.old && cp -a ${disk}.old ${disk}`),
  }
}

test('a removed database only comes back without its data after confirmation, in a deploy or a rollback', {
  tags: 'slow',
}, async () => {
  const { deploy, muster, jobs, db, readRows, unmount, mount } = await deployWithDisk('diary')
  await deploy({ jobs }, 0, ACCEPT)

  unmount()
  expect(await muster(2, 'rollback')).toContain('mount that disk')
  const startEmpty = acceptOptionsIn(await deploy({ jobs, db }, 2))
  expect(readRows()).toBe('')

  mount()
  expect(await deploy({ jobs, db }, 2, ...startEmpty)).toContain('data that an earlier deploy left')
  await deploy({ jobs, db }, 0, ACCEPT)
  expect(readRows()).toContain('written')
})

test('consent to start a removed database empty expires, even if its deploy failed after recreating the volume', {
  tags: 'slow',
}, async () => {
  const { deploy, jobs, db, readRows, unmount } = await deployWithDisk('atlas')
  await deploy({ jobs }, 0, ACCEPT)
  unmount()
  await deploy({ jobs, db: { ...db, command: 'false' } }, 1, ACCEPT)
  fleet.commit('atlas', 'v2')
  await deploy({ jobs })

  const services = { jobs: { ...jobs, build: 'true' }, db }
  const refusal = await deploy(services, 2)
  expect(refusal).toContain('EMPTY')
  await deploy(services, 0, ...acceptOptionsIn(refusal))
  expect(readRows()).toMatch(/^start 1\n/)
  expect(readRows()).not.toContain('written')
})

test('a removed database that was copied to a new disk comes back in a deploy with a build', {
  tags: 'slow',
}, async () => {
  const { deploy, jobs, db, readRows, copyToNewDisk } = await deployWithDisk('index')
  await deploy({ jobs }, 0, ACCEPT)
  copyToNewDisk()

  const services = { jobs: { ...jobs, build: 'true' }, db }
  const refusal = await deploy(services, 2)
  expect(refusal).toContain('of unknown age')
  await deploy(services, 0, ...acceptOptionsIn(refusal))
  expect(readRows()).toContain('written')
})

test('the files that a failed build left in place of an unmounted disk are not called earlier data', {
  tags: 'slow',
}, async () => {
  const { deploy, jobs, db, readRows, unmount } = await deployWithDisk('memo')
  await deploy({ jobs }, 0, ACCEPT)
  unmount()
  await deploy({ jobs: { ...jobs, build: 'false' }, db }, 1, ACCEPT)
  expect(readRows()).toContain('start 1')

  expect(await deploy({ jobs, db }, 2)).toContain('check that the disk is mounted')
})

test('a new database image does not run unannounced on a volume that was copied to a new disk', {
  tags: 'slow',
}, async () => {
  const { deploy, jobs, db, readRows, copyToNewDisk } = await deployWithDisk('album')
  await deploy({ jobs }, 0, ACCEPT)
  copyToNewDisk()

  const services = { jobs, db: { ...db, image: 'pg:2' } }
  const refusal = await deploy(services, 2)
  expect(refusal).toContain('of unknown age')
  expect(refusal).toContain('Without a copy, the new image runs on your live data')
  await deploy(services, 0, ACCEPT)
  expect(readRows()).toMatch(/written[^]*start 2/)
})

test('a new database image is tried on a copy of a Docker volume whose directory was replaced', {
  tags: 'slow',
}, async () => {
  const { deploy } = application('ledger')
  const jobs = { command: 'sleep 600', ...onSecond() }
  const db = { image: 'pg:1', port: 80, volumes: [`data:${PGDATA}`], ...onSecond() }
  await deploy({ jobs, db })
  await deploy({ jobs }, 0, ACCEPT)
  await until(() => rowsOf('ledger_data') === 'start 1, end')
  const directory = `${fleet.tier.directory}/docker-2/data-root/volumes/ledger_data/_data`
  sh(`mv ${directory} ${directory}.old && cp -a ${directory}.old ${directory}`)

  expect(await deploy({ jobs, db: { ...db, image: 'pg:bad' } }, 1, ACCEPT)).toContain('wrong format')
  expect(rowsOf('ledger_data')).toBe('start 1, end')
})

test("consent to use the files in a lost volume's place does not start the database empty", {
  tags: 'slow',
}, async () => {
  const { deploy, jobs, db, readRows, copyToNewDisk, unmount, mount } = await deployWithDisk('vault')
  copyToNewDisk()
  const useFiles = acceptOptionsIn(await deploy({ jobs, db }, 2))

  unmount()
  expect(await deploy({ jobs, db }, 2, ...useFiles)).toContain('To start EMPTY')
  mount()
  await deploy({ jobs, db }, 0, ...useFiles)
  expect(readRows()).toContain('written')
})

test("correcting a volume's path keeps the data that its server held only in memory", async () => {
  const { deploy, muster } = application('queue')
  const db = { image: 'redis:1', port: 80, volumes: ['jobs:/var/lib/redis'], ...onSecond() }
  await deploy({ db })
  await deploy({ db: { ...db, volumes: ['jobs:/data'] } }, 0, ACCEPT)
  expect(rowsOf('queue_jobs')).toBe('saved')
  // This image has no client with which the backup could ask the server to save.
  expect(await muster(1, 'backup')).toMatch(/ jobs [^]*did not save its latest writes/)
})

test('a backup freezes a container that writes, in its volume and outside it (S73, S77)', async () => {
  const { deploy, muster } = application('ledger')
  const count =
    'n=0; while :; do n=$((n + 1)); for f in /kept/a /kept/z /www/a.txt /www/z.txt /data/a /data/z; do echo $n 1<>$f; done; usleep 2000; done'
  await deploy({
    db: { image: 'notes:1', command: ['sh', '-c', count], volumes: ['kept:/kept'], ...onSecond() },
  })
  const list = await muster(0, 'backup')
  for (const [volume, files] of [
    ['kept', 'a z'],
    ['written:ALL', 'db/root/www/?.txt db/volumes/data/?'],
  ] as const) {
    const [id = ''] = new RegExp(`^\\w+(?= +${volume} .*${fleet.tier.ip(1)})`, 'm').exec(list) ?? []
    const directory = `${folderWith({})}/export`
    await muster(
      0,
      'volumes',
      'export',
      volume,
      directory,
      '--snapshot',
      id,
      '--host',
      fleet.tier.ip(1),
    )
    const numbers = sh(`cd ${directory}; cat ${files}`).trim().split('\n').map(Number)
    expect(numbers).toHaveLength(volume === 'kept' ? 2 : 4)
    expect(Math.max(...numbers) - Math.min(...numbers)).toBeLessThanOrEqual(1)
  }
  await deploy(
    { db: { image: 'notes:1', command: ['sleep', '600'], volumes: ['kept:/kept'], ...onSecond() } },
    0,
    ACCEPT,
  )
})

test('a changed command or environment is preceded by a backup, and the last two are kept (V39)', async () => {
  const { deploy, muster } = application('cache')
  const start = (command: string, env = {}) => ({
    db: {
      image: 'notes:1',
      command: ['sh', '-c', `${command}; exec httpd -f`],
      env,
      port: 80,
      ready: { tcp: true },
      volumes: ['kept:/kept'],
      ...onSecond(),
    },
  })
  await deploy(start('echo precious >/kept/rows'))
  const [advice = ''] =
    /(?<=To return to that data later: muster ).*/.exec(
      await deploy(start('echo wiped >/kept/rows')),
    ) ?? []
  await deploy(start(':'))
  await muster(0, ...advice.split(' '), '--yes')
  expect(rowsOf('cache_kept')).toBe('precious')

  await deploy(start(':', { MODE: 'new' }))
  expect(sh(`ls ${fleet.tier.directory}/host-2/s/apps/cache/backups/before-change | wc -l`)).toBe('2\n')
})

test.for([
  ['never became ready gets its files replaced by the old ones', 'exit 1', 'old'],
  [
    'became ready keeps its files, because it may have confirmed writes',
    'httpd -h /www/files; sleep 2; exit 1',
    'converted',
  ],
] as const)('a failed image that %s (S81)', async ([, end, rows]) => {
  const name = `forge-${rows}`
  const { deploy, domains } = application(name)
  const script = `[ -e /kept/rows ] || echo old >/kept/rows; [ -z "$NEW" ] || { echo converted >/kept/rows; ${end}; }; exec httpd -f -h /www/files`
  const web = {
    command: ['sh', '-c', script],
    port: 80,
    ready: { tcp: true },
    volumes: ['kept:/kept'],
    domains,
    ...onSecond(),
  }
  await deploy({ web: { ...web, image: 'notes:1' } })
  await deploy({ web: { ...web, image: 'notes:2', env: { NEW: 'yes' } } }, 1, '--canary-time', '10s')
  expect(rowsOf(`${name}_kept`)).toBe(rows)
  expect(await containerOf(`${name}_web`)).not.toBe('')
})

test('a rollback offers the snapshots of a volume that was deleted while it was unused (V42)', async () => {
  const { deploy, muster } = application('store')
  const jobs = { command: 'sleep 600', restart: { stable: '1s' } }
  const kv = {
    image: 'notes:1',
    command: ['sh', '-c', 'echo row >>/kept/rows; exec httpd -f'],
    port: 80,
    ready: { tcp: true },
    volumes: ['kv:/kept'],
    ...onSecond(),
  }
  await deploy({ jobs, kv })
  await muster(0, 'backup')
  await deploy({ jobs }, 0, ACCEPT)
  await engines.docker(2, 'volume', 'rm', 'store_kv')
  const [, token = ''] = / kv .* pinned +add --accept (\w+)/.exec(await muster(2, 'rollback')) ?? []
  await muster(0, 'rollback', '--canary-time', '0', '--accept', token)
  expect(rowsOf('store_kv')).toBe('row, row')
})

test('files that the build or every start writes are not data, but a generated key and a database are (P37, P39)', async () => {
  const { deploy, muster, ask, domains } = application('compiled')
  const start = `rm -r public; mkdir public dist; echo style >public/a.1a2b3c4d.css; sleep 1; echo code >dist/main.js
    [ -z "$KEY" ] || { head -c 9 /dev/urandom >key; echo same >notes.db; }; exec node server.js`
  cpSync(folderWith({ 'server.js': NODE, 'start.sh': start }), fleet.folderOf('compiled'), {
    recursive: true,
  })
  const build = 'mkdir public; echo style >public/a.1a2b3c4d.css; touch -d yesterday public/*'
  const web = { build, command: 'sh start.sh', assets: 'public', domains }
  fleet.commit('compiled', 'v1')
  expect(await deploy({ web })).not.toContain('has written')
  fleet.commit('compiled', 'v2')
  expect(await deploy({ web: { ...web, env: { KEY: 'yes' } } })).toMatch(
    /has written notes.db and key outside/,
  )

  ask('+dist/main.js')
  fleet.commit('compiled', 'v3')
  expect(await deploy({ web }, 2)).toContain('main.js')
  await muster(0, 'backup')
})

test('the schedule of the Celery worker that Muster proposes is not data (P38)', async () => {
  const { deploy, muster } = application('beat')
  const project = { searchSourceFiles: () => [{ file: 'app.py' }] } as never
  const schedule = findCeleryWorker(project)['worker']?.split(' ').at(-1)
  const worker = {
    command: `date +%N >${schedule}.db && exec sleep 600`,
    data: true,
    restart: { stable: '1s' },
  }
  await deploy({ worker })
  await muster(0, 'backup')
  fleet.commit('beat', 'v2')
  expect(await deploy({ worker })).not.toContain('has written')
})

test("a build can reach the release's new databases, and a failed build leaves nothing that blocks the next deploy", async () => {
  const { deploy, muster, kept } = application('cms')
  const read = (name: string, path: string) =>
    `curl -fsS $${name}_SERVICE_HOST:$${name}_SERVICE_PORT/${path}`
  const build = `${read('DB', 'rows')} >seen`
  const jobs = { build, command: 'sleep 600', restart: { stable: '1s' }, hosts: fleet.destination(1) }
  const db = {
    image: 'pg:2',
    port: 80,
    volumes: [`data:${PGDATA}`],
    env: { POSTGRES_PASSWORD: 'b' },
    ...onSecond(),
  }
  const first = { ...db, image: 'pg:1', env: { POSTGRES_PASSWORD: 'a' } }
  expect(
    await deploy({ db: first, jobs: { ...jobs, build: `${read('DB', 'rows')}; false` } }, 1),
  ).toContain('start 1')
  expect(await containerOf('cms_db')).toBe('')
  expect(kept(2, 'replaced')).toBe('./rows:start 1\n./rows:end\n')

  await deploy({ db, jobs })
  expect(await muster(0, 'run', 'jobs', '--', 'cat', 'seen')).toContain('start 2')
  await muster(2, 'rollback')

  const cache = { image: 'redis:1', port: 80, ...onSecond() }
  await deploy({ db, cache, jobs: { ...jobs, build: `${build} && ${read('CACHE', 'etc/hostname')}` } })
  expect(rowsOf('cms_data')).toBe('start 2, end, start 2')
})

test('after a first deploy fails, the next deploy can use a different database password (V31)', async () => {
  const { deploy, kept } = application('tickets')
  const db = { image: 'pg:1', port: 80, volumes: [`data:${PGDATA}`], ...onSecond() }
  // The database of the failed deploy is still shutting down when the next deploy begins.
  const env = { POSTGRES_PASSWORD: 'a/b', STOP_SECONDS: '8' }
  await deploy({ db: { ...db, env }, jobs: { command: 'false' } }, 1)
  await deploy({ db: { ...db, env: { POSTGRES_PASSWORD: 'ab' } } })
  expect([rowsOf('tickets_data'), kept(2, 'replaced')]).toEqual([
    'start 1',
    './rows:start 1\n./rows:end\n',
  ])
})

test("a database gets its configuration files and secrets, and an unrelated commit doesn't restart it", async () => {
  const { deploy, muster } = application('crm')
  const write = (path: string, text: string) => writeFileSync(`${fleet.folderOf('crm')}/${path}`, text)
  write('my.cnf', 'small ')
  write('.env.muster', 'PASSWORD=first-password')
  fleet.commit('crm', 'v1')
  const db = {
    image: 'pg:1',
    port: 80,
    volumes: [`data:${PGDATA}`, './my.cnf:/etc/my.cnf:ro'],
    env: { POSTGRES_PASSWORD_FILE: '/run/secrets/key', 'a.b': 'c' },
    secrets: { key: '${PASSWORD}' },
    pre_deploy: 'cat /run/secrets/key',
    ...onSecond(),
  }
  const cat = ['cat', '/etc/my.cnf', '/run/secrets/key']
  const read = async () => engines.docker(2, 'exec', '--user=999', await containerOf('crm_db'), ...cat)
  expect(await deploy({ db }, 0, '--verbose')).not.toContain('first-password')
  fleet.commit('crm', 'v2')
  await deploy({ db })
  expect([await read(), rowsOf('crm_data')]).toEqual(['small first-password', 'start 1'])
  expect(await muster(0, 'run', 'db', '--', ...cat)).toContain('small first-password')
  const search = (host: number, user: string) =>
    fleet.machines
      .processes(host)
      .exec(
        'runuser',
        '-u',
        user,
        '--',
        'sh',
        '-c',
        'grep -rls first-password /run/state/apps/crm || echo none',
      )
  expect(await search(2, 'root')).toContain('/secrets/')
  // Host 1 has the secret because it is the backup host.
  expect(await search(1, 'root')).toContain('/releases/')
  expect([await search(1, 'muster-crm'), await search(2, 'muster-crm')].join('')).toMatch(
    /^(none\s*){2}$/,
  )

  write('my.cnf', 'large ')
  write('.env.muster', 'PASSWORD=second-password')
  fleet.commit('crm', 'v3')
  expect(await deploy({ db }, 2)).toMatch(/POSTGRES_PASSWORD[^]*the database db/)
  await deploy({ db }, 0, ACCEPT)
  await muster(0, 'rollback', '--canary-time', '0')
  expect(await read()).toBe('large second-password')
})

test("a host that only serves a static site only gets that site's directory", async () => {
  const { deploy, muster } = application('docs')
  onTestFinished(async () => {
    await muster(0, 'deploy', '--remove')
  })
  cpSync(folderWith({ 'public/index.html': 'plain' }), fleet.folderOf('docs'), { recursive: true })
  const build =
    'mkdir -p node_modules out/assets && cp version out/index.html && cp version out/assets/a-000000$(cat version).js && ln -s $PWD/out dist'
  const site = { static: 'dist', domains: '*', hosts: fleet.destination(1) }
  const api = { build, command: 'sleep 600', restart: { stable: '1s' }, ...onSecond() }
  const get = (path = '') => sh(`curl -fsS ${fleet.tier.site}${path}`)
  const publish = async (version: string, services: object) => {
    fleet.commit('docs', version)
    await deploy(services)
    await eventually(
      () => get(),
      page => page === version,
    )
  }
  await publish('plain', { site: { ...site, static: 'public' } })
  await publish('v2', { site, api })
  expect(
    sh(`cd ${fleet.tier.directory}/host-1/s/apps/docs/trees && ls -d */files/* | cut -d/ -f3 | sort`),
  ).toBe('dist\nout\npublic\n')

  await publish('v3', { site: { ...site, build } })
  expect(get('assets/a-000000v2.js')).toBe('v2')
  expect(await muster(0, 'run', 'site', '--', 'sh', '-c', 'echo *')).toMatch(/^dist out$/m)
})

// This test must come last, because a later application with such a volume would be mistaken for the
// removed one.
test('a volume survives the removal of its application, and only `muster volumes delete` deletes it', async () => {
  const { deploy, muster } = application('mail')
  const db = { image: 'pg:1', port: 80, volumes: [`data:${PGDATA}`], ...onSecond() }
  await deploy({ db })
  await engines.docker(2, 'volume', 'create', 'mail_unknown')
  await muster(0, 'deploy', '--remove')
  await eventually(
    () => containerOf('mail_db'),
    id => id === '',
  )
  expect(await muster(2, 'volumes', 'delete', 'data')).toMatch(/size \d.*\n.*--yes/)
  expect(await muster(0, 'volumes')).toMatch(/^data .*B +unused +1 .*mail_data\/_data\nunknown /m)
  await muster(0, 'volumes', 'delete', 'data', '--yes')
  expect(await muster(0, 'volumes')).not.toMatch(/^data /m)
  expect(await deploy({ db }, 2)).toContain('is gone')
})
