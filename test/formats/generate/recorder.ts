/**
 * Records what each snapshot and each set-aside directory must contain. The expected rows are the ones
 * that the generator wrote, and only stock tools read the host, so that a bug in Muster's readers can't
 * end up in the manifest.
 */
import assert from 'node:assert/strict'
import type { Host } from '../../booted/host.ts'
import type { Directory, ResticSnapshot, Rows, SetAsideDirectory } from './manifest.ts'

export const APPS = '/var/lib/muster/apps'
export const OFFSITE = { path: '/srv/offsite/wiki', password: 'the off-site password' }
/** The rows in the one file that is written outside a volume. */
export const NOTES = [901, 902, 903]

/** An application with one volume, and the rows that the volume has now. */
export interface Volume {
  readonly application: string
  readonly volume: string
  rows: Rows
}

type Repository = Pick<ResticSnapshot, 'application' | 'location' | 'repository'>
type Listed = Pick<ResticSnapshot, 'id' | 'original' | 'time' | 'tags'>

export class Recorder {
  readonly setAside: SetAsideDirectory[] = []
  readonly #host: Host
  readonly #snapshots = new Map<string, ResticSnapshot>()

  /** The host must have rows.py in /mnt. */
  constructor(host: Host) {
    this.#host = host
  }

  /** Records that the new snapshots have the volume's current rows. Call it before the rows change. */
  async recordSnapshots({ application, volume, rows }: Volume): Promise<void> {
    for (const repository of repositoriesOf(application))
      for (const { id, original, time, tags } of await this.#list(repository)) {
        const notes = tags.includes('bytes=0') ? {} : { 'processes/code/notes.txt': NOTES }
        const contents = tags.includes('volume=written%3AALL')
          ? { volume: 'written:ALL', rows: notes }
          : { volume, rows }
        if (!this.#snapshots.has(id))
          this.#snapshots.set(id, { ...repository, ...contents, id, original, time, tags })
      }
  }

  /** Records that the one new set-aside directory of the application has these rows. */
  async recordSetAside(cause: SetAsideDirectory['cause'], expected: Volume): Promise<void> {
    const known = this.setAside.map(({ path }) => path)
    const all = await this.#listSetAside(expected.application)
    const [path, ...others] = all.filter(each => !known.includes(each))
    assert(path !== undefined && others.length === 0, `not ONE new directory in ${all.join(', ')}`)
    this.setAside.push({ ...expected, cause, path })
  }

  /**
   * Checks that the host has exactly the recorded snapshots and directories, with the recorded rows.
   * @returns the snapshots. Those that Muster has deleted again are left out
   */
  async check(volumes: readonly Directory[], applications: readonly string[]) {
    for (const { path, rows } of [...volumes, ...this.setAside])
      assert.deepEqual(await this.#readRows(path), rows, `${path} has OTHER rows`)
    for (const application of applications) {
      const recorded = this.setAside.filter(each => each.application === application)
      assert.deepEqual(await this.#listSetAside(application), recorded.map(({ path }) => path).sort())
    }
    const snapshots: ResticSnapshot[] = []
    for (const repository of applications.flatMap(repositoriesOf))
      for (const { id } of await this.#list(repository)) {
        const snapshot = this.#snapshots.get(id)
        assert(snapshot, `snapshot ${id} of ${repository.application} was NOT recorded`)
        assert.deepEqual(await this.#readSnapshot(snapshot), snapshot.rows, `${id} has OTHER rows`)
        snapshots.push(snapshot)
      }
    return snapshots.toSorted((a, b) => Date.parse(a.time) - Date.parse(b.time))
  }

  /** Leaves out the second parts of snapshots, which have the files that changed during the backup. */
  async #list(repository: Repository): Promise<Listed[]> {
    const all: Listed[] = JSON.parse(await this.#host.sh(`${resticFor(repository)} snapshots --json`))
    return (all ?? []).filter(({ tags }) => !tags.some(tag => tag.startsWith('changes=')))
  }

  /** Format 0 uses `aside/NAME`, and later formats use `volumes/snapshots/ID/files`. */
  async #listSetAside(application: string): Promise<string[]> {
    const paths = await this.#host.sh(
      `ls -d ${APPS}/${application}/aside/* ${APPS}/${application}/volumes/snapshots/*/files 2>/dev/null || :`,
    )
    return paths.split('\n').filter(Boolean).sort()
  }

  async #readSnapshot(snapshot: ResticSnapshot): Promise<Rows> {
    await this.#host.sh(
      `rm -rf restored; ${resticFor(snapshot)} restore ${snapshot.id} --target restored`,
    )
    const rows = Object.entries(await this.#readRows('restored'))
    // A snapshot stores the SQLite databases apart from the volume's other files.
    const layout = /^(files|sqlite|copies\/sqlite)\//
    return Object.fromEntries(rows.map(([path, numbers]) => [path.replace(layout, ''), numbers]))
  }

  async #readRows(directory: string): Promise<Rows> {
    return JSON.parse(await this.#host.sh(`python3 /mnt/rows.py ${directory}`))
  }
}

function repositoriesOf(application: string): Repository[] {
  const repository = `${APPS}/${application}/backups/restic`
  const local = { application, location: 'local', repository } as const
  const offsite = { application, location: 'offsite', repository: OFFSITE.path } as const
  return application === 'wiki' ? [local, offsite] : [local]
}

function resticFor({ location, repository }: Repository): string {
  const password =
    location === 'local'
      ? `RESTIC_PASSWORD_FILE=${repository}/../password`
      : `RESTIC_PASSWORD='${OFFSITE.password}'`
  return `${password} restic --quiet --no-cache --no-lock --repo ${repository}`
}
