/**
 * Converts the environment variables and secrets of a Compose file. No value is taken from the user's
 * shell, and no secret that is committed to the repository is used in production without asking.
 */
import { collectStrings } from '../file/file.ts'
import {
  findKnownBackingService,
  type ComposeService,
  type ComposeModel,
  unescapeDollars,
} from './compose-model.ts'
import type { DraftConfig, Question } from './draft.ts'
import type { Project } from './project.ts'
import {
  askForVariableValue,
  buildProductionEnv,
  escapeDollarSigns,
  EXAMPLE_FILE,
  isSecret,
  INTERNAL_SECRET,
  URL_PASSWORD,
  type Variable,
  type Variables,
  readEnvFileVariables,
} from './variables.ts'

const DATABASE_PASSWORD =
  /(DB|DATABASE|DATASOURCE|POSTGRES|^PG(?!ADMIN)|MYSQL|MONGO|REDIS|RABBITMQ|^SA_|SQL)[\w.-]*(PASS(WORD|WD)?|PW)$/i

/**
 * Returns the contents of the environment file that Compose reads instead of `.env`. Each secret is
 * given as a `${NAME}` reference to `.env.muster`.
 * @param rawModel The Compose model before any variables are interpolated.
 * @param required The variables that Compose requires, including those of services that won't be
 *   deployed.
 */
export async function buildComposeEnvFile(
  project: Project,
  rawModel: ComposeModel,
  required: readonly string[],
  draft: DraftConfig,
): Promise<string> {
  const declared = readEnvFileVariables(project, '.env', draft)
  const passed = Object.values(rawModel.services ?? {}).flatMap(({ environment = {} }) =>
    Array.isArray(environment)
      ? collectStrings(environment).filter(pair => !pair.includes('='))
      : Object.keys(environment).filter(name => environment[name] === null),
  )
  const texts = [
    ...collectStrings(rawModel),
    ...passed.map(name => `$${name}`),
    ...Object.values(declared).map(({ value }) => value.match(/\$\{\w+\}/g) ?? []),
  ]
  const variables: Variables = {}
  const decided: Record<string, string> = {}
  for (const [, name, sign = '', word = ''] of texts
    .join('\n')
    .matchAll(/\$\$|\$\{?([A-Za-z_]\w*)(?::?([-?+])([^{}$\n]*))?/g)) {
    if (name === undefined || name === 'PWD') continue
    const variable: Variable = declared[name]?.value
      ? declared[name]
      : { value: sign === '-' ? word : '', isRequired: sign === '?' }
    const { value, isPrivate, isRequired } = variable
    // Only generate a database password here if the declared one is empty. If a password is committed
    // to the repository, `buildServiceEnvs` later replaces it everywhere that it is used.
    if (DATABASE_PASSWORD.test(name) && !isPrivate) {
      if (value === '') decided[name] = draft.generateSecret(name)
    } else if (value !== '') {
      if (isSecret(name, value)) variables[name] = variable
    } else if (/[-+]/.test(sign)) continue
    else if (
      isRequired ||
      name in declared ||
      isSecret(name, '') ||
      /URL|HOST|DOMAIN|USER|NAME|DB|PATH|DIR|PORT|TAG|VERSION/.test(name)
    )
      variables[name] = variable
    else draft.notes.add(`${name} has no value, because Muster doesn't read values from your shell.`)
  }
  const chosen = Object.entries(
    await buildProductionEnv('the Compose file', variables, decided, draft),
  ).filter(([, text]) => text !== '')
  const overrides = new Map([
    ...required.flatMap(name => (declared[name]?.value ? [] : [[name, '1'] as const])),
    ...chosen,
  ])
  // Append the original environment files for Compose to parse, because their values can refer to the
  // values above. Overridden variables and `COMPOSE_` settings are disabled by renaming them.
  const others = draft.client.files
    .readText(...draft.client.files.list().filter(file => EXAMPLE_FILE.test(file)), '.env')
    .replace(/(?<!\$\{)\b\w+(?=\s*[=:])/g, name =>
      overrides.has(name) || name.startsWith('COMPOSE_') ? `UNUSED_${name}` : name,
    )
  const lines = [...overrides]
    .filter(([name]) => !name.startsWith('COMPOSE_'))
    .map(([name, text]) => `${name}=${JSON.stringify(unescapeDollars(text)).replaceAll('$', '\\$')}`)
  return [...lines, others].join('\n')
}

/**
 * Returns a pattern that matches the secret references that `buildComposeEnvFile` put into the model. The
 * capture group is the secret's name.
 */
export function buildSecretsPattern(draft: DraftConfig): RegExp {
  return new RegExp(`\\$\\$?\\{(${Object.keys(draft.secrets).join('|')})\\}`, 'g')
}

/**
 * Returns the `env` setting of each service, keyed by service name.
 * @param rawModel The Compose model before interpolation, which still has each service's `env_file`.
 */
export async function buildServiceEnvs(
  project: Project,
  services: Record<string, ComposeService>,
  rawModel: ComposeModel,
  draft: DraftConfig,
): Promise<Record<string, Record<string, string>>> {
  const privateValues = Object.values(readEnvFileVariables(project, '.env', draft)).flatMap(
    ({ value, isPrivate }) => (isPrivate && value ? value : []),
  )
  const all: Record<string, Variables> = {}
  for (const [name, { environment = {} }] of Object.entries(services)) {
    const variables: Variables = (all[name] = {})
    for (const entry of [rawModel.services?.[name]?.env_file ?? []].flat()) {
      const { path, required = true } = typeof entry === 'string' ? { path: entry } : entry
      const found = path.startsWith('/') ? {} : readEnvFileVariables(project, path, draft)
      if (required && Object.keys(found).length === 0)
        await draft.warn(
          `${name} gets no environment variables from ${path}, because that file is empty, missing, a symlink or outside the repository.`,
        )
      Object.assign(variables, found)
    }
    for (const [key, text] of Object.entries(environment)) {
      const value = replaceServiceAliases(key, unescapeDollars(text ?? ''), services)
      if (text === null)
        draft.notes.add(
          `${key} is not set for ${name}, because Muster doesn't read values from your shell.`,
        )
      else
        variables[key] = {
          value,
          isPrivate: privateValues.some(
            each => value === each || (each.length >= 12 && value.includes(each)),
          ),
        }
    }
  }
  const passwords = await choosePasswords(services, all, draft)
  const envs: Record<string, Record<string, string>> = {}
  const everyVariable = Object.values(all).flatMap(variables => Object.entries(variables))
  for (const [name, variables] of Object.entries(all)) {
    const decided = Object.entries(variables).flatMap(([key, { value, isPrivate }]) => {
      // Services that share a secret key must all get the same newly generated key.
      const isKey = (each: string) =>
        value !== '' && !isPrivate && INTERNAL_SECRET.test(each) && isSecret(each, value)
      if (isKey(key))
        return [
          [
            key,
            draft.generateSecret(
              everyVariable.find(([other, its]) => its.value === value && isKey(other))?.[0] ?? key,
              value,
            ),
          ],
        ]
      const password = passwords.get(findDatabasePassword(key, value) ?? '')
      if (password !== undefined)
        return [
          [
            key,
            DATABASE_PASSWORD.test(key)
              ? password
              : escapeDollarSigns(value).replace(URL_PASSWORD, () => password),
          ],
        ]
      const text = escapeDollarSigns(value).replace(buildSecretsPattern(draft), '${$1}')
      return text !== escapeDollarSigns(value) || services[name]?.environment?.[key] === ''
        ? [[key, text]]
        : []
    })
    envs[name] = await buildProductionEnv(
      `the service ${name}`,
      variables,
      Object.fromEntries(decided),
      draft,
    )
  }
  return envs
}

function findDatabasePassword(name: string, value: string): string | undefined {
  return DATABASE_PASSWORD.test(name) && isSecret(name, value) ? value : URL_PASSWORD.exec(value)?.[0]
}

/**
 * Maps each database password to the secret reference that replaces it. Asks the user before generating
 * a new password, because a service that connects to the database may also store the old password
 * somewhere that Muster can't change.
 */
async function choosePasswords(
  services: Record<string, ComposeService>,
  all: Record<string, Variables>,
  draft: DraftConfig,
): Promise<Map<string, string>> {
  const uses = Object.entries(all).flatMap(([service, variables]) =>
    Object.entries(variables).map(([name, { value, isPrivate }]) => ({
      service,
      name,
      isPrivate,
      value,
      password: findDatabasePassword(name, value),
    })),
  )
  const commands = Object.values(services)
    .flatMap(({ command, entrypoint, healthcheck }) =>
      collectStrings([command, entrypoint, healthcheck?.test]),
    )
    .join(' ')
  const passwords = new Map<string, string>()
  for (const { service, name, password, isPrivate } of uses.toSorted(
    (a, b) => Number(b.value === b.password) - Number(a.value === a.password),
  )) {
    if (!password || password.includes('${') || passwords.has(password)) continue
    const sides = new Set(
      uses
        .filter(use => use.password === password)
        .map(use => findKnownBackingService(services[use.service] ?? {}) === undefined),
    )
    const isElsewhere =
      ['-p', '-P ', '=', 'pass ', 'password ', '-a '].some(before =>
        commands.includes(before + password),
      ) || uses.some(use => use.password !== password && use.value.includes(`=${password}`))
    const isKnown = sides.size === 2 && !isElsewhere
    // A root password is probably unused if the service also defines a different password for its
    // clients.
    const isUnused =
      /ROOT/.test(name) &&
      !isElsewhere &&
      uses.some(use => use.service === service && use.password && use.password !== password)
    const question = buildNewPasswordQuestion(`${name} of ${service}`, isKnown || isUnused)
    const isNew = !isPrivate && (await draft.ask(question, !isKnown)) === 'yes'
    passwords.set(password, isNew ? draft.generateSecret(name) : draft.storeSecret(name, password))
  }
  return passwords
}

function buildNewPasswordQuestion(place: string, isLikely: boolean): Question {
  return {
    text: `The password in ${place} is in the repository, so others may know it. Should Muster replace it with a random one?`,
    choices: {
      yes: 'Yes, the application only reads the password from the Compose file',
      no: 'No, the password may also be written in the code or in a configuration file',
    },
    default: isLikely ? 'yes' : 'no',
  }
}

/**
 * Returns the other hostnames under which Compose makes a service reachable. In Muster, a service is
 * only reachable by its name.
 */
export function listServiceAliases(
  name: string,
  { container_name, hostname, networks = {} }: ComposeService,
): string[] {
  return collectStrings([
    container_name,
    hostname,
    Object.values(networks).map(network => network?.aliases),
  ]).filter(alias => alias !== name)
}

/** Replaces any service alias that is used as a hostname in `value` with the name of the service. */
function replaceServiceAliases(
  key: string,
  value: string,
  services: Record<string, ComposeService>,
): string {
  const host = /HOST|SERVER|ADDR/i.test(key)
    ? /(?<=^|\/\/|@)[\w.-]+(?=:\d|\/|$)/g
    : /(?<=\/\/|@)[\w.-]+(?=:\d|\/|$)/g
  return value.replace(
    host,
    alias =>
      Object.entries(services).find(entry => listServiceAliases(...entry).includes(alias))?.[0] ??
      alias,
  )
}

/**
 * Returns the `muster.yaml` value for an entry in the Compose file's `secrets` section. The secret is
 * copied, generated or requested from the user.
 */
export async function resolveComposeSecret(
  name: string,
  { secrets, services = {} }: ComposeModel,
  project: Project,
  draft: DraftConfig,
): Promise<string> {
  const { file = '', environment = '' } = secrets?.[name] ?? {}
  const variable = readEnvFileVariables(project, '.env', draft)[environment]
  const value = variable?.value ?? (file.startsWith('/') ? '' : draft.client.files.readExactly(file))
  if (value !== '' && (variable?.isPrivate ?? !draft.client.isTracked(file)))
    return draft.storeSecret(name, value)
  const users = Object.values(services).filter(keys =>
    keys.secrets?.some(({ source }) => source === name),
  )
  if (DATABASE_PASSWORD.test(name)) {
    const isNew =
      value === '' ||
      users.length > 1 ||
      (await draft.ask(buildNewPasswordQuestion(`the secret ${name}`, false))) === 'yes'
    return isNew ? draft.generateSecret(name) : draft.storeSecret(name, value)
  }
  return askForVariableValue(isSecret(name, '') ? name : `${name}_secret`, '', draft)
}
