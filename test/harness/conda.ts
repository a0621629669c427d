/** Programs that Debian does not have. Only the slow suite and the benchmark use them. */
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'

const CACHE = resolve(import.meta.dirname, '../../node_modules/.cache/conda')

/** The path of a file that scripts/conda-parts.sh has brought. @throws how to get it */
export function condaPath(path: string): string {
  const cached = join(CACHE, path)
  if (!existsSync(cached)) throw new Error(`${cached} is missing: run sh scripts/conda-parts.sh`)
  return cached
}

/** The path of a program that scripts/conda-parts.sh has brought, or else of one in PATH. @throws how to get it */
export function condaProgram(name: string): string {
  const cached = join(CACHE, 'bin', name)
  if (existsSync(cached)) return cached
  try {
    return execFileSync('sh', ['-c', 'command -v "$0"', name], { encoding: 'utf8' }).trim()
  } catch {
    throw new Error(`${name} is missing: put it into PATH, or run sh scripts/conda-parts.sh`)
  }
}
