/** Chooses a production value for each environment variable that a repository declares. */
import { posix } from 'node:path'
import { DockerfileParser } from 'dockerfile-ast'
import { parseEnvFile } from '../../base/tools/index.ts'
import { DOMAINS_VARIABLE } from '../file/file.ts'
import { type DraftConfig, type Site, unlessEmpty, splitAnswer } from './draft.ts'
import type { Project } from './project.ts'

export interface Variable {
  /** The value used in development. It can refer to another environment variable as `${OTHER}`. */
  readonly value: string
  /**
   * True if the value comes from an untracked file on the user's machine, and isn't published in the
   * repository.
   */
  readonly isPrivate?: boolean
  /** True if the environment variable is declared as a secret for which any random value works. */
  readonly isGenerated?: boolean
  readonly isRequired?: boolean
  /** True if the value comes from an example file, such as `.env.example`, and no tracked file sets it. */
  readonly isExample?: boolean
}
export type Variables = Record<string, Variable>

export const DATA_NAME =
  /(^|[/_.-])(data|db|database|uploads?|media|storage|attachments|avatars)$|\.(db|sqlite3?)$/i
export const EXAMPLE_FILE =
  /^(\.?env(\.local|\.prod\w*)?[._-](example|sample|template|dist|defaults?)|\.?(example|sample|template)\.env)$/
/** Matches the password in a URL, or in a connection string such as `Host=db;Password=x`. */
export const URL_PASSWORD = /(?<=:\/\/[^\s:/@]*:)[^\s/]+(?=@)|(?<=\b(?:password|pwd)=)[^\s;&]+/i
const SECRET_WORD = /(SECRETS?|PASS(WORD|WD|PHRASE)?|PWD?|TOKEN|KEYS?|SALT|PEPPER|(^|_)PIN)([_.-]|$)/i
/**
 * Matches names that mention a secret although their value isn't secret, such as `PUBLIC_KEY` or
 * `TOKEN_TTL`.
 */
const NOT_A_SECRET =
  /PUBLIC|PUBLISHABLE|^(VITE|REACT_APP)_|EXPIR|[_.-](UR[LI]|ENDPOINT|FILE|PATH|DIR|NAME|TYPE|ALG\w*|HEADER|PREFIX|ISSUER|AUDIENCE|LENGTH|SIZE|ROUNDS|TTL|AGE|\w*TIME\w*|DURATION|MS|SECONDS|MINUTES|HOURS|DAYS)$/i
/**
 * Matches the names of secrets that only the application itself needs to know, so that Muster can
 * generate random values for them.
 */
export const INTERNAL_SECRET =
  /^((DJANGO|FLASK|APP|AUTH|NEXTAUTH|BETTER_AUTH|PAYLOAD|ACCESS|REFRESH|(ACCESS_|REFRESH_)?TOKEN)_)?SECRET(_?KEY)?(_BASE)?$|^APP_KEYS?$|(^|_)(JWT|SESSION|COOKIE|CSRF|ENCRYPTION|FERNET)(?!\w*PRIVATE)|SALT$|PEPPER$/
const LOGIN_PASSWORD =
  /^(?!\w*(MAIL|SMTP|LDAP|IMAP)).*(PASS(WORD|WD)?|PIN|SHARED_SECRET|ADMIN_(TOKEN|KEY))$/
const LOCAL_URL =
  /\b(http|ws)s?:\/\/(localhost|127\.0\.0\.1|0\.0\.0\.0|([\w-]+\.)*(example|your-?domain)\.\w+)(:(\d+|\$\{\w+\}))?/g
const SITE_URL_VARIABLE =
  /ORIGIN|CORS|CALLBACK|REDIRECT|^((APP|SITE|BASE|ROOT|WEB|WEBSITE|NEXT|NUXT|PUBLIC|VITE|REACT|VUE|NEXTAUTH|BETTER|AUTH|API|SERVER|SOCKET|WS|CLIENT|FRONTEND|BACKEND|EXTERNAL|DOMAIN|HOST|URL|ENDPOINT)(_|$))+$/

export function isSecret(name: string, value: string): boolean {
  return (
    SECRET_WORD.test(name) &&
    !NOT_A_SECRET.test(name) &&
    !/^(true|false|yes|no|null|\d{1,2}|\d+[smhd]|\$\{\w+\})$/i.test(value)
  )
}

/**
 * Returns true if the value is the address of a remote server (not on the user's machine), and comes
 * from the user's untracked env file.
 */
export function pointsToRemoteServer({ value, isPrivate }: Variable): boolean {
  return (
    isPrivate === true &&
    /(^|\/\/|@)(?!127\.|0\.)[\w-]+(\.(?!db\b|sqlite)[\w-]+)+(:\d|\/|$)/.test(value)
  )
}

/** A reference to a variable from elsewhere stays in place, because the proposal resolves it later. */
const ANY_NAME = /./

/**
 * Reads the environment variables in an env file, with its example files (such as `.env.example`)
 * supplying defaults. A value counts as private only if the env file is untracked and no example file
 * has the same value.
 */
export function readEnvFileVariables(
  project: Project,
  path: string,
  { client }: DraftConfig,
): Variables {
  const directory = client.files.forDirectory(posix.join(project.path, posix.dirname(path)))
  const name = posix.basename(path)
  const isExample = (file: string) =>
    name === '.env'
      ? EXAMPLE_FILE.test(file)
      : file.replace(/[.-](example|sample|template|dist)$/, '') === name && file !== name
  const examples = directory
    .list()
    .filter(isExample)
    .map(file =>
      directory.readExactly(file, (text, path) =>
        parseEnvFile(text, path, { deferred: ANY_NAME, skipsErrors: true }),
      ),
    )
  const isUntracked = !client.isTracked(posix.join(directory.path, name))
  const own = directory.readExactly(name, (text, path) =>
    parseEnvFile(text, path, { deferred: ANY_NAME }),
  )
  const all = [...examples, own].flatMap(file => Object.entries(file))
  return Object.fromEntries(
    all.map(([key, value]) => [
      key,
      {
        value,
        isPrivate: isUntracked && examples.every(file => file[key] !== value),
        isExample: examples.some(file => file[key] === value) && (isUntracked || !(key in own)),
      },
    ]),
  )
}

/**
 * Reads the `ENV` instructions of the project's Dockerfile. Omits environment variables that only
 * concern the image, such as those for its tools, user, port and code directories.
 */
export function readDockerfileVariables(project: Project): Variables {
  const path = project.findFirstExisting('Dockerfile', 'docker/Dockerfile', '.docker/Dockerfile') ?? ''
  const pairs = DockerfileParser.parse(project.readText(path))
    .getENVs()
    .flatMap(env => env.getProperties())
    .map(property => [property.getName(), property.getValue() ?? ''] as const)
  const imageOnlyName =
    /^(PYTHON|PIP|POETRY|UV_|NODE|NPM|PNPM|YARN|C?GO|JAVA|LANG|LC_|DEBIAN|APACHE|COMPOSER|BUNDLE|DJANGO_SETTINGS|P?[UG]ID$|USER$)|DOCKER|PORT$|VERSION$/
  return Object.fromEntries(
    pairs.flatMap(([name, value]) =>
      !/^\w+$/.test(name) ||
      imageOnlyName.test(name) ||
      /^$|\$/.test(value) ||
      (value.startsWith('/') && !DATA_NAME.test(value))
        ? []
        : [[name, { value }]],
    ),
  )
}

/** Reads the environment variables that Heroku's `app.json` declares. */
export function readAppJsonVariables(project: Project): Variables {
  type Entry = string | { value?: string; generator?: string; required?: boolean } | null
  const entries = Object.entries(project.readJson<{ env: Record<string, Entry> }>('app.json').env ?? {})
  return Object.fromEntries(
    entries.map(([name, entry]) => {
      const {
        value = '',
        generator,
        required,
      } = typeof entry === 'object' ? (entry ?? {}) : { value: entry }
      return [
        name,
        { value: String(value), isGenerated: generator === 'secret', isRequired: required !== false },
      ]
    }),
  )
}

/**
 * Builds a service's `env` setting with a production value for each of `variables`, asking the user
 * where necessary. Secrets that are published in the repository are never used as values.
 * @param owner What the environment variables belong to, as it is named in the question to the user.
 * @param decided Entries of `env` that are already decided. They override the declared values.
 * @param mayBeLeftOut Returns true for a variable whose example value is only suggested in a comment,
 *   unless Muster has a production value for it.
 */
export async function buildProductionEnv(
  owner: string,
  variables: Variables,
  decided: Readonly<Record<string, string>>,
  draft: DraftConfig,
  mayBeLeftOut: (name: string, value: string) => boolean = () => false,
): Promise<Record<string, string>> {
  const env = { ...decided }
  const suggested = new Set<string>()
  const settable: Record<string, string> = {}
  for (const [name, variable] of Object.entries(variables)) {
    if (name in env) continue
    const { value, isPrivate, isGenerated, isRequired } = variable
    const productionValue = toProductionValue(name, value, draft.site)
    const secret = isSecret(name, value)
    const suitsProduction =
      productionValue === value && /^(?!.*(\$\{|localhost|127\.0\.0\.1)).{12}/.test(value)
    if (isPrivate && value !== '' && (secret || suitsProduction)) {
      env[name] = draft.storeSecret(name, value)
      draft.notes.add(`The value of ${name} was copied from a file on your machine.`)
    } else if (isGenerated || (secret && INTERNAL_SECRET.test(name)) || draft.hasSecret(name))
      env[name] = draft.generateSecret(name, value)
    else if (isRequired && productionValue === '')
      env[name] = await askForVariableValue(name, value, draft)
    else {
      env[name] = followDomains(name, productionValue, draft.site) ?? escapeDollarSigns(productionValue)
      settable[name] = secret || URL_PASSWORD.test(value) ? name : `${name}=${productionValue}`
    }
  }
  const text = `Select the environment variables of ${owner} that you want to set yourself.`
  const question = { text, choices: settable, isMany: true, isAboutVariables: true, default: '' }
  const chosen = splitAnswer(unlessEmpty(settable) ? await draft.ask(question, false) : '')
  const random: string[] = []
  for (const name of Object.keys(settable)) {
    const { value = '', isExample, isRequired } = variables[name] ?? {}
    const before = env[name] ?? ''
    const isUnchanged = before === escapeDollarSigns(value) && !URL_PASSWORD.test(value)
    if (chosen.includes(name)) env[name] = await askForVariableValue(name, value, draft)
    // Generate a login password even if its declared value is empty, because an empty password may let
    // everyone in. Other empty secrets stay empty, because that usually just turns a feature off.
    else if (isSecret(name, value) && (value !== '' || LOGIN_PASSWORD.test(name)))
      env[name] = draft.generateSecret(name, value)
    else if (isExample && !isRequired && isUnchanged && mayBeLeftOut(name, value)) suggested.add(name)
    else
      env[name] = before.replace(URL_PASSWORD, password =>
        password.includes('${') ? password : draft.generateSecret(`${name}_PASSWORD`),
      )
    if (!chosen.includes(name) && env[name] !== before) random.push(name)
  }
  if (random.length > 0)
    draft.notes.add(
      `These environment variables get random values, which you can read and change in .env.muster: ${random.join(', ')}.`,
    )
  expandReferences(env, decided)
  for (const name of suggested) {
    draft.suggestVariable(owner, name, env[name] ?? '')
    delete env[name]
  }
  return env
}

/**
 * Asks the user for the value of an environment variable, unless the draft already has a secret of that
 * name.
 * @returns The string to put in `env`, which is either the escaped value or a reference to a secret.
 */
export async function askForVariableValue(
  name: string,
  example: string,
  draft: DraftConfig,
): Promise<string> {
  if (draft.hasSecret(name)) return draft.generateSecret(name)
  if (isSecret(name, '')) {
    const text = `What is the value of ${name}? Press Enter for a random one, which Muster saves in .env.muster.`
    const answer = await draft.ask({ text, default: '', isSecret: true, isAboutVariables: true })
    return answer === '' ? draft.generateSecret(name, example) : draft.storeSecret(name, answer)
  }
  return toEnvValue(
    name,
    await draft.ask({
      text: `What is the value of the environment variable ${name}?`,
      isAboutVariables: true,
      default: URL_PASSWORD.test(example) ? '' : example,
    }),
    draft,
  )
}

/** Returns a value for a list such as `ALLOWED_HOSTS` that also has the domains that are added later. */
function followDomains(name: string, value: string, { domain, hostname }: Site): string | undefined {
  if (!name.endsWith('ALLOWED_HOSTS') || value.replace(/^\./, '') !== hostname) return undefined
  return `${domain === '*' ? `${hostname},` : ''}\${${DOMAINS_VARIABLE}}`
}

/**
 * Replaces each reference to another environment variable in `env`, except in the `decided` entries.
 */
function expandReferences(
  env: Record<string, string>,
  decided: Readonly<Record<string, string>>,
): void {
  for (const [name, envValue] of Object.entries(env))
    if (!(name in decided))
      env[name] = envValue.replace(
        /\$\$\{(\w+)(?::?-([^}]*))?\}/g,
        (whole, other: string, fallback?: string) =>
          (other === name ? undefined : env[other]) ?? fallback ?? whole,
      )
}

/**
 * Converts a value that the user typed to the string to put in `env`. A sensitive value is stored as a
 * secret in the draft, and a reference to that secret is returned.
 */
export function toEnvValue(name: string, value: string, draft: DraftConfig): string {
  const isHidden = isSecret(name, value) || URL_PASSWORD.test(value) || /DSN|WEBHOOK/.test(name)
  return isHidden && value !== '' ? draft.storeSecret(name, value) : escapeDollarSigns(value)
}

/**
 * Doubles every `$`, so that `muster.yaml` doesn't interpret it as a reference to an environment
 * variable.
 */
export function escapeDollarSigns(value: string): string {
  return value.replaceAll('$', () => '$$')
}

/**
 * Converts a development value, such as `DEBUG=true` or a localhost URL, to its production equivalent.
 * Other values are returned unchanged.
 */
export function toProductionValue(name: string, value: string, site: Site): string {
  const { origin } = site
  // In Django's `ALLOWED_HOSTS`, a leading dot matches all subdomains.
  const hostname = (site.hasSubdomains && name.endsWith('ALLOWED_HOSTS') ? '.' : '') + site.hostname
  if (/(^|_)DEBUG(_MODE)?$/.test(name))
    return value
      .replace(/^(True|TRUE)$/, 'False')
      .replace(/^(true|on|yes)$/, 'false')
      .replace(/^1$/, '0')
  if (/(^|_)(ENV|ENVIRONMENT|MODE)$/.test(name))
    return value.replace(/^(development|local)$/, 'production').replace(/^dev$/, 'prod')
  if (
    /ALLOWED_HOSTS$|^((APP|SITE|COOKIE|DEFAULT)_)?DOMAIN(_NAME)?$/.test(name) &&
    !/:\/\/|^\*$/.test(value)
  )
    return value.startsWith('[') ? `["${hostname}"]` : hostname
  if (/^((APP|SERVER|HTTP|LISTEN|BIND)_)?HOST$/.test(name) && /^(localhost|127\.0\.0\.1)$/.test(value))
    return '0.0.0.0'
  if (
    value === '' &&
    /^((NEXTAUTH|BETTER_AUTH|APP|SITE)_URL|ORIGIN|\w*CSRF_TRUSTED_ORIGINS)$/.test(name)
  )
    return origin
  return SITE_URL_VARIABLE.test(name)
    ? value.replace(LOCAL_URL, (_, scheme: string) => origin.replace('http', scheme))
    : value
}
