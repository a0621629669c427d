/**
 * Tests backups, restores and volume moves on booted hosts, while clients write to real databases. Each
 * story (a scenario) leaves the site in working order for the next one.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { text } from 'node:stream/consumers'
import type { Host } from '../booted/host.ts'
import { folderOf, setUpLaptop } from '../booted/laptop.ts'
import { FILES, sh } from '../booted/shell.ts'
import { eventually } from '../harness/wait.ts'
import { ACCEPT, acceptOptionsIn } from '../support/accepting.ts'
import { doctorSays, followAdvice, followRareAdvice } from './backups/advice.ts'
import {
  Application,
  buildThatRuns,
  CONDA,
  HOSTS,
  otherThan,
  pointDnsTo,
  say,
  setUpHosts,
} from './backups/site.ts'

const shop = new Application('shop')
const blog = new Application('blog')
const wiki = new Application('wiki')
const ALL = [shop, blog, wiki]
const PSQL = 'docker exec -u postgres $(docker ps -qf name=shop_db) psql -At'
const MARIADB = 'docker exec $(docker ps -qf name=blog_db) mariadb -proot shop -N'
const DRAIN_SECONDS = 20
const ctrlC = (running: { child: { kill(signal: 'SIGINT'): unknown } }) => running.child.kill('SIGINT')
const forAll = (work: (each: Application) => Promise<unknown>) => Promise.all(ALL.map(work))

const STORIES = {
  start,
  verified,
  rolledBack,
  destroyed,
  returns,
  cut,
  move,
  upgrade,
  passwords,
  imports,
  advice: () => followRareAdvice(blog, wiki),
  faults,
  migration,
  partial,
  outside,
  container,
  reboots,
}

async function start(): Promise<void> {
  process.env['SHOP_PASSWORD'] = 'secret'
  await setUpLaptop()
  await setUpHosts(HOSTS)
  for (const each of ALL) {
    await each.create()
    assert.match(
      await each.type('deploy'),
      /is backed up after this deploy, and then every 15m, with a copy in 10.0.0.12/,
    )
  }
  await forAll(each =>
    eventually(
      () => each.volume(),
      ({ copyMs }) => copyMs !== undefined,
    ),
  )
  assert.match(await shop.type('status'), /data .* ago on another host/)
  assert.match(await shop.type('doctor'), /lose the last \d minute/)
}

/** A row that was valid when it was written makes the dump impossible to load (V41). */
async function verified(): Promise<void> {
  await forAll(each => each.type('backup --verify'))
  for (const each of ALL)
    await eventually(
      () => each.volume(),
      ({ verifiedMs }) => verifiedMs !== undefined,
    )
  const { host } = await shop.volume()
  await host.sh(
    `${PSQL} -c "CREATE TABLE offers (until timestamptz CHECK (until > now())); INSERT INTO offers VALUES (now() + '1 ms')"`,
  )
  assert.match(await shop.type('backup --verify', 1), /cannot load the dump.*offers/)
  const advice = await doctorSays(/(?<=muster )backup shop --verify/)
  await host.sh(`${PSQL} -c 'DROP TABLE offers'`)
  await shop.type(advice)
  assert.doesNotMatch((await host.run('muster doctor')).output, /as a test/)
  await forAll(each => each.check())
}

async function destroyed(): Promise<void> {
  const { host } = await shop.volume()
  await host.sh(
    `${MARIADB} -e "CREATE USER IF NOT EXISTS reports IDENTIFIED BY 'read'; CREATE ROLE reader; GRANT SELECT ON orders TO reader; GRANT reader TO reports; SET DEFAULT ROLE reader FOR reports; CREATE TABLE gone (a int); GRANT SELECT ON gone TO reports; DROP TABLE gone"`,
  )
  const zoo = new Application('zoo')
  await zoo.create()
  await zoo.type('deploy')
  await zoo.check()
  await zoo.type('backup --verify')
  await eventually(
    () => Application.entrance.sh('muster status zoo -o json').then(JSON.parse),
    ({ backups }) => backups.length === 6 && backups.every((each: object) => 'verifiedMs' in each),
  )
  await host.sh(
    `${PSQL} -c "CREATE FUNCTION total() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN count(*) FROM orders; END'; CREATE MATERIALIZED VIEW totals AS SELECT total()"`,
  )
  await forAll(each => each.check())
  await zoo.check()
  const beganMs = Date.now()
  const failures = () => [...ALL, zoo].flatMap(({ failedWrites }) => failedWrites)
  const failedBefore = failures().length
  await Promise.all([...ALL, zoo].map(each => each.type('backup')))
  assert.equal(failures().length, failedBefore, 'a backup has made a write FAIL')
  await host.sh('cd /var/lib/muster/apps; ls wiki/frozen zoo/frozen')
  await lose(host, () => host.destroy())
  await restoreEveryStore(zoo, beganMs)
  assert.match(await wiki.type(await alertedCommand(wiki), 2), /MUST BE OFF[^]*Nothing was changed/)
  // The operator has nothing but muster.yaml, and building the shop would require the lost database.
  for (const { name } of ALL)
    await sh(
      `cd ${folderOf('')}; mv ${name} ${name}.all; mkdir ${name}; cp ${name}.all/muster.yaml ${name}`,
    )
  delete process.env['SHOP_PASSWORD']
  await forAll(async each =>
    each.type(`${await alertedCommand(each)} --yes`).then(() => each.check(beganMs)),
  )
  process.env['SHOP_PASSWORD'] = 'secret'
  for (const { name } of ALL) await sh(`cd ${folderOf('')}; rm -r ${name}; mv ${name}.all ${name}`)
  await keepOn(otherThan(host))
  await otherThan(host).sh(`${MARIADB} -ureports -pread -e 'SELECT COUNT(*) FROM orders'`)
  await otherThan(host).sh(`${PSQL} -c 'TABLE totals; DROP MATERIALIZED VIEW totals'`)
  await setUpHosts([host])
  for (const each of ALL) await each.type('deploy')
}

/** Redis, MongoDB, a database that Muster doesn't know, and a file outside the volumes (S73, S76, S77). */
async function restoreEveryStore(zoo: Application, beganMs: number): Promise<void> {
  const restored = await zoo.type(`${await alertedCommand(zoo)} --yes`)
  const [offer = '', directory] = /volumes export written:ALL (\S+) .*/.exec(restored) ?? []
  const confirmed = zoo.numbers('loose', beganMs)
  await zoo.check(beganMs, zoo.stores.slice(0, -1))
  await zoo.type(offer)
  const rows = readFileSync(`${folderOf('zoo')}/${directory}/processes/code/orders.txt`, 'utf8')
  assert.deepEqual(
    confirmed.filter(number => !rows.includes(`<${number}>`)),
    [],
    'loose rows are LOST',
  )
  say(`the file outside the volumes has all ${confirmed.length} confirmed rows`)
  zoo.isStopped = true
  await zoo.type(`deploy --remove --skip ${otherThan(Application.entrance).ip} ${ACCEPT}`)
}

async function returns(): Promise<void> {
  const { host } = await shop.volume()
  await forAll(backUp)
  await forAll(each => each.check())
  await lose(host, () => host.cutPower())
  const last = wiki.numbers('files').at(-1)
  await forAll(async each => each.check(await each.type(`${await alertedCommand(each)} --yes`)))
  await keepOn(otherThan(host))
  await host.boot()
  for (const { name } of ALL)
    await doctorSays(new RegExp(`${name} ran on another host .* copies of its data differ`))
  await eventually(
    () => host.sh('docker ps -q; pgrep -f orders.p[y] || :'),
    writers => writers === '',
  )
  await forAll(each => each.type('deploy').then(() => each.check()))
  await host.sh(
    `grep '<${last}>' /var/lib/muster/apps/wiki/data/uploads/orders.txt; test -s /var/lib/docker/volumes/shop_data/_data/PG_VERSION`,
  )
}

/**
 * During a network partition, clients stay with the host that has the data. That host accepts their
 * writes until the restore stops the application there.
 */
async function cut(): Promise<void> {
  const { host } = await shop.volume()
  await lose(host, () =>
    host.sh(
      `nft 'table ip cut { chain in { type filter hook prerouting priority -500; ip saddr ${otherThan(host).ip} drop; }; chain out { type filter hook postrouting priority 0; ip daddr ${otherThan(host).ip} drop; }; }'`,
    ),
  )
  const commands = await Promise.all(ALL.map(alertedCommand))
  Application.entrance = host
  await forAll(each => each.check())
  await forAll(each => each.type(`${commands[ALL.indexOf(each)]} --yes`))
  await keepOn(otherThan(host))
  pointDnsTo(otherThan(host))
  await forAll(each => each.check())
  await host.sh('nft delete table ip cut')
  await bothAlive()
  await forAll(each => each.type('deploy').then(() => each.check()))
}

async function move(): Promise<void> {
  const { host: from } = await shop.volume()
  const to = otherThan(from)
  pointDnsTo(from)
  await shop.edit({ hosts: to.ip })
  const deploy = async () => ['deploy', ...acceptOptionsIn(await shop.type('deploy', 2))].join(' ')
  await shop.interrupt(await deploy(), 'copy the volume', ctrlC)
  await shop.check()
  await shop.interrupt(await deploy(), 'loading and checking', () => to.cutPower())
  await shop.check()
  await boot(to)
  await shop.type(`deploy ${ACCEPT}`)
  await shop.check()
  assert.equal((await shop.volume()).host, to)
}

async function upgrade(): Promise<void> {
  await shop.edit({ image: 'postgres:16' })
  assert.match(await shop.type(`deploy ${ACCEPT}`, 1), /postgres:16 failed to start[^]*as before/)
  await shop.check()
  await shop.edit({ image: 'postgres:17' })
  await shop.type(`deploy ${ACCEPT}`)
  await shop.check()
  const { host } = await shop.volume()
  const show = (name: string) => host.sh(`${PSQL} -c 'SHOW ${name}'`)
  assert.match(await show('server_version'), /^17\./)

  say('18 has another mount point (C1), and gets the settings of 17 (S82)')
  const rule = 'host all nobody all reject'
  await host.sh(
    `${PSQL} -c "ALTER SYSTEM SET work_mem = '7MB'" -c '\\! echo ${rule} >>$PGDATA/pg_hba.conf'`,
  )
  await shop.edit({ image: 'postgres:18' })
  const [, mount] = /^ +volumes: \[(.*)\]/m.exec(await shop.type('deploy', 2)) ?? []
  await shop.edit({ volumes: [mount] })
  await shop.check()
  const upgradedMs = Date.now()
  const [undo = ''] =
    /(?<=previous contents: muster ).*/.exec(await shop.type(`deploy ${ACCEPT}`)) ?? []
  await shop.check()
  assert.match(`${await show('server_version')} ${await show('work_mem')}`, /^18\..* 7MB$/)
  assert.equal(await host.sh(`${PSQL} -c '\\! tail -n 1 $PGDATA/pg_hba.conf'`), rule)
  await shop.type('backup --verify')

  await shop.type(`${undo} --yes`)
  await shop.check(upgradedMs)
  assert.match(await show('server_version'), /^17\./)
  await shop.edit({ image: 'postgres:17', volumes: ['data:/var/lib/postgresql/data'] })
  await shop.type('deploy')
}

/** The files that a restore replaced have other passwords than the release (V40). */
async function passwords(): Promise<void> {
  for (const [each, change] of [
    [shop, `${PSQL} -c "ALTER ROLE postgres PASSWORD 'earlier'"`],
    [
      blog,
      `${MARIADB} -e "ALTER USER shop IDENTIFIED BY 'earlier'; ALTER USER root@localhost IDENTIFIED BY 'earlier'"`,
    ],
  ] as const) {
    await each.check()
    const beganMs = Date.now()
    await each.type('backup')
    await (await each.volume()).host.sh(change)
    const [undo = ''] = /(?<=previous contents: muster ).*/.exec(await each.type('restore --yes')) ?? []
    await each.type(`${undo} --yes`)
    await each.check(beganMs)
    await each.type('backup')
  }
}

/** Imports dumps as people make them, with owners that don't exist here (V38). */
async function imports(): Promise<void> {
  const { host } = await shop.volume()
  const exec = 'docker exec -u postgres $(docker ps -qf name=shop_db)'
  for (const [name, format] of [
    ['shop.backup', 'custom'],
    ['shop.sql', 'plain'],
  ]) {
    await host.sh(
      `${PSQL} -c 'CREATE ROLE "Old Owner"; CREATE ROLE reporting; ALTER TABLE orders OWNER TO "Old Owner"; GRANT SELECT ON orders TO reporting'`,
    )
    await shop.check()
    const beganMs = Date.now()
    await host.sh(`${exec} pg_dump --format=${format} >/root/${name}`)
    await sh(`cp ${host.root}/root/${name} ${folderOf('')}`)
    await shop.type(`volumes import data ../${name} --yes`)
    await shop.check(beganMs)
  }

  const { host: blogHost } = await blog.volume()
  await blogHost.sh(
    `${MARIADB} -e 'CREATE DEFINER=old@localhost VIEW totals AS SELECT COUNT(*) FROM orders'`,
  )
  const beganMs = Date.now()
  await blogHost.sh(
    'docker exec $(docker ps -qf name=blog_db) mariadb-dump -proot --single-transaction shop >/root/blog.sql',
  )
  await sh(`cp ${blogHost.root}/root/blog.sql ${folderOf('')}`)
  await blog.type('volumes import data ../blog.sql --yes')
  await blog.check(beganMs)
  await blogHost.sh(`${MARIADB} -ushop -psecret -e 'SELECT * FROM totals'`)
}

async function faults(): Promise<void> {
  const { host } = await shop.volume()
  pointDnsTo(otherThan(host))
  await backUp(shop)
  await shop.interrupt('restore --yes', 'loading and checking', ctrlC)
  await shop.check()
  say('the power fails in a restore of one application, and in a backup of another')
  await wiki.edit({ hosts: host.ip })
  await wiki.type(`deploy ${ACCEPT}`)
  await shop.interrupt('restore --yes', 'reading the volume', async () => {
    await host.sh(
      'setsid -f muster backup wiki >/dev/null 2>&1; until pgrep -f "^restic.* backup "; do sleep 0.05; done',
    )
    await host.cutPower()
  })
  await boot(host)
  await forAll(backUp)

  await wiki.interrupt('backup', 'taking snapshots', ctrlC)
  await wiki.check()

  say('the disk is full')
  await host.sh(
    'rm -rf /var/lib/muster/apps/.ballast; fallocate -l $(($(df --output=avail -k /var/lib | tail -1) - 30000))K /var/lib/filler',
  )
  assert.match(await wiki.type('backup', 1), /there is not enough disk space/)
  await doctorSays(/is skipping the backup of wiki/)
  assert.match(await shop.type('restore --yes', 1), /the disk is too full/)
  await host.sh('rm /var/lib/filler')
  await forAll(backUp)
}

/**
 * A schema migration must not wait for a stalled backup. The test freezes restic, so the dump would
 * otherwise hold its locks forever.
 */
async function migration(): Promise<void> {
  for (const [each, client, rows, isDumping] of [
    [
      shop,
      `${PSQL} -c`,
      'generate_series(1, 300000)',
      "pg_stat_activity WHERE query LIKE 'COPY public.large%'",
    ],
    [
      blog,
      `${MARIADB} -e`,
      'seq_1_to_300000',
      "information_schema.processlist WHERE info LIKE 'SELECT /*%large%'",
    ],
  ] as const) {
    const { host } = await each.volume()
    await host.sh(`${client} "CREATE TABLE large AS SELECT repeat('x', 200) AS text FROM ${rows}"`)
    const list = () => host.sh(`ls /var/lib/muster/apps/${each.name}/backups/restic/snapshots`)
    const before = await list()
    const failed = each.type('backup', 1)
    await host.sh(`until pid=$(pgrep -f '^restic.* backup --host=${each.name}'); do sleep 0.02; done; kill -STOP $pid
      until ${client} "SELECT 1 FROM ${isDumping}" | grep 1; do sleep 0.1; done
      ${client} 'DROP TABLE large; SELECT 42' >dropped.$pid 2>&1 &
      timeout 20 sh -c "until grep 42 dropped.$pid; do sleep 0.1; done"; kill -CONT $pid || :`)
    assert.match(await failed, /the snapshot of data failed/)
    assert(
      (await list()).split('\n').every(id => before.includes(id)),
      'a FAILED dump is a snapshot',
    )
  }
}

async function outside(): Promise<void> {
  const env = { AWS_ACCESS_KEY_ID: 'key-of-ada', AWS_SECRET_ACCESS_KEY: 'secret-of-ada' }
  const credentials = [{ accessKey: env.AWS_ACCESS_KEY_ID, secretKey: env.AWS_SECRET_ACCESS_KEY }]
  writeFileSync(
    `${FILES}/s3.json`,
    JSON.stringify({ identities: [{ name: 'ada', credentials, actions: ['Admin'] }] }),
  )
  const options = [
    `-dir=${await sh(`mktemp -d -p ${FILES}`)}`,
    '-ip=10.0.0.100',
    '-s3',
    `-s3.config=${FILES}/s3.json`,
    '-volume.max=50',
    '-master.volumeSizeLimitMB=64',
  ]
  const server = spawn(`${CONDA}/bin/weed`, ['server', ...options], { stdio: 'ignore' })
  process.on('exit', () => server.kill('SIGKILL'))
  await eventually(() => fetch('http://10.0.0.100:8333'), Boolean)
  const repositoryOf = (name: string) => `s3:http://10.0.0.100:8333/backups/${name}`
  process.env['BACKUP_PASSWORD'] = 'a long password'
  for (const each of ALL) {
    await each.edit(
      {},
      { backup: { repository: repositoryOf(each.name), password: '${BACKUP_PASSWORD}', env } },
    )
    assert.match(await each.type('deploy'), /KEEP THE VALUE OF backup.password/)
  }
  await forAll(backUp)

  say('the commands of the guide, with stock restic')
  const [, guide] =
    /## Restore without Muster[^]*?```sh\n([^]*?)```/.exec(
      readFileSync('docs/guides/backups.md', 'utf8'),
    ) ?? []
  const rows = await HOSTS[0].sh(`export ${Object.entries(env)
    .map(pair => pair.join('='))
    .join(' ')} RESTIC_PASSWORD='a long password'
    ${guide?.replace(/s3:\S+/, repositoryOf('wiki'))}
    echo; sqlite3 restored/files/db/orders.db 'SELECT number FROM orders'`)
  assert(
    rows.includes(`\n${wiki.numbers('sqlite')[0]}\n`),
    'restic alone has NOT brought the rows back',
  )

  say('both hosts and the laptop are lost')
  await shop.editWeb({ build: buildThatRuns('TABLE orders') })
  await Promise.all(HOSTS.map(host => host.destroy()))
  await sh(`mv ${folderOf('')} ${FILES}/lost; rm ${FILES}/key*`)
  await setUpLaptop()
  await forAll(({ name }) => sh(`git clone -q ${FILES}/lost/${name} ${folderOf(name)}`))
  await setUpHosts(HOSTS)
  await loadFromBucket(shop)
  assert.match(await blog.type('restore --yes', 2), /Deploy instead.*muster deploy/)
  process.env['BACKUP_PASSWORD'] = 'another long password'
  assert.match(await blog.type('deploy', 1), /cannot use backup.repository.*wrong password/)
  process.env['BACKUP_PASSWORD'] = 'a long password'
  await Promise.all([blog, wiki].map(loadFromBucket))
}

/** When there is no record of the volume, the deploy lists the snapshots. This accepts the last one. */
async function loadFromBucket(each: Application): Promise<void> {
  const rows = [...(await each.type('deploy', 2)).matchAll(/ (\S+Z) .* (--accept \w+)$/gm)]
  const [, time = '', option] = rows.at(-1) ?? []
  await each.type(`deploy ${option}`)
  await each.check(`as it was at ${new Date(time).toUTCString().replace('GMT', 'UTC')}`)
}

/** Converts a process that uses SQLite into a container that doesn't run as root (V23). */
async function container(): Promise<void> {
  await wiki.edit({
    command: undefined,
    data: undefined,
    image: 'postgres:15', // this image includes Python
    entrypoint: ['sh', '-c', 'cd /app && exec python3 -B orders.py'],
    user: 'postgres',
    port: 8000,
    env: { FOLDER: 'uploads', PORT: '8000' },
    volumes: ['db:/app/db', 'uploads:/app/uploads', './orders.py:/app/orders.py:ro'],
  })
  await followAdvice(wiki, await wiki.type('deploy', 2))
  await wiki.check()
  await (await wiki.volume()).host.sh('docker ps | grep wiki_web')
  await backUp(wiki)
}

/**
 * A dump fails to load, because old rows violate a table's check constraint. The operator corrects the
 * dump, and recovers every row (V22, V24).
 */
async function partial(): Promise<void> {
  const { host } = await shop.volume()
  await host.sh(
    `${PSQL} -c "CREATE TABLE pickups (at timestamptz CHECK (at > now())); INSERT INTO pickups VALUES (now() + '1 s')"; sleep 1`,
  )
  await forAll(backUp)
  const refusal = await shop.type('restore --yes', 1)
  assert.match(refusal, /violates check constraint/)
  await shop.check()
  await followAdvice(shop, refusal, {
    beforeImport: () => sh(`sed -i 's/CHECK ((at > now()))/CHECK (true)/' ${folderOf('dump')}/*.sql`),
  })
  await shop.check(refusal)
  assert.equal(await host.sh(`${PSQL} -c 'SELECT COUNT(*) FROM pickups'`), '1')

  say('an export of MariaDB can be imported')
  const before = `as it was at ${new Date().toUTCString().replace('GMT', 'UTC')}`
  await blog.type('volumes export data ../blog-dump')
  await blog.type('volumes import data ../blog-dump --yes')
  await blog.check(before)
}

/** Reboots each host in turn under load, and then leaves the host without the data off (O30 to O32). */
async function reboots(): Promise<void> {
  const messages: { text: string; firing: { next: { advice: string } }[] }[] = []
  const answer = async (request: IncomingMessage, response: ServerResponse) => {
    const body = await text(request)
    if (request.url === '/notify') messages.push(JSON.parse(body))
    else pointDnsTo(HOSTS.find(({ ip }) => body.includes(ip)) ?? Application.entrance)
    say(`${request.url}: ${request.url === '/notify' ? messages.at(-1)?.text : body}`)
    response.end()
  }
  const provider = createServer((request, response) => void answer(request, response))
  provider.listen(8099, '10.0.0.100') // SeaweedFS from an earlier story uses port 8080
  const post = (path: string) =>
    `python3 -c 'import sys, urllib.request as r; r.urlopen("http://10.0.0.100:8099/${path}", sys.stdin.buffer.read())'`
  const hook = `[ $MUSTER_ACTION != activate ] || echo $MUSTER_PUBLIC_IPV4 | ${post('dns')}`
  await shop.edit(
    {},
    { notify: post('notify'), balancer: { failover: { hook, drain: `${DRAIN_SECONDS}s` } } },
  )
  await shop.type('deploy')
  const untilCalm = async () => {
    await bothAlive()
    for (const host of HOSTS)
      await eventually(
        () => host.sh('muster status -o json').then(JSON.parse),
        ({ alerts }) => !/restarting|"warning"|"critical"/.test(JSON.stringify(alerts)),
        1_000,
        300_000,
      )
  }
  await untilCalm()
  messages.length = 0

  for (const host of HOSTS) {
    const startMs = performance.now()
    await host.powerOff()
    const seconds = Math.round((performance.now() - startMs) / 1_000)
    say(`${host.name} has shut down in ${seconds} s`)
    assert(seconds < DRAIN_SECONDS + 60, 'the shutdown HANGS')
    await host.boot()
    await untilCalm()
    await forAll(each => each.check())
  }
  const advice = messages.flatMap(({ firing }) => firing.map(({ next }) => next.advice))
  assert.deepEqual(
    advice.filter(each => !each.includes('is restarting')),
    [],
    'a notification asks for a REPAIR',
  )

  const spare = otherThan((await shop.volume()).host)
  await spare.powerOff()
  await eventually(
    () => messages.at(-1)?.text ?? '',
    last => last.includes(`${spare.name} shut down and has not come back`),
    1_000,
    300_000,
  )
  await boot(spare)
  provider.close()
}

/** Updates `hosts` in every `muster.yaml`, as a restore onto another host tells the operator to do. */
async function keepOn({ ip }: Host): Promise<void> {
  for (const each of ALL) await each.edit({ hosts: ip })
}

/** A bad release damages the data, so the operator rolls back and then restores (V27). */
async function rolledBack(): Promise<void> {
  const { host } = await shop.volume()
  await backUp(shop)
  await shop.editWeb({ ready: { timeout: '50s' } })
  await shop.type('deploy')
  await host.sh(`${PSQL} -c 'DELETE FROM orders'`)
  await shop.type('rollback')
  await shop.check(await shop.type('restore --yes'))
  await shop.editWeb({ ready: undefined })
  await shop.type('deploy')
}

async function backUp(each: Application): Promise<void> {
  await each.check()
  await each.type('backup')
}

async function lose(host: Host, fault: () => Promise<unknown>): Promise<void> {
  pointDnsTo(otherThan(host))
  await fault()
}

async function boot(host: Host): Promise<void> {
  await host.boot()
  await bothAlive()
}

async function bothAlive(): Promise<void> {
  for (const host of HOSTS)
    await eventually(
      () => host.sh('muster members'),
      list => list.match(/alive/g)?.length === 2,
    )
}

function alertedCommand({ name }: Application): Promise<string> {
  return doctorSays(new RegExp(`(?<=muster )restore ${name} --from \\S+`))
}

pointDnsTo(HOSTS[1])
const named = process.argv.slice(2)
for (const [name, story] of Object.entries(STORIES))
  if (named.length === 0 || named.includes(name) || name === 'start') {
    say(`--- ${name}`)
    await story()
  }
say('no confirmed write is lost')
process.exit()
