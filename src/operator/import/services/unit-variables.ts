/** The variables of a unit: `Environment=` and `EnvironmentFile=`. */
import { isDeepStrictEqual } from 'node:util'
import { parseEnvFile } from '../../../base/tools/index.ts'
import { type FileLine, Refusal } from './account.ts'
import { checkVariable, filesLike, VARIABLE_NAME, type Variables } from './service-settings.ts'
import type { Unit } from './unit-file.ts'
import { assignmentsIn, rawWordsOf, unquote } from './unit-values.ts'

interface UnitVariables {
  /** All variables that the program gets from the unit. */
  readonly all: Variables
  readonly env: Variables
  readonly env_file: readonly string[]
  /** The files that were read, also those whose variables are copied. */
  readonly paths: readonly string[]
}

/**
 * Matches the names of variables that may hold a secret. A stray word after such a variable is not
 * printed, because it may be the rest of the secret.
 */
const SECRET_NAME = /pass|pw|secret|token|key|cred|auth|phrase|salt|seed|dsn|ur[il]/i

/**
 * Reads the environment variables of a unit. If Muster parses all its environment files as systemd does,
 * `env_file` refers to them, so their secrets are not copied. Otherwise their variables are copied into
 * `env`.
 * @param base the variables that systemd itself sets
 */
export function variablesOfUnit(unit: Unit, base: Variables): UnitVariables {
  const { account } = unit
  const own = unit.list('Environment').map(line => account.convert(line, () => assignedIn(unit, line)))
  const files = unit
    .list('EnvironmentFile')
    .flatMap(line => account.convert(line, () => filesOf(unit, line)) ?? [])
  const ofFiles: Variables = Object.assign({}, ...files.map(({ variables }) => variables))
  const all: Variables = Object.assign({ ...base }, ...own, ofFiles)
  const paths = files.map(({ path }) => path)
  if (files.every(({ isReadAlike }) => isReadAlike)) {
    // In Muster, `env` beats the files.
    const env = Object.fromEntries(
      Object.entries(all).filter(([name]) => !Object.hasOwn(ofFiles, name)),
    )
    return { all, env, env_file: paths, paths }
  }
  const advice =
    'The variables are copied into `env`, because Muster would read a file otherwise than systemd. Later changes there have no effect'
  for (const { line } of files) account.name(line, 'none', advice)
  return { all, env: all, env_file: [], paths }
}

function assignedIn({ account, expand }: Unit, line: FileLine): Variables {
  const variables = new Map<string, string>()
  let mayBeSecret = false
  for (const [index, raw] of rawWordsOf(line.value).entries()) {
    const word = expand(
      unquote(raw, () => {
        throw new Refusal('systemd ignores the rest of this line, because of a backslash. Write two')
      }),
    )
    const [, name = '', value = ''] = /^([^=]*)=(.*)$/s.exec(word) ?? []
    if (VARIABLE_NAME.test(name)) {
      checkVariable(name, value)
      variables.set(name, value)
      mayBeSecret = SECRET_NAME.test(name)
      continue
    }
    const shown =
      !mayBeSecret && index > 0 && /^\p{L}{1,20}$/u.test(word) ? word : `(word ${index + 1})`
    const advice =
      'systemd ignores this word, and so does Muster. If it belongs to a value, correct `env`'
    account.name(line, 'none', advice, `Environment=… ${shown}`)
  }
  return Object.fromEntries(variables)
}

function filesOf({ account, expand, host }: Unit, line: FileLine) {
  const pattern = expand(line.value).replace(/^-/, '')
  if (!pattern.startsWith('/'))
    throw new Refusal('systemd ignores a path that is not absolute. Correct it')
  const files = filesLike(pattern, host).flatMap(path => {
    const text = host.readFile(path)
    return text === undefined ? [] : { path, text }
  })
  if (files.length === 0 && !line.value.startsWith('-'))
    throw new Refusal('This file is missing. Import the unit on the host that has it')
  if (files.length === 0)
    account.name(
      line,
      'none',
      'This file is missing, so it is left out. If you make it later, add it to `env_file`',
    )
  else if (/[*?]/.test(pattern))
    account.name(line, 'none', 'Only the files that exist now are read. Add later ones to `env_file`')
  return files.map(({ path, text }) => {
    const assignments = assignmentsIn(text).filter(assignment => {
      if (VARIABLE_NAME.test(assignment.key)) return true
      const shown = /^export \w+$/.test(assignment.key) ? `${assignment.key}=…` : ''
      const advice =
        'systemd ignores this line, so it is left out. If the program needs it, add it to `env`'
      account.name({ ...assignment, path, section: '' }, 'none', advice, shown)
      return false
    })
    const variables = Object.fromEntries(assignments.map(({ key, value }) => [key, value]))
    checkVariable('PATH', variables['PATH'] ?? '')
    return { line, path, variables, isReadAlike: isDeepStrictEqual(variables, parseEnvFile(text)) }
  })
}
