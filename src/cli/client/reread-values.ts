/** Finds the values of a deploy that an earlier version of Muster may have read differently. */
import { existsSync, readFileSync } from 'node:fs'
import { type ApplicationSpec, DEFERRED_NAME, VARIABLES_FILE } from '../../application/index.ts'
import { parseEnvFile, readTextFile } from '../../base/tools/index.ts'
import {
  listGarbledValues,
  listRereadValues,
  type RereadValue,
} from '../../replicas/migrations/index.ts'

/**
 * @param declared the application before `withSecrets`, which has checked that its env files are valid
 * @param secrets the values that `withSecrets` used
 */
export function listRereadVariables(
  { services }: ApplicationSpec,
  secrets: readonly string[],
): RereadValue[] {
  const paths = [VARIABLES_FILE, ...services.flatMap(({ settings }) => settings.env_file ?? [])]
  const inFiles = [...new Set(paths)]
    .filter(path => existsSync(path))
    .flatMap(path => {
      const current = parseEnvFile(readTextFile(path), path, { deferred: DEFERRED_NAME })
      return [...listRereadValues(readFileSync(path, 'utf8'), current), ...listGarbledValues(current)]
    })
  return [
    ...inFiles.filter(({ current }) => current !== undefined && secrets.includes(current)),
    ...services.flatMap(({ settings }) => listGarbledValues(settings.env ?? {})),
  ]
}
