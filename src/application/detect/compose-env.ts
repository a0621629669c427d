/** The variables and secrets of a Compose file. None comes from the shell, and no published one goes live unasked. */
import { textsIn } from '../file/file.ts'
import { backendOf, type ComposeService, type Model, unescaped } from './compose-model.ts'
import type { Draft, Question } from './draft.ts'
import type { Project } from './project.ts'
import {
  askValue,
  envFor,
  escaped,
  EXAMPLE_FILE,
  isSecret,
  OWN_SECRET,
  URL_PASSWORD,
  type Variable,
  type Variables,
  variablesIn,
} from './variables.ts'

const DATABASE_PASSWORD =
  /(DB|DATABASE|DATASOURCE|POSTGRES|^PG(?!ADMIN)|MYSQL|MONGO|REDIS|RABBITMQ|^SA_|SQL)[\w.-]*(PASS(WORD|WD)?|PW)$/i

/**
 * Returns the file of variables that Compose gets in place of `.env`. A secret's value is its `${NAME}` in `.env.muster`.
 * @param written the model in which no variable is replaced
 * @param required the variables on which Compose insists, also for a service that is left out
 */
export async function envFileFor(
  project: Project,
  written: Model,
  required: readonly string[],
  draft: Draft,
): Promise<string> {
  const declared = variablesIn(project, '.env', draft)
  const passed = Object.values(written.services ?? {}).flatMap(({ environment = {} }) =>
    Array.isArray(environment)
      ? textsIn(environment).filter(pair => !pair.includes('='))
      : Object.keys(environment).filter(name => environment[name] === null),
  )
  const texts = [
    ...textsIn(written),
    ...passed.map(name => `$${name}`),
    ...Object.values(declared).map(({ value }) => value.match(/\$\{\w+\}/g) ?? []),
  ]
  const [variables, decided]: [Variables, Record<string, string>] = [{}, {}]
  for (const [, name, sign = '', word = ''] of texts
    .join('\n')
    .matchAll(/\$\$|\$\{?([A-Za-z_]\w*)(?::?([-?+])([^{}$\n]*))?/g)) {
    if (name === undefined || name === 'PWD') continue
    const variable: Variable = declared[name]?.value
      ? declared[name]
      : { value: sign === '-' ? word : '', isRequired: sign === '?' }
    const { value, isPrivate, isRequired } = variable
    // `envsOf` replaces a published password of a database, in all places at once.
    if (DATABASE_PASSWORD.test(name) && !isPrivate) {
      if (value === '') decided[name] = draft.newSecret(name)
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
  const chosen = Object.entries(await envFor('the Compose file', variables, decided, draft)).filter(
    ([, text]) => text !== '',
  )
  const own = new Map([
    ...required.flatMap(name => (declared[name]?.value ? [] : [[name, '1'] as const])),
    ...chosen,
  ])
  // Compose reads the other lines itself, and they can use these values.
  const others = draft.laptop.files
    .text(...draft.laptop.files.list().filter(file => EXAMPLE_FILE.test(file)), '.env')
    .replace(/(?<!\$\{)\b\w+(?=\s*[=:])/g, name =>
      own.has(name) || name.startsWith('COMPOSE_') ? `UNUSED_${name}` : name,
    )
  const lines = [...own]
    .filter(([name]) => !name.startsWith('COMPOSE_'))
    .map(([name, text]) => `${name}=${JSON.stringify(unescaped(text)).replaceAll('$', '\\$')}`)
  return [...lines, others].join('\n')
}

/** Matches the secrets that `envFileFor` has put into the model. Its group is the name. */
export function secretsPatternOf(draft: Draft): RegExp {
  return new RegExp(`\\$\\$?\\{(${Object.keys(draft.secrets).join('|')})\\}`, 'g')
}

/** Returns `env` of each service. @param written has the `env_file` of each */
export async function envsOf(
  project: Project,
  services: Record<string, ComposeService>,
  written: Model,
  draft: Draft,
): Promise<Record<string, Record<string, string>>> {
  const own = Object.values(variablesIn(project, '.env', draft)).flatMap(({ value, isPrivate }) =>
    isPrivate && value ? value : [],
  )
  const all: Record<string, Variables> = {}
  for (const [name, { environment = {} }] of Object.entries(services)) {
    const variables: Variables = (all[name] = {})
    for (const entry of [written.services?.[name]?.env_file ?? []].flat()) {
      const { path, required = true } = typeof entry === 'string' ? { path: entry } : entry
      const found = path.startsWith('/') ? {} : variablesIn(project, path, draft)
      if (required && Object.keys(found).length === 0)
        await draft.warn(
          `${name} gets no environment variables from ${path}, because that file is empty, missing, a symlink or outside the repository.`,
        )
      Object.assign(variables, found)
    }
    for (const [key, text] of Object.entries(environment)) {
      const value = withServiceNames(key, unescaped(text ?? ''), services)
      if (text === null)
        draft.notes.add(
          `${key} is not set for ${name}, because Muster doesn't read values from your shell.`,
        )
      else
        variables[key] = {
          value,
          isPrivate: own.some(each => value === each || (each.length >= 12 && value.includes(each))),
        }
    }
  }
  const passwords = await passwordsOf(services, all, draft)
  const envs: Record<string, Record<string, string>> = {}
  const everyVariable = Object.values(all).flatMap(variables => Object.entries(variables))
  for (const [name, variables] of Object.entries(all)) {
    const decided = Object.entries(variables).flatMap(([key, { value, isPrivate }]) => {
      // Services that share a key must get the same new one.
      const isKey = (each: string) =>
        value !== '' && !isPrivate && OWN_SECRET.test(each) && isSecret(each, value)
      if (isKey(key))
        return [
          [
            key,
            draft.newSecret(
              everyVariable.find(([other, its]) => its.value === value && isKey(other))?.[0] ?? key,
              value,
            ),
          ],
        ]
      const password = passwords.get(passwordIn(key, value) ?? '')
      if (password !== undefined)
        return [
          [
            key,
            DATABASE_PASSWORD.test(key)
              ? password
              : escaped(value).replace(URL_PASSWORD, () => password),
          ],
        ]
      const text = escaped(value).replace(secretsPatternOf(draft), '${$1}')
      return text !== escaped(value) || services[name]?.environment?.[key] === '' ? [[key, text]] : []
    })
    envs[name] = await envFor(`the service ${name}`, variables, Object.fromEntries(decided), draft)
  }
  return envs
}

function passwordIn(name: string, value: string): string | undefined {
  return DATABASE_PASSWORD.test(name) && isSecret(name, value) ? value : URL_PASSWORD.exec(value)?.[0]
}

/** Maps each password of a database to the text that replaces it. A client may have it in a place that Muster cannot change. */
async function passwordsOf(
  services: Record<string, ComposeService>,
  all: Record<string, Variables>,
  draft: Draft,
): Promise<Map<string, string>> {
  const uses = Object.entries(all).flatMap(([service, variables]) =>
    Object.entries(variables).map(([name, { value, isPrivate }]) => ({
      service,
      name,
      isPrivate,
      value,
      password: passwordIn(name, value),
    })),
  )
  const commands = Object.values(services)
    .flatMap(({ command, entrypoint, healthcheck }) =>
      textsIn([command, entrypoint, healthcheck?.test]),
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
        .map(use => backendOf(services[use.service] ?? {}) === undefined),
    )
    const isElsewhere =
      ['-p', '-P ', '=', 'pass ', 'password ', '-a '].some(before =>
        commands.includes(before + password),
      ) || uses.some(use => use.password !== password && use.value.includes(`=${password}`))
    const isKnown = sides.size === 2 && !isElsewhere
    // The clients have a password of their own.
    const isUnused =
      /ROOT/.test(name) &&
      !isElsewhere &&
      uses.some(use => use.service === service && use.password && use.password !== password)
    const question = renewalOf(`${name} of ${service}`, isKnown || isUnused)
    const isNew = !isPrivate && (await draft.ask(question, !isKnown)) === 'yes'
    passwords.set(password, isNew ? draft.newSecret(name) : draft.secret(name, password))
  }
  return passwords
}

function renewalOf(place: string, isLikely: boolean): Question {
  return {
    text: `The password in ${place} is in the repository, so others may know it. Should Muster replace it with a random one?`,
    choices: {
      yes: 'Yes, the application only reads the password from the Compose file',
      no: 'No, the password may also be written in the code or in a configuration file',
    },
    default: isLikely ? 'yes' : 'no',
  }
}

/** Returns the names by which Compose also finds a service. Muster has only the service's own. */
export function aliasesOf(
  name: string,
  { container_name, hostname, networks = {} }: ComposeService,
): string[] {
  return textsIn([
    container_name,
    hostname,
    Object.values(networks).map(network => network?.aliases),
  ]).filter(alias => alias !== name)
}

function withServiceNames(
  key: string,
  value: string,
  services: Record<string, ComposeService>,
): string {
  const host = /HOST|SERVER|ADDR/i.test(key)
    ? /(?<=^|\/\/|@)[\w.-]+(?=:\d|\/|$)/g
    : /(?<=\/\/|@)[\w.-]+(?=:\d|\/|$)/g
  return value.replace(
    host,
    alias => Object.entries(services).find(entry => aliasesOf(...entry).includes(alias))?.[0] ?? alias,
  )
}

/** Returns the value of an entry of `secrets`. */
export async function secretOf(
  name: string,
  { secrets, services = {} }: Model,
  project: Project,
  draft: Draft,
): Promise<string> {
  const { file = '', environment = '' } = secrets?.[name] ?? {}
  const variable = variablesIn(project, '.env', draft)[environment]
  const value = variable?.value ?? (file.startsWith('/') ? '' : draft.laptop.files.text(file))
  if (value !== '' && (variable?.isPrivate ?? !draft.laptop.isTracked(file)))
    return draft.secret(name, value)
  const users = Object.values(services).filter(keys =>
    keys.secrets?.some(({ source }) => source === name),
  )
  if (DATABASE_PASSWORD.test(name)) {
    const isNew =
      value === '' ||
      users.length > 1 ||
      (await draft.ask(renewalOf(`the secret ${name}`, false))) === 'yes'
    return isNew ? draft.newSecret(name) : draft.secret(name, value)
  }
  return askValue(isSecret(name, '') ? name : `${name}_secret`, '', draft)
}
