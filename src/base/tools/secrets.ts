/**
 * Finds and redacts secrets. All text that people see passes through these functions, including the
 * log, the event log, API responses and errors about files.
 */
import { memoize } from './memoize.ts'

const HIDDEN = '***'
const NEW_HIDDEN = '***new***'

/**
 * A setting, environment variable, option or header is treated as secret if its name contains one of
 * these words.
 */
const SECRET_WORDS =
  'passw(?:or)?d|passphrase|secret|token|credential|api[-_]?key|private[-_]?key|cookie[-_]?key|authorization|' +
  'encrypt|balancer[-_]?key|rpc[-_]?auth|basic_auth'
const NAME = `[\\w.-]{0,40}(?:${SECRET_WORDS})[\\w.-]{0,40}`
/** Matches one argument in HAProxy's configuration. It can have quotes and escaped spaces. */
const VALUE = `(?:"(?:\\\\.|[^"\\\\])*"|'[^']*'|(?:\\\\.|[^\\s\\\\"'])+)`

/**
 * The patterns that find secrets. In each pattern, the second capture group is the secret. Repetitions
 * are bounded, so that malicious input can't take hours to match.
 */
const RULES: readonly RegExp[] = [
  /(:\/\/[^\s:/@"']{0,80}:)([^\s/@"']{1,200})(?=@)/g, // postgres://shop:PASSWORD@db/shop
  new RegExp(`(${NAME}=)("[^"]*"|'[^']*'|[^\\s"',;&)}\\]]+)`, 'gi'), // DB_PASSWORD=…, ?token=…
  new RegExp(`((?<![\\w-])--?${NAME} +)(?!(?:and|in|is|or) )(${VALUE})`, 'gi'), // --password …
  /(?<![\w+/])()([\w+/]{22}==|[\w+/]{43}=)(?!=)/g, // a cluster key
  // The remaining patterns match lines of HAProxy's configuration.
  new RegExp(`(dynamic-cookie-key +(?:backend +\\S+ +)?)(${VALUE})`, 'g'),
  /(acl muster\.password \S+ -m str )(\S+)/g,
  /(stats +auth +"?[^\s:"]+:)([^\s"]+)/g,
  new RegExp(`(\\buser +\\S+ +(?:.{0,200} )?(?:insecure-)?password +)(${VALUE})`, 'g'),
  new RegExp(`((?:-header|hdr|setenv) +${NAME} +)(${VALUE})`, 'gi'),
  new RegExp(`(hdr\\(${NAME}\\) +)([^}\\n]*[^}\\s])`, 'gi'),
  new RegExp(`(tcp-check +send.{0,200} AUTH(?:\\\\? ))(${VALUE})`, 'gi'),
  /((?:jwt_verify|hmac|aes_gcm_enc|aes_gcm_dec)\()([^)\n]+)/g,
]

/**
 * A fast prefilter for `RULES`. A string that doesn't match this pattern can't match any of the rules.
 */
const MAY_HAVE_SECRET = new RegExp(
  `${SECRET_WORDS}|://[^\\s"]{1,300}@|[\\w+/]{22}=|stats +auth| AUTH|jwt_verify|hmac|aes_gcm`,
  'i',
)

/**
 * Replaces the secrets in a string with `***`.
 * @param before an earlier version of the string. A secret that doesn't occur in that version is
 *   replaced with `***new***` instead, so that the change remains visible
 */
export function hideSecrets(text: string, before = text): string {
  if (!MAY_HAVE_SECRET.test(text)) return text
  const hide = (whole: string, prefix: string, value: string) => {
    if ([HIDDEN, NEW_HIDDEN, 'true', 'false'].includes(value)) return whole
    return prefix + (before.includes(value) ? HIDDEN : NEW_HIDDEN)
  }
  return RULES.reduce((shown, rule) => shown.replace(rule, hide), text)
}

/**
 * Redacts the secrets in every string of a JSON document.
 * @param before an earlier version of the document. A secret that has changed since that version
 *   becomes `***new***`
 */
export function hideSecretsInJson(json: string, before?: string): string {
  if (!MAY_HAVE_SECRET.test(json)) return json
  const hide = (key: string, value: unknown) => {
    if (key === 'basic_auth' && Object.values(value ?? {}).some(word => typeof word === 'string'))
      return HIDDEN
    if (typeof value !== 'string') return value
    return SECRET_KEY.test(key) ? HIDDEN : hideSecrets(value, before)
  }
  return JSON.stringify(JSON.parse(json, hide))
}

const SECRET_KEY = new RegExp(`^(?:${NAME}|key)$`, 'i')

/**
 * Returns a copy of a JSON-serializable value with its secrets redacted.
 * @param before the text of an earlier version. A secret that has changed since that version becomes
 *   `***new***`
 */
export function withoutSecrets<T>(value: T, before?: string): T {
  return JSON.parse(hideSecretsInJson(JSON.stringify(value), before)) as T
}

/**
 * Matches the paths of secret settings: services' environment variables, users' passwords, sticky
 * session cookie keys, commands that often contain a token, and any setting whose name contains a word
 * from `SECRET_WORDS`.
 */
const SECRET_SETTING = new RegExp(
  `(?:^|\\.)(?:env|environment|basic_auth)(?:\\.|$)|\\.key$|^notify$|\\.failover\\.hook$|\\.from\\.command(?:\\.run)?$|(?:${SECRET_WORDS})[^.]*$`,
  'i',
)

/**
 * Returns true if the value of a setting is secret.
 * @param path the setting's dotted path, such as `cluster.encrypt`
 */
export function isSecretSetting(path: string): boolean {
  return SECRET_SETTING.test(path)
}

const SECRET_NAME = new RegExp(SECRET_WORDS, 'i')

/** Returns true if the name of an environment variable suggests that its value is secret. */
export function hasSecretName(name: string): boolean {
  return SECRET_NAME.test(name)
}

/**
 * Replaces the secrets in a shell command with references to environment variables, so that the shell
 * doesn't interpret them, and they don't appear in the list of processes.
 */
export function moveSecretsToEnvironment(line: string, secrets: readonly string[]) {
  const values = secrets.filter(Boolean).toSorted((a, b) => b.length - a.length)
  const env: Record<string, string> = {}
  const tokens = new RegExp([...values.map(value => RegExp.escape(value)), `["'\\\\]`].join('|'), 'g')
  let quote = ''
  let escapedAt = -1
  const command = line.replace(tokens, (token, at: number) => {
    if (values.includes(token)) {
      const name = `NOTIFY_SECRET_${values.indexOf(token)}`
      env[name] = token
      return quote === "'" ? `'"\${${name}}"'` : `\${${name}}`
    }
    if (at === escapedAt) return token
    if (token === '\\') escapedAt = quote === "'" ? -1 : at + 1
    else if (quote === '' || quote === token) quote = quote === '' ? token : ''
    return token
  })
  return { command, env }
}

/** Hides the secrets in the old and the new value of a setting. An undefined value stays undefined. */
export function hideSecretsInChange<
  T extends { readonly path: string; readonly from?: unknown; readonly to?: unknown },
>(change: T): T {
  const { path, from, to } = change
  const hide = (value: unknown, text: string, before?: string): unknown => {
    if (value === undefined) return undefined
    return isSecretSetting(path) ? text : withoutSecrets(value, before)
  }
  return { ...change, from: hide(from, HIDDEN), to: hide(to, NEW_HIDDEN, String(from)) }
}

/** Returns true if a line of a configuration file may contain a secret. */
export function mayContainSecret(line: string): boolean {
  return SECRET_LINE.test(line) || hideSecrets(line) !== line
}

const SECRET_LINE = new RegExp(`${SECRET_WORDS}|\\b(?:env|environment|key)\\b`, 'i')

/** The minimum length of a secret that is redacted. Shorter values would also match ordinary words. */
const VALUE_LENGTH_MIN = 6

/**
 * Replaces known secret values with `***`, including the individual lines of a multiline secret and
 * their JSON-escaped forms. Call this as soon as a program's output is read, because truncating or
 * quoting the output can alter a secret so that it no longer matches.
 */
export function hideKnownSecrets(text: string, secrets: readonly string[] = NO_SECRETS): string {
  return listSecretVariants(secrets).reduce((rest, secret) => rest.replaceAll(secret, HIDDEN), text)
}

const NO_SECRETS: readonly string[] = []

/**
 * Returns the strings to search for in order to redact these secrets. The longest come first, because a
 * short string may be part of a longer secret, and redacting it first would leave the rest of that
 * secret visible.
 */
const listSecretVariants = memoize((secrets: readonly string[]) => {
  const lines = secrets
    .flatMap(secret => secret.split(/\p{Cc}/u))
    .map(line => line.trim())
    .filter(line => line.length >= VALUE_LENGTH_MIN)
  const escaped = lines.map(line => JSON.stringify(line).slice(1, -1))
  return [...new Set([...lines, ...escaped])].sort((a, b) => b.length - a.length)
})
