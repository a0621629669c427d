/** Tells a host that has missed a deploy that its data is in use elsewhere. It is a table of the shared state. */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import type { SharedState, Table } from '../../../cluster/state/index.ts'
import type { SavedApplication } from '../schema.ts'
import { readVolumes } from './files.ts'

/** `only` has the volumes that a deploy uses on exactly one host. */
const Moved = z.object({
  deploy: z.int(),
  only: z.array(z.object({ name: z.string(), ip: z.string().optional() })),
})
/** This many fit into an entry. */
const VOLUMES_MAX = 8

export class MovedVolumes {
  readonly #table: Table<z.output<typeof Moved>>
  readonly #stateDir: string
  /** This host's own entries. Each needs several files, and is compared each second. */
  readonly #own = new Map<string, z.output<typeof Moved>>()

  constructor(deps: { readonly state: SharedState; readonly stateDir: string }) {
    this.#table = deps.state.table('moved', Moved)
    this.#stateDir = deps.stateDir
  }

  /** Call it while this host has the cluster's last deploy. The entry comes back if a member changes it. @throws the errors of `Table.set` */
  async announce(application: string, deploy: number): Promise<void> {
    const known = this.#own.get(application)
    const own = known?.deploy === deploy ? known : { deploy, only: this.#readPlaces(application) }
    this.#own.set(application, own)
    if (own.only.length > 0 && !isDeepStrictEqual(own, this.#table.get(application)?.value))
      await this.#table.set(application, own)
  }

  /**
   * True if a deploy that this host has missed uses one of its volumes on another host, whichever of the two copies is newer.
   * @param inCluster the number of the cluster's last deploy. The next deploy has a higher one, so it also ends a forged entry
   */
  hasLeft(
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
      own =>
        own.deploy === table.deploy &&
        own.ip === ip &&
        only.some(other => other.name === own.name && other.ip !== ip),
    )
  }

  /** The volumes that have moved come first, because they have higher generations. */
  #readPlaces(application: string) {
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
