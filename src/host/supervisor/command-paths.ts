/**
 * Finds the file paths in a command. They are checked, so that root never runs a file that a service can
 * change.
 */
import { dirname } from 'node:path'

type Command = string | readonly string[] | undefined

/**
 * Matches simple file commands such as `chown` or `mkdir`, which never execute the files that they name.
 */
const ONLY_FILES = /^(\/usr)?(\/bin\/)?(chgrp|chmod|chown|install|mkdir|rm|touch) [^;&|`$<>()]*$/

/**
 * Returns the paths that a step with `as_root` depends on. These paths must not be writable for the
 * service's user. Otherwise that user could put a script there, or a link to any file.
 */
export function pathsOfRootStep(command: Command): string[] {
  const [program, ...others] = pathsIn(command, '/')
  const runsThem = !ONLY_FILES.test([command].flat().join(' '))
  return [program, ...others.map(path => path && (runsThem ? path : dirname(path)))].flatMap(
    path => path ?? [],
  )
}

/**
 * Finds the paths in a command. Returns one entry for each word, beginning with the program. The entry
 * is undefined if the word is not a path. So `sh /srv/app/job.sh` gives
 * `[undefined, '/srv/app/job.sh']`.
 */
export function pathsIn(command: Command, cwd?: string): (string | undefined)[] {
  const words = [command ?? []]
    .flat()
    .join(' ')
    .trim()
    .split(/[\s;&|<>()'"]+/)
    .filter(Boolean)
  return words.map((word, index) => {
    if (!word.includes('/') || (index === 0 && word.includes('='))) return undefined
    const path = word.replace(/^[^/]*=/, '')
    return path.startsWith('/') || cwd === undefined ? path : `${cwd}/${path}`
  })
}
