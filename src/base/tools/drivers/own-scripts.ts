import { existsSync, readFileSync } from 'node:fs'
import { dirname } from 'node:path'

/**
 * The command that starts bash. Without `--norc`, bash reads `~/.bashrc` when its stdin is a socket,
 * and Node's pipes are sockets. A `.bashrc` could hang, print output or exit.
 */
export const BASH = ['/bin/bash', '--norc']

/**
 * Returns Muster's installation directory, which contains `bin/`, `dist/` and `packaging/`. It is an
 * ancestor of this module's directory, both in the source tree and in the bundle.
 */
export function findInstallDirectory(): string {
  let directory = import.meta.dirname
  while (directory !== dirname(directory) && !existsSync(`${directory}/bin/muster`))
    directory = dirname(directory)
  return directory
}

/** Returns the text of a file in `packaging/scripts`. */
export function readScript(name: string): string {
  return readFileSync(`${findInstallDirectory()}/packaging/scripts/${name}`, 'utf8')
}

/**
 * Returns a command line that embeds the full text of a script from `packaging/scripts`, so that it
 * also runs where the script file is missing or unreadable.
 */
export function buildScriptCommand(name: string, ...args: readonly string[]): string[] {
  const text = readScript(name)
  return [...(text.startsWith('#!/bin/bash') ? BASH : ['/bin/sh']), '-c', text, name, ...args]
}
