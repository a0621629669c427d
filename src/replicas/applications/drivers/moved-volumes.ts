/**
 * A table in the shared state that maps each volume to the host that uses it. A host that missed a
 * deploy reads this table to find out whether another host has taken over its data.
 */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import type { SharedState, Table } from '../../../cluster/state/index.ts'
import type { SavedApplication } from '../schema.ts'
import { readVolumes } from './application-files.ts'

/**
 * One application's entry. `only` lists the volumes that the deploy uses on exactly one host, each with
 * that host's IP address.
 */
const Moved = z.object({
  deploy: z.int(),
  only: z.array(z.object({ name: z.string(), ip: z.string().optional() })),
})
/** The maximum number of volumes that fit into one entry of the shared state. */
const VOLUMES_MAX = 8

export class MovedVolumes {
  readonly #table: Table<z.output<typeof Moved>>
  readonly #stateDir: string
  /**
   * The entries that this host has computed, by application. They are cached because computing an entry
   * reads several files, and the entries are compared with the shared state every second.
   */
  readonly #localEntries = new Map<string, z.output<typeof Moved>>()

  constructor(deps: { readonly state: SharedState; readonly stateDir: string }) {
    this.#table = deps.state.table('moved', Moved)
    this.#stateDir = deps.stateDir
  }

  /**
   * Publishes which hosts the application's volumes are on, and restores the entry if another member
   * has changed it. Only call this while this host has the cluster's latest deploy.
   * @throws any error from `Table.set`
   */
  async announce(application: string, deploy: number): Promise<void> {
    const cached = this.#localEntries.get(application)
    const entry =
      cached?.deploy === deploy ? cached : { deploy, only: this.#readVolumeLocations(application) }
    this.#localEntries.set(application, entry)
    if (entry.only.length > 0 && !isDeepStrictEqual(entry, this.#table.get(application)?.value))
      await this.#table.set(application, entry)
  }

  /**
   * Returns true if this host missed a deploy, and that deploy uses another host's copy of a volume
   * that this host also has. It doesn't matter which of the two copies is newer.
   * @param inCluster the number of the cluster's last deploy. If the application's entry in the shared
   *   state has a higher deploy number, the entry is ignored as forged. Otherwise, an entry with a very
   *   high number would stay in effect even after later deploys.
   */
  hasVolumeMovedAway(
    application: string,
    ip: string,
    { complete, offers }: SavedApplication,
    inCluster: number,
  ): boolean {
    const { deploy = 0, only = [] } = this.#table.get(application)?.value ?? {}
    if (
      deploy > inCluster ||
      deploy <= (complete[0]?.number ?? 0) ||
      offers.some(({ number }) => number === deploy)
    )
      return false
    const table = readVolumes(this.#stateDir, application)
    return table.volumes.some(
      localVolume =>
        localVolume.deploy === table.deploy &&
        localVolume.ip === ip &&
        only.some(other => other.name === localVolume.name && other.ip !== ip),
    )
  }

  /**
   * Lists up to `VOLUMES_MAX` volumes that are in use on exactly one host. Higher generations come
   * first, so that volumes that have moved take priority.
   */
  #readVolumeLocations(application: string) {
    const { volumes, deploy } = readVolumes(this.#stateDir, application)
    const used = volumes.filter(volume => volume.deploy === deploy)
    return used
      .filter(
        volume => volume.ip && used.every(other => other === volume || other.name !== volume.name),
      )
      .sort((a, b) => b.generation - a.generation || (a.name < b.name ? -1 : 1))
      .slice(0, VOLUMES_MAX)
      .map(({ name, ip }) => ({ name, ip }))
  }
}
