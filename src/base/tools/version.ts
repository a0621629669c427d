/** The version in `package.json`, copied here so that no file is read at run time. */
export const VERSION = '0.5.0'

/**
 * The format of everything that this version stores on a host or in a snapshot, and the first version
 * that can read it. A new format needs a new version, because `muster deploy` refuses to replace a
 * newer version, but replaces any other build of its own version (docs/internals/formats.md).
 */
export const FORMAT = { number: 5, since: '0.5.0' } as const

/** Returns true if the version `a` is newer than the version `b`. */
export function isNewerVersion(a: string, b: string): boolean {
  return a.localeCompare(b, 'en', { numeric: true }) > 0
}
