/** Checks that the applications work during an upgrade, and after it. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import type { Host } from '../../booted/host.ts'
import { commit, folderOf, installMuster, muster } from '../../booted/laptop.ts'
import { sh } from '../../booted/shell.ts'
import type { Rows } from '../../formats/generate/manifest.ts'
import { eventually } from '../../harness/wait.ts'
import { type Application, HOSTS, otherThan, say } from '../backups/site.ts'
import { NEW_VERSION, type NewBuild } from './new-builds.ts'
import {
  APPS,
  describeProcesses,
  describeUntouched,
  latestSnapshot,
  listSnapshots,
  restic,
} from './observe.ts'
import {
  ALL,
  BACKUP_HOST,
  blog,
  DATA_HOST,
  type History,
  SET_ASIDE_TEXT,
  shop,
  wiki,
} from './old-site.ts'
import { countRows, sampleFront } from './traffic.ts'

/** Runs a command on a host, and prints it. Never throws. */
export async function typeOn(host: Host, command: string): Promise<{ status: number; output: string }> {
  const result = await host.run(command)
  say(`${host.name}# ${command}\n${result.output}`)
  return result
}

/** Checks backups and drains, whichever of the two hosts the operator asks. */
export async function checkMixedCluster(): Promise<void> {
  for (const host of HOSTS) {
    for (const application of ALL)
      await checkBackup(application, () => succeedOn(host, `muster backup ${application.name}`))

    const drained = otherThan(host)
    await succeedOn(host, `muster drain ${drained.name} --pool wiki_front`)
    for (const balancer of HOSTS)
      assert.deepEqual((await sampleFront(wiki, balancer)).hosts, [host.name], 'the drain is IGNORED')
    await succeedOn(drained, `muster drain --undo ${drained.name} --pool wiki_front`)
    for (const balancer of HOSTS)
      await eventually(
        () => sampleFront(wiki, balancer),
        ({ hosts }) => hosts.includes(drained.name),
      )
  }
}

/** Checks that `backUp` takes a new snapshot, of a database as a dump, and copies it to the backup host. */
export async function checkBackup(
  application: Application,
  backUp: () => Promise<unknown> = () => application.type('backup'),
): Promise<void> {
  const before = await latestSnapshot(DATA_HOST, application)
  await backUp()
  const { id } = await latestSnapshot(DATA_HOST, application)
  assert.notEqual(id, before.id, `${application.name} has NO new snapshot`)
  const copies = await listSnapshots(BACKUP_HOST, application)
  assert(
    copies.some(copy => (copy.original ?? copy.id) === id),
    `snapshot ${id} has NOT reached the backup host`,
  )
  if (application !== wiki)
    assert.equal(await restic(DATA_HOST, application, `ls ${id}`), '/dump.sql', 'this is NOT a dump')
}

export async function checkLiveVolumesAreKept(): Promise<void> {
  for (const [application, volume] of [
    [wiki, 'DATA_DIR'],
    [shop, 'data'],
  ] as const) {
    const { status, output } = await muster(application.name, 'volumes', 'delete', volume, '--yes')
    say(`${application.name}$ muster volumes delete ${volume} --yes\n${output}`)
    assert.notEqual(status, 0, 'a live volume was DELETED')
    assert.match(output, /\buse[sd]?\b/)
    await application.check()
  }
}

/** Checks that what the old version set aside is listed as pinned snapshots, and can be exported. */
export async function checkSetAside({ replacedRows }: History): Promise<void> {
  const list = await wiki.type('backup --list')
  const exportPinned = async (volume: string, kind: string) => {
    const [id] = new RegExp(`^\\w+(?= +${volume} .* ${kind}\\b.*pinned)`, 'm').exec(list) ?? []
    assert(id, `${volume} has NO pinned snapshot of the kind ${kind}`)
    await wiki.type(`volumes export ${volume} ../${kind} --snapshot ${id}`)
    return folderOf(kind)
  }

  const written = await exportPinned('written:processes', 'set-aside')
  assert.equal(readFileSync(`${written}/code/notes.txt`, 'utf8').trim(), SET_ASIDE_TEXT)

  const replaced = await exportPinned('DATA_DIR', 'replaced')
  const rows: Rows = JSON.parse(await sh(`python3 test/formats/generate/rows.py ${replaced}`))
  for (const [store, file] of [
    ['sqlite', 'db/orders.db'],
    ['files', 'uploads/orders.txt'],
  ] as const) {
    const expected = replacedRows[store] ?? []
    const live = await wiki.readRows(store)
    const onlyThere = expected.filter(number => !live.includes(number))
    assert(onlyThere.length > 0, 'the restore has replaced NO row')
    const missing = expected.filter(number => !rows[file]?.includes(number))
    assert.deepEqual(missing, [], `the export LACKS rows of ${store}`)
    say(
      `the export has all ${expected.length} rows of ${store}; ${onlyThere.length} exist nowhere else`,
    )
  }
}

/** A forgotten CI job deploys with the old version. */
export async function checkOldCommandRefuses({ build }: History, installed: NewBuild): Promise<void> {
  const describe = async (host: Host) => ({
    ...(await describeUntouched(host)),
    processes: await describeProcesses(host, ALL),
    releases: await host.sh(`cd ${APPS}/blog; cksum state.json releases/*`),
  })
  const before = await Promise.all(HOSTS.map(describe))
  await installMuster(build.directory)
  await commit('blog', 'forgotten')
  const { status, output } = await muster(blog.name, ...build.deploy.split(' '))
  say(`blog$ muster ${build.deploy}, with the old version\n${output}`)
  await installMuster(installed.directory)
  assert.notEqual(status, 0, 'the old version has DEPLOYED')
  assert(output.includes(`Muster ${NEW_VERSION}`), 'the refusal does NOT name the version')
  assert.deepEqual(await Promise.all(HOSTS.map(describe)), before)
}

/** Deletes PostgreSQL's container and volume, and gets the data back from the latest backup. */
export async function checkPostgresDoesNotStartEmpty(): Promise<void> {
  // The agent is frozen, because it would start another container before the volume can be deleted.
  await DATA_HOST.sh(`systemctl kill -s STOP --kill-who=main muster
    docker rm --force $(docker ps -aqf name=shop_db)
    docker volume rm shop_data
    systemctl kill -s CONT --kill-who=main muster`)
  const confirmed = countRows(shop)
  await eventually(
    () => DATA_HOST.sh('muster status -o json').then(JSON.parse),
    ({ alerts }) => JSON.stringify(alerts).includes('volume-lost'),
  )
  // A restart makes the agent decide now, so that the test doesn't have to wait for its next attempt.
  const { status, output } = await typeOn(DATA_HOST, 'muster restart shop_db')
  assert.notEqual(status, 0, 'PostgreSQL has STARTED')
  assert.match(output, /the volume data is lost/)
  assert.equal(await DATA_HOST.sh('find /var/lib/docker/volumes -path "*/shop_data/*" -type f'), '')
  assert.equal(countRows(shop), confirmed, 'an EMPTY database has confirmed writes')
  await shop.check(await shop.type('restore --volume data --yes'))
}

export async function checkOldSnapshot(
  application: Application,
  { snapshots }: History,
): Promise<void> {
  const latest = application.stores.map(store => ({
    store,
    row: application.numbers(store).at(-1) ?? 0,
  }))
  await application.check(
    await application.type(`restore --snapshot ${snapshots.get(application)} --yes`),
  )
  for (const { store, row } of latest)
    assert(!(await application.readRows(store)).includes(row), `${store} was NOT restored`)
}

/** Rolls back to the release before the active one, which the old version has deployed. */
export async function checkRollback(application: Application, { versions }: History): Promise<void> {
  await application.type('rollback')
  const expected = [versions.get(application)?.at(-2)]
  for (const host of HOSTS) assert.deepEqual((await sampleFront(application, host)).versions, expected)
}

async function succeedOn(host: Host, command: string): Promise<void> {
  assert.equal((await typeOn(host, command)).status, 0, `${command} has FAILED`)
}
