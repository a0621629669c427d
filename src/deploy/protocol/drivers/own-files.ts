/** The files of this installation of Muster, which `muster deploy` sends to the hosts. */
import { createHash } from 'node:crypto'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { dirname } from 'node:path'
import type { ServerFiles } from '../../../application/index.ts'

/** Returns the folder that has `bin/`, `dist/` and `packaging/`. It is above this module, in the source and in the bundle. */
export function ownFolder(): string {
  let folder = import.meta.dirname
  while (folder !== dirname(folder) && !existsSync(`${folder}/bin/muster`)) folder = dirname(folder)
  return folder
}

/** Tells two builds of one version apart. The main file names all others by their hashes. */
export function ownDigest(): string {
  const scripts = readdirSync(`${ownFolder()}/packaging/scripts`).sort().map(scriptText)
  return createHash('sha256')
    .update(readFileSync(`${ownFolder()}/dist/main.js`))
    .update(scripts.join(''))
    .digest('hex')
    .slice(0, 12)
}

/** Returns the text of a file in `packaging/scripts`. */
export function scriptText(name: string): string {
  return readFileSync(`${ownFolder()}/packaging/scripts/${name}`, 'utf8')
}

/** Returns a command that has the whole text of a script. So it also runs where the file is missing, or cannot be read. */
export function scriptCommand(name: string, ...args: readonly string[]): string[] {
  const text = scriptText(name)
  return [text.startsWith('#!/bin/bash') ? '/bin/bash' : '/bin/sh', '-c', text, name, ...args]
}

export function readServerFiles(): ServerFiles {
  const read = (name: string) => readFileSync(`${ownFolder()}/packaging/servers/${name}`, 'utf8')
  return {
    'static.sh': read('paths.sh') + read('static.sh'),
    'nginx.conf': read('nginx.conf'),
    'php.sh': read('paths.sh') + read('php.sh'),
    'apache.conf': read('apache.conf'),
  }
}

/** Returns the folder of the manual. The user's own repository does not have its pages. */
export function manualFolder(): string {
  return `${ownFolder()}/docs`
}
