import { existsSync, readFileSync } from 'node:fs'
import { dirname } from 'node:path'

/** Without `--norc`, bash reads `~/.bashrc` if its input is a socket, and Node's pipes are sockets. That file can hang, print or exit. */
export const BASH = ['/bin/bash', '--norc']

/** Returns the folder that has `bin/`, `dist/` and `packaging/`. It is above this module, in the source and in the bundle. */
export function ownFolder(): string {
  let folder = import.meta.dirname
  while (folder !== dirname(folder) && !existsSync(`${folder}/bin/muster`)) folder = dirname(folder)
  return folder
}

/** Returns the text of a file in `packaging/scripts`. */
export function scriptText(name: string): string {
  return readFileSync(`${ownFolder()}/packaging/scripts/${name}`, 'utf8')
}

/** Returns a command that has the whole text of a script. So it also runs where the file is missing, or cannot be read. */
export function scriptCommand(name: string, ...args: readonly string[]): string[] {
  const text = scriptText(name)
  return [...(text.startsWith('#!/bin/bash') ? BASH : ['/bin/sh']), '-c', text, name, ...args]
}
