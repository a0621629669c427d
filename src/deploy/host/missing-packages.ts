/** Recognises the lines with which a build reports a missing compiler, header or tool. Pure. */

/** Maps what a build lacks to the Debian packages that have it. */
const PACKAGES: readonly (readonly [RegExp, string])[] = [
  [/^(Python|pyconfig)\.h$/, 'python3-dev'],
  [/^(([\w-]+-)?(gcc|g\+\+)|cc|c\+\+|make|stdio\.h|stdlib\.h|limits\.h)$/, 'build-essential'],
  [/^(pg_config|libpq-fe\.h)$/, 'libpq-dev'],
  [/^(mysql_config|mariadb_config|mysql\.h)$/, 'default-libmysqlclient-dev'],
  [/^sqlite3\.h$/, 'libsqlite3-dev'],
  [/^ffi\.h$/, 'libffi-dev'],
  [/^openssl\//, 'libssl-dev'],
  [/^zlib\.h$/, 'zlib1g-dev'],
  [/^jpeglib\.h$/, 'libjpeg-dev'],
  [/^(lber|ldap)\.h$/, 'libldap2-dev'],
  [/^pkg-config$/, 'pkg-config'],
  [/^git$/, 'git'],
]
/** The wording of gcc, the shells, setuptools, node-gyp and Go. The one group that matches is the missing file. */
const MISSING =
  /fatal error: ([\w./+-]+): No such file|([\w.+-]+)(?::| executable) (?:command )?not found(?!:)|command '(?:[\w/]*\/)?([\w.+-]+)' failed: No such file|not found: ([\w.+-]+)|compiler "([\w.+-]+)" not found/
/** Longer lines are minified code or progress bars. */
const LINE_LENGTH_MAX = 500

/** Returns advice if a line of a build's output reports something that a Debian package provides. */
export function adviseOnMissingPackage(line: string): string | undefined {
  const missing = MISSING.exec(line.slice(0, LINE_LENGTH_MAX))?.slice(1).find(Boolean)
  if (missing === undefined) return undefined
  const name = PACKAGES.find(([pattern]) => pattern.test(missing))?.[1]
  if (name !== undefined)
    return `The build could not find ${missing}. Add ${name} to "packages" in muster.yaml, and deploy again`
  return missing.endsWith('.h')
    ? `The build could not find the header ${missing}. Find the Debian package that provides it ("apt-file search ${missing}"), and add that package to "packages" in muster.yaml`
    : undefined
}
