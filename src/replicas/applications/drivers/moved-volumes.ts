/**
 * A table in the shared state that maps each volume to the host that uses it. A host that missed a
 * deploy reads this table to find out whether another host has taken over its data.
 */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import type { SharedState, Table } from '../../../cluster/state/index.ts'
import type { SavedApplication, Volume } from '../schema.ts'
import { readVolumes } from './application-files.ts'

const Places = z.array(z.object({ name: z.string(), ip: z.string().optional() })).default([])
/**
 * One application's entry. `only` lists the volumes that the deploy uses on exactly one host, each with
 * that host's IP address. `left` lists the hosts that a volume has most recently moved away from. An
 * agent reads and writes at least one of the two lists, depending on its version, and a host that
 * missed a deploy has usually missed an upgrade too.
 */
export const Moved = z.object({ deploy: z.int(), only: Places, left: Places })
/** The maximum lengths of the two lists, so that they fit into one entry of the shared state. */
const VOLUMES_MAX = 8
const LEFT_MAX = 3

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
    const own =
      cached?.deploy === deploy ? cached : { deploy, ...this.#readVolumeLocations(application) }
    this.#localEntries.set(application, own)
    const shared = this.#table.get(application)?.value
    // Hosts remember different earlier locations, so add to that list instead of replacing it.
    const earlier = shared?.deploy === deploy ? shared.left : []
    const added = own.left
      .slice(0, 1)
      .filter(place => !earlier.some(each => isDeepStrictEqual(each, place)))
    const entry = { ...own, left: [...earlier, ...added].slice(0, LEFT_MAX) }
    if (entry.only.length > 0 && !isDeepStrictEqual(entry, shared))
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
    const { deploy = 0, only = [], left = [] } = this.#table.get(application)?.value ?? {}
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
        (only.some(other => other.name === localVolume.name && other.ip !== ip) ||
          left.some(place => place.name === localVolume.name && place.ip === ip)),
    )
  }

  /**
   * Lists up to `VOLUMES_MAX` volumes that are in use on exactly one host. Higher generations come
   * first, so that volumes that have moved take priority. Also lists the hosts that they moved from.
   */
  #readVolumeLocations(application: string) {
    const { volumes, deploy } = readVolumes(this.#stateDir, application)
    const used = volumes.filter(volume => volume.deploy === deploy)
    const only = used
      .filter(
        volume => volume.ip && used.every(other => other === volume || other.name !== volume.name),
      )
      .sort((a, b) => b.generation - a.generation || (a.name < b.name ? -1 : 1))
      .slice(0, VOLUMES_MAX)
    const left = volumes.filter(
      old => old.ip && only.some(({ name, ip }) => name === old.name && ip !== old.ip),
    )
    const toPlace = ({ name, ip }: Volume) => ({ name, ip })
    return { only: only.map(toPlace), left: left.map(toPlace) }
  }
}
