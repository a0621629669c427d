/** Locates programs that Debian doesn't package. Only the slow suite and the benchmarks use them. */
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'

const CACHE = resolve(import.meta.dirname, '../../node_modules/.cache/conda')

/**
 * Returns the path of a file that scripts/conda-parts.sh installed.
 * @throws If the file is missing, with instructions for installing it.
 */
export function condaPath(path: string): string {
  const cached = join(CACHE, path)
  if (!existsSync(cached)) throw new Error(`${cached} is missing: run sh scripts/conda-parts.sh`)
  return cached
}

/**
 * Returns the path of a program that scripts/conda-parts.sh installed, falling back to PATH.
 * @throws If the program is missing, with instructions for installing it.
 */
export function condaProgram(name: string): string {
  const cached = join(CACHE, 'bin', name)
  if (existsSync(cached)) return cached
  try {
    return execFileSync('sh', ['-c', 'command -v "$0"', name], { encoding: 'utf8' }).trim()
  } catch {
    throw new Error(`${name} is missing: put it into PATH, or run sh scripts/conda-parts.sh`)
  }
}
