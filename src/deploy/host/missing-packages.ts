/**
 * Recognizes the lines in which a build reports a missing compiler, header or tool. This file does no
 * I/O.
 */

/** Maps the name of a missing header or tool to the Debian package that provides it. */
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
/**
 * Matches the "not found" errors of gcc, shells, setuptools, node-gyp and Go. Exactly one capture group
 * matches, and it holds the name of the missing file.
 */
const MISSING =
  /fatal error: ([\w./+-]+): No such file|([\w.+-]+)(?::| executable) (?:command )?not found(?!:)|command '(?:[\w/]*\/)?([\w.+-]+)' failed: No such file|not found: ([\w.+-]+)|compiler "([\w.+-]+)" not found/
/**
 * Only this many characters of a line are searched, because longer lines are minified code or progress
 * bars.
 */
const LINE_LENGTH_MAX = 500

/**
 * Returns advice on which Debian package to install, if a line of build output reports a missing header
 * or tool.
 */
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
