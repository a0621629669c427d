/**
 * Writes the fixtures in `test/fixtures/formats/N`. For each format, it boots two hosts, lets the
 * format's commit deploy, back up and restore three applications, and archives the state of the host
 * that has the data. generate.sh creates the network, and generate/manifest.ts describes the result.
 */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { ADDRESS } from '../booted/host.ts'
import { commit, folderOf, installMuster, setUpLaptop } from '../booted/laptop.ts'
import { FILES, sh } from '../booted/shell.ts'
import { eventually } from '../harness/wait.ts'
import { HOSTS, say, setUpHosts } from '../package/backups/site.ts'
import { Build, runMuster } from './generate/builds.ts'
import type { Manifest } from './generate/manifest.ts'
import { APPS, NOTES, OFFSITE, Recorder, type Volume } from './generate/recorder.ts'

const [DATA_HOST, BACKUP_HOST] = HOSTS
const DOMAIN = 'wiki.example.org'
const DRAIN = { server: BACKUP_HOST.name, pool: 'shop_web', reason: 'new disk' }
const SCALE = { service: 'shop_worker', replicas: 2 }
const DOCKER_VOLUME = '/var/lib/docker/volumes/gone_data'
/** The file in a volume or snapshot that has the rows of each store of orders.py. */
const STORE_FILES = { sqlite: 'db/orders.db', files: 'uploads/orders.txt', postgres: 'dump.sql' }
/** Large files that no reader needs. */
const EXCLUDED = [`${APPS}/.ballast`, '/var/lib/muster/services/ballast']

await setUpLaptop()
await sh(`cp test/formats/generate/rows.py ${FILES}; tar -cf ${FILES}/busybox.tar -C / bin/busybox`)
for (const format of process.argv.slice(2)) await generate(new Build(Number(format)))
process.exit()

async function generate(build: Build): Promise<void> {
  say(`--- format ${build.format}, commit ${build.commit}`)
  await installMuster(build.directory)
  await setUpHosts(HOSTS)
  for (const host of HOSTS) await host.sh('docker import /mnt/busybox.tar busybox:1')

  const recorder = new Recorder(DATA_HOST)
  const wiki = await runWiki(build, recorder)
  await runShop(build, recorder)
  const gone = await runAndRemoveGone(build, recorder)
  const dashboardKey = await createDashboardKeys()

  await stopAgent()
  const volumes = [
    { ...wiki, path: `${APPS}/wiki/data` },
    { ...gone, path: `${DOCKER_VOLUME}/_data` },
  ]
  await writeFixture({
    format: build.format,
    commit: build.commit,
    time: new Date().toISOString(),
    host: { name: DATA_HOST.name, ip: DATA_HOST.ip },
    backupHost: { name: BACKUP_HOST.name, ip: BACKUP_HOST.ip },
    virtualIp: ADDRESS,
    users: await readUsers(),
    domain: DOMAIN,
    dashboardKey,
    drain: DRAIN,
    scale: SCALE,
    job: 'wiki_nightly',
    offsite: OFFSITE,
    volumes,
    resticSnapshots: await recorder.check(volumes, ['wiki', 'shop', 'gone']),
    setAside: recorder.setAside,
  })
  for (const host of HOSTS) await host.destroy()
}

/** A process with SQLite and plain files, a certificate, a scheduled job and an off-site repository. */
async function runWiki(build: Build, recorder: Recorder): Promise<Volume> {
  const wiki: Volume = { application: 'wiki', volume: 'DATA_DIR', rows: {} }
  const write = (first: number) => writeRows(wiki, `https://${DOMAIN}`, ['sqlite', 'files'], first)
  const commitWith = (command: string | string[]) =>
    commitApplication('wiki', {
      services: {
        web: {
          command,
          domains: [DOMAIN],
          data: ['db', 'uploads'],
          env: { FOLDER: 'uploads' },
          ...build.withoutClientLimits,
        },
        nightly: { command: 'echo done', schedule: '0 3 * * *', hosts: DATA_HOST.ip },
      },
      balancer: { address: ADDRESS },
      backup: { repository: `local:${OFFSITE.path}`, password: OFFSITE.password },
    })

  await commitWith('python3 orders.py')
  await runMuster('wiki', build.deploy)
  // The backup host also lists the off-site repository, but the hosts don't share a disk.
  await sh(`cp -a ${DATA_HOST.root}${dirname(OFFSITE.path)} ${BACKUP_HOST.root}/srv`)
  await backUp(wiki, recorder)
  for (const first of [1, 11]) {
    await write(first)
    await backUp(wiki, recorder)
  }

  const backedUp = wiki.rows
  await write(21)
  await runMuster('wiki', build.restore)
  await recorder.recordSetAside('restore', wiki)
  wiki.rows = backedUp
  await backUp(wiki, recorder)

  const writeNotes = `{ printf "<%s>\\n" ${NOTES.join(' ')}; date +%N; } >notes.txt`
  await commitWith(['sh', '-c', `${writeNotes}; exec python3 orders.py`])
  await runMuster('wiki', build.deploy)
  await backUp(wiki, recorder)
  // From here on, a file changes during each backup.
  const touch = 'while sleep 0.02; do touch uploads/orders.txt; done'
  await commitWith(['sh', '-c', `${touch} & exec python3 orders.py`])
  await runMuster('wiki', build.deployAndSetAside)
  const rows = { 'code/notes.txt': NOTES }
  await recorder.recordSetAside('deploy', { ...wiki, volume: 'written:processes', rows })
  await backUp(wiki, recorder)

  await write(31)
  await backUp(wiki, recorder)
  await runMuster('wiki', 'run nightly')
  return wiki
}

/** Processes that use a PostgreSQL container. One is drained, and another is scaled manually. */
async function runShop(build: Build, recorder: Recorder): Promise<void> {
  const shop: Volume = { application: 'shop', volume: 'data', rows: {} }
  const url = 'http://shop.example.org'
  const env = { PGHOST: '${DB_SERVICE_HOST}', PGPORT: '${DB_SERVICE_PORT}', PGPASSWORD: 'secret' }
  await commitApplication('shop', {
    services: {
      web: { command: 'python3 orders.py', domains: [url], env },
      worker: { command: 'sleep infinity', scale: 1 },
      db: {
        image: 'postgres:15',
        port: 5432,
        volumes: ['data:/var/lib/postgresql/data'],
        env: { POSTGRES_PASSWORD: 'secret' },
      },
    },
  })
  await runMuster('shop', build.deploy)
  await backUp(shop, recorder)
  for (const first of [101, 111]) {
    await writeRows(shop, url, ['postgres'], first)
    await backUp(shop, recorder)
  }
  await DATA_HOST.sh(`muster scale ${SCALE.service} ${SCALE.replicas} --reason sale
    muster drain ${DRAIN.server} --pool ${DRAIN.pool} --reason '${DRAIN.reason}'`)
}

/** A container with a named volume, which is removed again. */
async function runAndRemoveGone(build: Build, recorder: Recorder): Promise<Volume> {
  const rows = { 'orders.txt': [201, 202, 203] }
  const gone: Volume = { application: 'gone', volume: 'data', rows }
  const script = 'printf "<%s>\\n" 201 202 203 >/data/orders.txt; trap exit TERM; sleep 86400 & wait'
  await commitApplication('gone', {
    services: {
      keeper: {
        image: 'busybox:1',
        entrypoint: ['/bin/busybox', 'sh', '-c', script],
        volumes: ['data:/data'],
      },
    },
  })
  await runMuster('gone', build.deploy)
  await backUp(gone, recorder)
  await runMuster('gone', `${build.deploy} --remove`)
  await recorder.recordSetAside('remove', gone)
  await recorder.recordSnapshots(gone)
  return gone
}

/** Creates a login code and a permanent key for Prometheus. Returns the key's secret. */
async function createDashboardKeys(): Promise<string> {
  await DATA_HOST.sh('muster dashboard --view')
  return JSON.parse(await DATA_HOST.sh('muster dashboard --metrics -o json')).secret
}

/** Writes an application's `muster.yaml`, and commits it. */
async function commitApplication(name: string, settings: object): Promise<void> {
  const directory = folderOf(name)
  await sh(`git init -q ${directory}; cp test/soak/orders.py ${directory}`)
  const file = { name, hosts: HOSTS.map(({ ip }) => ip), ...settings }
  writeFileSync(`${directory}/muster.yaml`, JSON.stringify(file))
  await commit(name, String(Date.now()))
}

/** Writes ten consecutive rows to each store, and adds them to the volume's expected rows. */
async function writeRows(
  volume: Volume,
  url: string,
  stores: readonly (keyof typeof STORE_FILES)[],
  first: number,
): Promise<void> {
  await eventually(
    () => fetch(url),
    ({ ok }) => ok,
  )
  const numbers = Array.from({ length: 10 }, (_, index) => first + index)
  for (const store of stores) {
    for (const number of numbers) {
      const response = await fetch(`${url}/${store}/${number}`, { method: 'POST' })
      assert.equal(response.status, 200, await response.text())
    }
    const file = STORE_FILES[store]
    volume.rows = { ...volume.rows, [file]: [...(volume.rows[file] ?? []), ...numbers] }
  }
}

/**
 * Also call this after a deploy or a restore. Those start a backup in the background, which has to
 * finish before more rows are written.
 */
async function backUp(volume: Volume, recorder: Recorder): Promise<void> {
  await runMuster(volume.application, 'backup')
  await recorder.recordSnapshots(volume)
}

/** Ends the agent with a handover, as an upgrade does, but keeps systemd from starting the next one. */
async function stopAgent(): Promise<void> {
  await DATA_HOST.sh(`printf '[Service]\\nRestart=no\\n' >/etc/systemd/system/muster.service.d/once.conf
    systemctl daemon-reload
    muster handover
    until [ "$(systemctl show -P MainPID muster)" = 0 ]; do sleep 0.1; done`)
}

async function readUsers(): Promise<Manifest['users']> {
  const lines = (await DATA_HOST.sh('grep muster /etc/passwd')).split('\n')
  const fields = lines.map(line => line.split(':'))
  return Object.fromEntries(
    fields.map(([name, , uid, gid]) => [name, { uid: Number(uid), gid: Number(gid) }]),
  )
}

async function writeFixture(manifest: Manifest): Promise<void> {
  const directory = `test/fixtures/formats/${manifest.format}`
  const relative = (path: string) => path.slice(1)
  const paths = ['/var/lib/muster', '/etc/muster', DOCKER_VOLUME, OFFSITE.path].map(relative)
  const excluded = EXCLUDED.map(path => `--exclude '${relative(path)}'`)
  await DATA_HOST.sh(`tar -C / --create --numeric-owner --sparse --format=pax --one-file-system --sort=name \\
    ${excluded.join(' ')} ${paths.join(' ')} -f host.tar; gzip -9n host.tar`)
  mkdirSync(directory, { recursive: true })
  await sh(`cp ${DATA_HOST.root}/root/host.tar.gz ${directory}`)
  writeFileSync(`${directory}/manifest.json`, JSON.stringify(manifest, undefined, 2))
  say(await sh(`du -k ${directory}/host.tar.gz`))
}
