/** Tells a host that has missed a restore that its data has a newer generation elsewhere. It is a table of the shared state. */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import type { SharedState, Table } from '../../../cluster/state/index.ts'
import type { SavedApplication } from '../schema.ts'
import { readVolumes } from './files.ts'

/** `left` has the volumes that a deploy no longer uses on a host, but on another one. */
const Moved = z.object({
  deploy: z.int(),
  left: z.array(z.object({ name: z.string(), ip: z.string().optional() })),
})
/** The latest ones fit into an entry. */
const LEFT_MAX = 8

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
    const own = known?.deploy === deploy ? known : { deploy, left: this.#readLeft(application) }
    this.#own.set(application, own)
    // Hosts remember different pasts, so only the latest volume is compared.
    const [[latest], shared] = [own.left, this.#table.get(application)?.value]
    const others = shared?.deploy === deploy ? shared.left : []
    if (latest && !others.some(each => isDeepStrictEqual(each, latest)))
      await this.#table.set(application, { deploy, left: [...own.left, ...others.slice(0, 2)] })
  }

  /**
   * True if a deploy that this host has missed has taken one of its volumes.
   * @param inCluster the number of the cluster's last deploy. The next deploy has a higher one, so it also ends a forged entry
   */
  hasLeft(
    application: string,
    ip: string,
    { complete, offers }: SavedApplication,
    inCluster: number,
  ): boolean {
    const { deploy = 0, left = [] } = this.#table.get(application)?.value ?? {}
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
        left.some(old => old.name === own.name && old.ip === ip),
    )
  }

  #readLeft(application: string) {
    const { volumes, deploy } = readVolumes(this.#stateDir, application)
    const used = volumes.filter(volume => volume.deploy === deploy)
    return volumes
      .filter(
        old =>
          old.ip &&
          !used.includes(old) &&
          used.some(({ name, generation }) => name === old.name && generation > old.generation),
      )
      .slice(0, LEFT_MAX)
      .map(({ name, ip }) => ({ name, ip }))
  }
}
