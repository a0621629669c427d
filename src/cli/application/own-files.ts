/** The files of this installation of Muster, which `muster deploy` sends to the hosts. */
import { createHash } from 'node:crypto'
import { readFileSync, realpathSync } from 'node:fs'
import { resolve } from 'node:path'

/** Returns the folder that has `bin/`, `dist/` and `packaging/`. */
export function ownFolder(): string {
  return resolve(realpathSync(process.argv[1] ?? ''), '../..')
}

/** Tells two builds of one version apart. The main file names all others by their hashes. */
export function ownDigest(): string {
  return createHash('sha256')
    .update(readFileSync(`${ownFolder()}/dist/main.js`))
    .digest('hex')
    .slice(0, 12)
}
