/**
 * Works out the export and import commands that preserve data when something is renamed, or when a
 * service changes from a process to a container.
 */
import { DATA_DIR } from '../../host/volumes/index.ts'
import type { VolumeUse } from '../../replicas/applications/index.ts'

/** The arguments for the commands that carry data over to the new volumes. */
export interface CarryOverArguments {
  /** The application's former name, if the old volumes are stored under that name. */
  readonly formerName: string | undefined
  readonly mustRemove: boolean
  /** Pairs of a volume and the directory to export it to. */
  readonly exports: readonly (readonly [string, string])[]
  readonly imports: readonly (readonly [string, string])[]
  /** The `--accept` tokens that allow the deploy to leave the old volumes behind. */
  readonly tokens: readonly string[]
}

/**
 * A volume that the next release no longer uses. `label` is the name to use in the export command,
 * which includes the application if the volume belongs to a different one.
 */
export type AbandonedVolume = VolumeUse & { readonly label: string }

/**
 * Pairs old volumes with new ones, and returns the exports and imports that copy the data. Volumes
 * match by name or by path. If there is only one old and one new volume, they always match.
 * @param directory where the exports are written. It is outside the repository, so that they aren't
 *   committed by accident.
 * @param abandoned the volumes that the next release no longer uses
 * @param emptyVolumes the volumes of the next release that have no data yet
 */
export function pairAbandonedWithEmptyVolumes(
  directory: string,
  abandoned: readonly AbandonedVolume[],
  emptyVolumes: readonly VolumeUse[],
) {
  const exports = new Map<string, string>()
  const imports: [string, string][] = []
  for (const next of emptyVolumes) {
    const exportDirectory = `${directory}/${next.name.replaceAll('/', '_')}`
    const matching = abandoned.filter(
      old => old.name === next.name || findSharedSubpath(old, next) !== undefined,
    )
    const sources =
      matching.length === 0 && abandoned.length === 1 && emptyVolumes.length === 1
        ? abandoned
        : matching
    const [first] = sources
    if (first === undefined) continue
    if (first.name === DATA_DIR && next.name !== DATA_DIR) {
      // One export of DATA_DIR can fill several volumes.
      const whole = exports.get(first.label) ?? `${directory}/${DATA_DIR}`
      exports.set(first.label, whole)
      imports.push([next.name, [whole, findSharedSubpath(first, next)].filter(Boolean).join('/')])
      continue
    }
    for (const old of next.name === DATA_DIR ? sources : [first])
      exports.set(old.label, [exportDirectory, findSharedSubpath(old, next)].filter(Boolean).join('/'))
    imports.push([next.name, exportDirectory])
  }
  return { exports: [...exports], imports }
}

/**
 * Compares the paths at which two volumes are used.
 * @returns undefined if they have no path in common. If exactly one of them is `DATA_DIR`, the
 *   subdirectory of `DATA_DIR` that corresponds to the other volume, such as `db` for a mount at
 *   `/app/db`. Otherwise, an empty string.
 */
function findSharedSubpath(a: VolumeUse, b: VolumeUse): string | undefined {
  const pathsOf = ({ users }: VolumeUse) => users.flatMap(({ paths }) => paths)
  if ((a.name === DATA_DIR) === (b.name === DATA_DIR))
    return pathsOf(a).some(path => pathsOf(b).includes(path)) ? '' : undefined
  const [processes, container] = a.name === DATA_DIR ? [a, b] : [b, a]
  return pathsOf(processes)
    .map(path => path.replace(/\/$/, ''))
    .find(path => pathsOf(container).some(target => target.endsWith(path.replace(/^~?\/?/, '/'))))
}
