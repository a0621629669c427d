/**
 * Finds and hides secrets. All text for people goes through these functions: the log, the event log, the
 * responses of the API, and errors about files.
 */
import { memoize } from './memoize.ts'

const HIDDEN = '***'
const NEW_HIDDEN = '***new***'

/** The words that mark a setting, variable, option or header as secret if its name contains one. */
const WORDS =
  'passw(?:or)?d|passphrase|secret|token|credential|api[-_]?key|private[-_]?key|cookie[-_]?key|authorization|' +
  'encrypt|balancer[-_]?key|rpc[-_]?auth|basic_auth'
const NAME = `[\\w.-]{0,40}(?:${WORDS})[\\w.-]{0,40}`
/** Matches one argument in HAProxy's configuration. It can have quotes and escaped spaces. */
const VALUE = `(?:"(?:\\\\.|[^"\\\\])*"|'[^']*'|(?:\\\\.|[^\\s\\\\"'])+)`

/**
 * The patterns that find secrets. The second group of each pattern is the secret. Repetitions are
 * limited, so that a hostile text cannot take hours to match.
 */
const RULES: readonly RegExp[] = [
  /(:\/\/[^\s:/@"']{0,80}:)([^\s/@"']{1,200})(?=@)/g, // postgres://shop:PASSWORD@db/shop
  new RegExp(`(${NAME}=)("[^"]*"|'[^']*'|[^\\s"',;&)}\\]]+)`, 'gi'), // DB_PASSWORD=…, ?token=…
  new RegExp(`((?<![\\w-])--?${NAME} +)(?!(?:and|in|is|or) )(${VALUE})`, 'gi'), // --password …
  /(?<![\w+/])()([\w+/]{22}==|[\w+/]{43}=)(?!=)/g, // a cluster key
  // The others are lines of HAProxy's file.
  new RegExp(`(dynamic-cookie-key +(?:backend +\\S+ +)?)(${VALUE})`, 'g'),
  /(acl muster\.password \S+ -m str )(\S+)/g,
  /(stats +auth +"?[^\s:"]+:)([^\s"]+)/g,
  new RegExp(`(\\buser +\\S+ +(?:.{0,200} )?(?:insecure-)?password +)(${VALUE})`, 'g'),
  new RegExp(`((?:-header|hdr|setenv) +${NAME} +)(${VALUE})`, 'gi'),
  new RegExp(`(hdr\\(${NAME}\\) +)([^}\\n]*[^}\\s])`, 'gi'),
  new RegExp(`(tcp-check +send.{0,200} AUTH(?:\\\\? ))(${VALUE})`, 'gi'),
  /((?:jwt_verify|hmac|aes_gcm_enc|aes_gcm_dec)\()([^)\n]+)/g,
]

/** A fast filter that runs before `RULES`. A text that does not match it cannot match any rule. */
const MAY_HAVE_SECRET = new RegExp(
  `${WORDS}|://[^\\s"]{1,300}@|[\\w+/]{22}=|stats +auth| AUTH|jwt_verify|hmac|aes_gcm`,
  'i',
)

/**
 * Replaces the secrets in a text by `***`.
 * @param before an earlier version of the text. A secret that has changed since then becomes
 * `***new***`
 */
export function hideSecrets(text: string, before = text): string {
  if (!MAY_HAVE_SECRET.test(text)) return text
  const hide = (whole: string, prefix: string, value: string) => {
    if ([HIDDEN, NEW_HIDDEN, 'true', 'false'].includes(value)) return whole
    return prefix + (before.includes(value) ? HIDDEN : NEW_HIDDEN)
  }
  return RULES.reduce((shown, rule) => shown.replace(rule, hide), text)
}

/** Replaces the secrets in all texts of a JSON document. @param before as in `hideSecrets` */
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

/** Returns a copy of a value without its secrets. @param before as in `hideSecrets` */
export function withoutSecrets<T>(value: T, before?: string): T {
  return JSON.parse(hideSecretsInJson(JSON.stringify(value), before)) as T
}

/**
 * Matches the paths of secret settings: environment variables of services, passwords of visitors, keys of sticky cookies,
 * commands that often contain a token, and settings with a word from `WORDS` in their name.
 */
const SECRET_SETTING = new RegExp(
  `(?:^|\\.)(?:env|environment|basic_auth)(?:\\.|$)|\\.key$|^notify$|\\.failover\\.hook$|\\.from\\.command(?:\\.run)?$|(?:${WORDS})[^.]*$`,
  'i',
)

/** Tells whether the value of a setting is secret. @param path such as `cluster.encrypt` */
export function isSecretSetting(path: string): boolean {
  return SECRET_SETTING.test(path)
}

/** Hides the secrets in the old and the new value of a setting. An undefined value stays undefined. */
export function hideSetting<
  T extends { readonly path: string; readonly from?: unknown; readonly to?: unknown },
>(change: T): T {
  const { path, from, to } = change
  const hide = (value: unknown, text: string, before?: string): unknown => {
    if (value === undefined) return undefined
    return isSecretSetting(path) ? text : withoutSecrets(value, before)
  }
  return { ...change, from: hide(from, HIDDEN), to: hide(to, NEW_HIDDEN, String(from)) }
}

/** Tells whether a line of a configuration file may contain a secret. */
export function mayShowSecret(line: string): boolean {
  return SECRET_LINE.test(line) || hideSecrets(line) !== line
}

const SECRET_LINE = new RegExp(`${WORDS}|\\b(?:env|environment|key)\\b`, 'i')

/** A shorter value is not hidden, because it would match ordinary words. */
const VALUE_LENGTH_MIN = 6

/**
 * Replaces known secrets by `***`, also each of their lines, and also as JSON spells them. Call it where a
 * program's output enters. After a text is cut or quoted, it no longer has the whole value.
 */
export function hideValues(text: string, secrets: readonly string[] = NO_SECRETS): string {
  return spellingsOf(secrets).reduce((rest, secret) => rest.replaceAll(secret, HIDDEN), text)
}

const NO_SECRETS: readonly string[] = []

/** The longest comes first, because hiding a part of a secret would leave its rest visible. */
const spellingsOf = memoize((secrets: readonly string[]) => {
  const lines = secrets
    .flatMap(secret => secret.split(/\p{Cc}/u))
    .map(line => line.trim())
    .filter(line => line.length >= VALUE_LENGTH_MIN)
  const escaped = lines.map(line => JSON.stringify(line).slice(1, -1))
  return [...new Set([...lines, ...escaped])].sort((a, b) => b.length - a.length)
})
