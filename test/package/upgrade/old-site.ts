/**
 * Sets up a site with the build of an earlier commit, and gives it a history: several releases,
 * snapshots, a restore and files that were set aside.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { ADDRESS } from '../../booted/host.ts'
import { commit, folderOf, installMuster, setUpLaptop } from '../../booted/laptop.ts'
import { FILES, sh } from '../../booted/shell.ts'
import { type Build, runMuster } from '../../formats/generate/builds.ts'
import { eventually } from '../../harness/wait.ts'
import { Application, HOSTS, say, setUpHosts } from '../backups/site.ts'
import { latestSnapshot } from './observe.ts'
import { frontDomainOf, sampleFront, TIMEOUT_MS } from './traffic.ts'

export const [DATA_HOST, BACKUP_HOST] = HOSTS
export const SET_ASIDE_TEXT = 'written outside the volume'

process.env['SHOP_PASSWORD'] = 'secret'
Application.timeoutMs = TIMEOUT_MS
/** Uses PostgreSQL. */
export const shop = new Application('shop')
/** Uses MariaDB. It is the only application that is deployed with the new version. */
export const blog = new Application('blog')
/** Uses SQLite and files, declares the virtual IP, and turns off the limits per client. */
export const wiki = new Application('wiki')
export const ALL = [wiki, shop, blog]

export interface History {
  readonly build: Build
  /** The versions of each application's code that have been deployed, oldest first. */
  readonly versions: Map<Application, string[]>
  /** The ID of the latest snapshot that the old build took of each application. */
  readonly snapshots: Map<Application, string>
  /** For each store of `wiki`, the rows that were confirmed before the restore replaced its volume. */
  readonly replacedRows: Readonly<Record<string, readonly number[]>>
}

/**
 * @param way With `apt`, the hosts get the build's own Debian package, and have Muster's state on a
 *   disk of its own. Unlike the hosts' root file system, that disk supports the overlays of processes.
 */
export async function setUpOldSite(build: Build, way: 'deploy' | 'apt'): Promise<History> {
  say(`--- commit ${build.commit} sets up the site`)
  await setUpLaptop()
  await installMuster(build.directory)
  await setUpHosts(HOSTS)
  if (way === 'apt') await installPackage(build)

  const versions = new Map(ALL.map(application => [application, [] as string[]]))
  const deploy = async (application: Application, command = build.deploy) => {
    await runMuster(application.name, command)
    versions.get(application)?.push(readVersion(application))
  }
  for (const application of ALL) await create(application)
  await wiki.edit(build.withoutClientLimits, { balancer: { address: ADDRESS } })
  await wiki.edit({
    command: ['sh', '-c', `echo ${SET_ASIDE_TEXT} >notes.txt; exec python3 orders.py`],
  })
  for (const application of ALL) await deploy(application)

  await wiki.edit({ command: 'python3 orders.py' })
  await deploy(wiki, build.deployAndSetAside)
  await backUp(wiki)
  await wiki.check()
  const replacedRows = Object.fromEntries(wiki.stores.map(store => [store, wiki.numbers(store)]))
  await wiki.check(await runMuster('wiki', build.restore))

  const snapshots = new Map<Application, string>()
  for (const application of ALL) {
    await commit(application.name, 'second')
    await deploy(application)
    await backUp(application)
    snapshots.set(application, (await latestSnapshot(DATA_HOST, application)).id)
    for (const host of HOSTS)
      await eventually(
        () => sampleFront(application, host),
        ({ hosts }) => hosts.length === HOSTS.length,
      )
  }
  return { build, versions, snapshots, replacedRows }
}

/** Saves the hosts' journals in `test-logs`. */
export async function saveJournals(story: string): Promise<void> {
  mkdirSync('test-logs', { recursive: true })
  for (const host of HOSTS) {
    const path = `test-logs/upgrade-${story}-${host.name}.log`
    writeFileSync(path, (await host.run('journalctl -o short-precise | grep -vE "GET|POST"')).output)
    say(`the journal of ${host.name} is in ${path}`)
  }
}

/** Deletes the hosts and the operator's machine, so that the next story can create them again. */
export async function tearDown(): Promise<void> {
  await Promise.allSettled(HOSTS.map(host => host.destroy()))
  await sh(`rm -rf ${folderOf('')} ${FILES}/key ${FILES}/key.pub`)
}

async function installPackage(build: Build): Promise<void> {
  await sh(`cp ${build.directory}/muster.deb ${FILES}/old.deb`)
  const script = `mkdir /var/lib/docker/muster /var/lib/muster
    mount --bind /var/lib/docker/muster /var/lib/muster
    apt-get install -qq -y --no-install-recommends /mnt/old.deb`
  await Promise.all(HOSTS.map(host => host.sh(script)))
}

async function create(application: Application): Promise<void> {
  await application.create()
  await sh(`cp test/system/journey-app.cjs ${folderOf(application.name)}/app.cjs`)
  const domains = [frontDomainOf(application)]
  await application.editService('front', { command: '/mnt/node app.cjs', domains })
  // The shop's build command would only slow down each deploy.
  await application.editWeb({ build: undefined })
}

async function backUp(application: Application): Promise<void> {
  await application.check()
  await runMuster(application.name, 'backup')
}

function readVersion({ name }: Application): string {
  return readFileSync(`${folderOf(name)}/version`, 'utf8')
}
