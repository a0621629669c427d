/** Finds the paths that a command names, so that root runs nothing that a service can change. */
import { dirname } from 'node:path'

type Command = string | readonly string[] | undefined

/** Matches a command that runs none of the files that it names. */
const ONLY_FILES = /^(\/usr)?(\/bin\/)?(chgrp|chmod|chown|install|mkdir|rm|touch) [^;&|`$<>()]*$/

/** Returns the paths of a step with `as_root`. Whoever can write one can put a script there, or a link to any file. */
export function pathsOfRootStep(command: Command): string[] {
  const [program, ...others] = pathsIn(command, '/')
  const runsThem = !ONLY_FILES.test([command].flat().join(' '))
  return [program, ...others.map(path => path && (runsThem ? path : dirname(path)))].flatMap(
    path => path ?? [],
  )
}

/**
 * Returns the paths in a command, such as the script in `sh /srv/app/job.sh`. The first one is the program.
 * It is undefined if the command does not name its program by a path.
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
