/**
 * Upgrades two booted hosts from an earlier commit to the current code, while clients send requests
 * and write rows. Runs one story (a scenario) on fresh hosts. upgrade.sh creates the network.
 */
import assert from 'node:assert/strict'
import type { Host } from '../booted/host.ts'
import { commit, installMuster, muster } from '../booted/laptop.ts'
import { Build, runMuster } from '../formats/generate/builds.ts'
import { eventually } from '../harness/wait.ts'
import { ACCEPT, runAccepting } from '../support/accepting.ts'
import { type Application, HOSTS, say } from './backups/site.ts'
import {
  checkBackup,
  checkLiveVolumesAreKept,
  checkMixedCluster,
  checkOldCommandRefuses,
  checkOldSnapshot,
  checkPostgresDoesNotStartEmpty,
  checkRollback,
  checkSetAside,
  typeOn,
} from './upgrade/checks.ts'
import {
  BROKEN_MARK,
  makeBrokenBuild,
  NEW_VERSION,
  type NewBuild,
  unpackGoodBuild,
} from './upgrade/new-builds.ts'
import {
  describeInstallation,
  describeProcesses,
  describeSetAside,
  describeUntouched,
  listSnapshots,
} from './upgrade/observe.ts'
import {
  ALL,
  BACKUP_HOST,
  blog,
  DATA_HOST,
  type History,
  saveJournals,
  setUpOldSite,
  shop,
  tearDown,
  wiki,
} from './upgrade/old-site.ts'
import { sampleFront, withoutLoss } from './upgrade/traffic.ts'

/** A deploy upgrades the hosts in the order of `hosts`. With apt, the story chooses the order. */
type Way = { readonly by: 'deploy' } | { readonly by: 'apt'; readonly order: readonly [Host, Host] }

const DEPLOY: Way = { by: 'deploy' }
const DATA_HOST_FIRST: Way = { by: 'apt', order: [DATA_HOST, BACKUP_HOST] }
const BACKUP_HOST_FIRST: Way = { by: 'apt', order: [BACKUP_HOST, DATA_HOST] }
const NOT_DEPLOYED = [wiki, shop]
const CONFIGURATION = '/etc/muster/muster.yaml'

/** The number in a name is the format that the story starts from. The other stories start from 0. */
const STORIES: Readonly<Record<string, () => Promise<void>>> = {
  'deploy-0': () => upgradeAndUse(0, DEPLOY),
  'deploy-1': () => upgradeAndUse(1, DEPLOY),
  'apt-0': () => upgradeAndUse(0, DATA_HOST_FIRST),
  'apt-1': () => upgradeAndUse(1, BACKUP_HOST_FIRST),
  'broken-deploy': () => upgradeToBrokenBuild(DEPLOY),
  'broken-apt': () => upgradeToBrokenBuild(BACKUP_HOST_FIRST),
  rejected: upgradeWithRejectedKey,
}

/** After the upgrade, all applications are protected, and can be backed up, restored and rolled back. */
async function upgradeAndUse(format: number, way: Way): Promise<void> {
  const history = await setUpOldSite(new Build(format), way.by)
  const good = await unpackGoodBuild()
  const processes = await describeAllProcesses(NOT_DEPLOYED)
  await upgrade(history, good, way)

  await withoutLoss('the data is protected', ALL, async () => {
    await checkLiveVolumesAreKept()
    for (const application of ALL) await checkBackup(application)
    await checkSetAside(history)
    await checkOldCommandRefuses(history, good)
  })
  assert.deepEqual(await describeAllProcesses(NOT_DEPLOYED), processes)

  // A restore or a rollback can store a new release, so this check of the old release comes first.
  say('--- a volume is lost')
  await checkPostgresDoesNotStartEmpty()
  say('--- old snapshots are restored')
  for (const application of ALL) await checkOldSnapshot(application, history)
  await withoutLoss('the rollbacks', ALL, async () => {
    for (const application of ALL) await checkRollback(application, history)
  })
}

/** The agent of the new build can't start, so the old agent comes back with its state. */
async function upgradeToBrokenBuild(way: Way): Promise<void> {
  const history = await setUpOldSite(new Build(0), way.by)
  const broken = await makeBrokenBuild()
  const describeFirstHost = async () => ({
    installation: await describeInstallation(DATA_HOST),
    setAside: await describeSetAside(DATA_HOST),
  })
  const first = await describeFirstHost()
  const second = await describeUntouched(BACKUP_HOST)
  const processes = await describeAllProcesses(ALL)
  const snapshots = await listAllSnapshots()

  await withoutLoss('the failed upgrade', ALL, async () => {
    const { status, output } = await tryToUpgrade(broken, way.by, DATA_HOST)
    assert.notEqual(status, 0, 'the upgrade claims SUCCESS')
    assert.match(output, /Muster 0\.1\.0 runs again, with its state from before the upgrade/)
    await DATA_HOST.sh(`test -s ${BROKEN_MARK}; systemctl is-active muster; muster status`)
    await untilPackageIsRestored(DATA_HOST)
    assert.deepEqual(await describeFirstHost(), first)
    assert.deepEqual(await describeUntouched(BACKUP_HOST), second)
    const remaining = await listAllSnapshots()
    assert.deepEqual(
      snapshots.filter(id => !remaining.includes(id)),
      [],
      'snapshots are LOST',
    )

    await installMuster(history.build.directory)
    assert.match(await runMuster('wiki', 'volumes'), /aside\/DATA_DIR\.replaced[^]*aside\/processes/)
    for (const application of ALL)
      await checkBackup(application, () => runMuster(application.name, 'backup'))
    assert.deepEqual(await describeAllProcesses(ALL), processes)
  })

  await upgrade(history, await unpackGoodBuild(), way)
  await checkSetAside(history)
}

/** The agent's configuration has a key that the new build rejects, so the agent isn't replaced. */
async function upgradeWithRejectedKey(): Promise<void> {
  const history = await setUpOldSite(new Build(0), 'deploy')
  const good = await unpackGoodBuild()
  // `muster init` writes the section `balancer` last.
  await DATA_HOST.sh(`sed -i '/^balancer:/,$d' ${CONFIGURATION}
    echo 'balancer: { pools: { manual: { visitor_limits: false } } }' >>${CONFIGURATION}
    muster apply`)
  const [first, second] = await Promise.all(HOSTS.map(describeUntouched))
  const processes = await describeAllProcesses(ALL)
  const expectRefusal = async (by: Way['by']) => {
    const { status, output } = await tryToUpgrade(good, by, DATA_HOST)
    assert.notEqual(status, 0, 'the upgrade claims SUCCESS')
    assert.match(output, /visitor_limits[^]*client_limits/)
    await untilPackageIsRestored(DATA_HOST)
    assert.deepEqual(await describeUntouched(BACKUP_HOST), second)
    return await describeUntouched(DATA_HOST)
  }

  await withoutLoss('the refused upgrades', ALL, async () => {
    assert.deepEqual(await expectRefusal('deploy'), first)
    // dpkg unpacks the new files before the new version can check anything, so their times change.
    assert.deepEqual({ ...(await expectRefusal('apt')), lastChange: first?.lastChange }, first)
    assert.deepEqual(await describeAllProcesses(ALL), processes)
  })

  await DATA_HOST.sh(`sed -i s/visitor_limits/client_limits/ ${CONFIGURATION}`)
  await upgrade(history, good, DEPLOY)
}

/** Upgrades both hosts under load, and deploys `blog` again. Nothing else may restart. */
async function upgrade(history: History, build: NewBuild, way: Way): Promise<void> {
  const processes = await describeAllProcesses(NOT_DEPLOYED)
  await withoutLoss('the upgrade', ALL, async () => {
    if (way.by === 'apt') {
      const [first, second] = way.order
      await upgradeWithApt(build, first)
      await checkMixedCluster()
      await upgradeWithApt(build, second)
    }
    await installMuster(build.directory)
    await blog.editService('front', { host_paths: '/mnt' })
    await commit('blog', 'third')
    await blog.type(`deploy ${ACCEPT}`)
    history.versions.get(blog)?.push('third')
    for (const host of HOSTS) {
      await checkRunsNewVersion(host)
      assert.deepEqual((await sampleFront(blog, host)).versions, ['third'])
    }
  })
  assert.deepEqual(await describeAllProcesses(NOT_DEPLOYED), processes)
  // The operator renames the key as the changelog says, but doesn't deploy.
  await wiki.edit({ visitor_limits: undefined, client_limits: false })
}

async function upgradeWithApt(build: NewBuild, host: Host): Promise<void> {
  assert.equal((await tryToUpgrade(build, 'apt', host)).status, 0, 'apt has FAILED')
  await checkRunsNewVersion(host)
}

/** @param host The host on which apt runs. */
async function tryToUpgrade(build: NewBuild, by: Way['by'], host: Host) {
  if (by === 'apt') return await typeOn(host, `apt-get install -q -y ${build.package}`)
  await installMuster(build.directory)
  const result = await runAccepting(['deploy', '--canary-time', '0', ACCEPT], words =>
    muster('blog', ...words),
  )
  say(`blog$ muster deploy\n${result.output}`)
  return result
}

/** After a failed upgrade, a unit installs the previous package again once apt has exited. */
async function untilPackageIsRestored(host: Host): Promise<void> {
  await eventually(
    () => host.run('systemctl is-active muster-previous'),
    ({ output }) => output === 'inactive',
  )
}

async function checkRunsNewVersion(host: Host): Promise<void> {
  const installation = await describeInstallation(host)
  assert.match(installation.package, new RegExp(`^${NEW_VERSION}\\S* install ok installed$`))
  await eventually(
    async () => JSON.parse(await host.sh('muster status -o json')).version,
    version => version === NEW_VERSION,
  )
}

function describeAllProcesses(applications: readonly Application[]): Promise<object[]> {
  return Promise.all(HOSTS.map(host => describeProcesses(host, applications)))
}

async function listAllSnapshots(): Promise<string[]> {
  const lists = await Promise.all(ALL.map(application => listSnapshots(DATA_HOST, application)))
  return lists.flat().map(({ id }) => id)
}

const [name = ''] = process.argv.slice(2)
try {
  const story = STORIES[name]
  assert(story, `there is no story "${name}". The stories are: ${Object.keys(STORIES).join(', ')}`)
  say(`=== ${name}`)
  await story()
  say(`=== ${name} has passed`)
} catch (failure) {
  console.log(failure)
  await saveJournals(name)
  process.exitCode = 1
}
await tearDown()
process.exit()
