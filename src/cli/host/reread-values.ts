/** Keeps a new version's rules for env files from silently changing a value that is in use. */
import { existsSync } from 'node:fs'
import { describeReadFailure, MusterError, parseEnvFile } from '../../base/tools/index.ts'
import {
  type ConfigInput,
  listEnvFiles,
  readLastGoodFiles,
  systemHostAccess,
} from '../../config/index.ts'
import { listRereadValues, readFormat } from '../../replicas/migrations/index.ts'

/** The first format whose version reads quotes and escapes as Compose does. */
const FORMAT_WITH_ESCAPES = 5

class RereadError extends MusterError {
  readonly code = 'CONFIG_INVALID'
}

/** @throws if an earlier version ran a service with an `env_file` that this version reads differently */
export function assertEnvFilesKeepValues(input: ConfigInput, stateDir: string): void {
  if ((readFormat(stateDir)?.number ?? 0) >= FORMAT_WITH_ESCAPES) return
  let copies: Record<string, string>
  try {
    copies = readLastGoodFiles(stateDir)
  } catch {
    return // no agent has run here
  }
  const problems = listEnvFiles(input).flatMap(({ path, user }) => {
    const copy = copies[path]
    return copy === undefined || !existsSync(path) ? [] : describeChanges(path, user, copy)
  })
  if (problems.length > 0) throw new RereadError([...new Set(problems)].join('\n'))
}

function describeChanges(path: string, user: string | undefined, copy: string): string[] {
  try {
    const text = systemHostAccess.readEnvFile(path, user)
    // Only the copy still has the file's own line ends.
    const raw = copy.replace(/\r\n?/g, '\n') === text ? copy : text
    return listRereadValues(raw, parseEnvFile(text, path)).map(
      ({ name }) =>
        `${path}: this version of Muster would give ${name} another value than it has now, because it reads quotes, backslashes and \${…} as Docker Compose does. Write the value that ${name} should have in single quotes or without quotes, and upgrade again`,
    )
  } catch (failure) {
    const garbled = listRereadValues(copy, {}).filter(({ former }) => former.includes('\uFFFD'))
    return [
      describeReadFailure(path, failure),
      ...garbled.map(
        ({ name }) =>
          `${path}: that changes the value of ${name}, which now has U+FFFD in place of each invalid byte`,
      ),
    ]
  }
}
