/** Works out the exports and the import that carry data across a rename, or from a process into a container. */
import { DATA_DIR } from '../../host/volumes/index.ts'
import type { VolumeUse } from '../../replicas/applications/index.ts'

/** The arguments of the commands. */
export interface CarryOver {
  /** The former name of the application, if it is still running under it. */
  readonly formerName: string | undefined
  readonly mustRemove: boolean
  /** Each is a volume and a directory. */
  readonly exports: readonly (readonly [string, string])[]
  readonly imports: readonly (readonly [string, string])[]
  /** The tokens that leave the old volumes behind. */
  readonly tokens: readonly string[]
}

/** A volume that the next release leaves behind. `label` is its name for the export, with its application if that is another one. */
export type LeftVolume = VolumeUse & { readonly label: string }

/**
 * Pairs old volumes with new ones: by name, then by path, and last if only one of each is left.
 * @param directory where the exports go. It is outside the repository, so that nobody commits them
 * @param fresh the volumes of the next release that have no data yet
 */
export function pairVolumes(
  directory: string,
  left: readonly LeftVolume[],
  fresh: readonly VolumeUse[],
) {
  const exports = new Map<string, string>()
  const imports: [string, string][] = []
  for (const next of fresh) {
    const own = `${directory}/${next.name.replaceAll('/', '_')}`
    const matching = left.filter(old => old.name === next.name || subpathOf(old, next) !== undefined)
    const sources = matching.length === 0 && left.length === 1 && fresh.length === 1 ? left : matching
    const [first] = sources
    if (first === undefined) continue
    if (first.name === DATA_DIR && next.name !== DATA_DIR) {
      // One export of DATA_DIR can fill several volumes.
      const whole = exports.get(first.label) ?? `${directory}/${DATA_DIR}`
      exports.set(first.label, whole)
      imports.push([next.name, [whole, subpathOf(first, next)].filter(Boolean).join('/')])
      continue
    }
    for (const old of next.name === DATA_DIR ? sources : [first])
      exports.set(old.label, [own, subpathOf(old, next)].filter(Boolean).join('/'))
    imports.push([next.name, own])
  }
  return { exports: [...exports], imports }
}

/**
 * Returns undefined if two volumes have no path in common. If one of them is `DATA_DIR`, the result is the directory in
 * it that the other one stands for, such as `db` for a mount at `/app/db`. Otherwise it is empty.
 */
function subpathOf(a: VolumeUse, b: VolumeUse): string | undefined {
  const pathsOf = ({ users }: VolumeUse) => users.flatMap(({ paths }) => paths)
  if ((a.name === DATA_DIR) === (b.name === DATA_DIR))
    return pathsOf(a).some(path => pathsOf(b).includes(path)) ? '' : undefined
  const [processes, container] = a.name === DATA_DIR ? [a, b] : [b, a]
  return pathsOf(processes)
    .map(path => path.replace(/\/$/, ''))
    .find(path => pathsOf(container).some(target => target.endsWith(path.replace(/^~?\/?/, '/'))))
}
