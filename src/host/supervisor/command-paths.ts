/**
 * Finds the file paths in a command. Callers check these paths, so that root never runs a file that a
 * service can modify.
 */
import { dirname } from 'node:path'

type Command = string | readonly string[] | undefined

/**
 * Matches simple file commands such as `chown` or `mkdir`, which never execute the files in their
 * arguments.
 */
const SIMPLE_FILE_COMMAND =
  /^(\/usr)?(\/bin\/)?(chgrp|chmod|chown|install|mkdir|rm|touch) [^;&|`$<>()]*$/

/**
 * Returns the paths that a step with `as_root` depends on. The service's user must not be able to write
 * to these paths. Otherwise, a compromised service could gain root access by planting a script there,
 * or a link to any other file.
 */
export function listRootStepPaths(command: Command): string[] {
  const [program, ...others] = findCommandPaths(command, '/')
  const mayExecuteArguments = !SIMPLE_FILE_COMMAND.test([command].flat().join(' '))
  return [program, ...others.map(path => path && (mayExecuteArguments ? path : dirname(path)))].flatMap(
    path => path ?? [],
  )
}

/**
 * Finds the paths in a command. Returns one entry for each word, starting with the program, and the
 * entry is undefined if the word isn't a path. For example, `sh /srv/app/job.sh` gives
 * `[undefined, '/srv/app/job.sh']`.
 */
export function findCommandPaths(command: Command, cwd?: string): (string | undefined)[] {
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
