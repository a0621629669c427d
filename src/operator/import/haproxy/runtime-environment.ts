/**
 * Finds the lines whose meaning depends on how HAProxy is run: its environment variables, its working
 * directory, its systemd unit and how often it reloads. All other lines keep their meaning under
 * Muster, because the same HAProxy reads them.
 */
import { dirname, resolve } from 'node:path'
import { asComment, indentOf, type CfgLine, mayHoldSecret, type Remark } from './sections.ts'

/**
 * Returns a remark for each line whose meaning depends on how HAProxy is run.
 * @param path the path of the haproxy.cfg
 */
export function listEnvironmentRemarks(lines: readonly CfgLine[], path: string): Remark[] {
  const has = (keyword: string) => lines.some(({ words }) => words[0] === keyword)
  const rules = RULES.filter(({ needs, unless }) => (!needs || has(needs)) && !(unless && has(unless)))
  const remarks = lines.flatMap(line =>
    rules
      .filter(({ pattern }) => pattern.test(line.words.join(' ')))
      .map(({ effect, advice, isLeftOut }) => ({
        line,
        effect,
        advice,
        ...(isLeftOut ? { instead: asComment(line) } : {}),
      })),
  )
  return [
    ...remarks,
    ...listVariableRemarks(lines),
    ...listRelativePathRemarks(lines, dirname(resolve(path))),
  ]
}

interface Rule extends Pick<Remark, 'effect' | 'advice'> {
  readonly pattern: RegExp
  /** The rule applies only if the file has a line with this keyword. */
  readonly needs?: string
  readonly unless?: string
  readonly isLeftOut?: true
}

const RELOADS = 'HAProxy now reloads whenever a member joins or leaves'

const TO_THE_AGENT = 'to the agent: systemctl edit muster, then Environment=NAME=VALUE.'

const RULES: readonly Rule[] = [
  {
    pattern: /^log (?:unix@)?\/dev\/log\b/,
    needs: 'chroot',
    effect: 'behaviour',
    advice:
      "These logs will no longer reach syslog, unless your syslog listens inside the chroot. HAProxy's systemd unit mounts /dev/log there, but Muster does not. " +
      'Write "log stdout len 4096 format raw local0" instead, and read the logs with: muster logs access',
  },
  {
    pattern: /^load-server-state-from-file (?!none)/,
    isLeftOut: true,
    effect: 'behaviour',
    advice:
      "Left out, because Muster decides the state of each server itself. Changes that you make through HAProxy's socket are lost at the next reload. To take a server out of rotation, use muster drain instead.",
  },
  {
    pattern: /^bind (?:\S*,)?fd@/,
    effect: 'refused',
    advice: 'Muster does not pass open sockets to HAProxy. Specify the address and port instead.',
  },
  {
    pattern: /^(?:lua-load|external-check command |command )/,
    effect: 'behaviour',
    advice: `Muster cannot see which environment variables this program reads. If it needs any that HAProxy was started with, pass them ${TO_THE_AGENT}`,
  },
  {
    pattern: /^stats (?:admin |socket .*level admin)/,
    effect: 'none',
    advice: `${RELOADS}, and each reload undoes any changes made through this admin interface. Use muster drain for members. For other servers, change the template.`,
  },
  {
    pattern: /^stick-table (?!.* peers )/,
    effect: 'none',
    advice: `${RELOADS}, and each reload empties this table. To keep its entries, see "Stick tables" in docs/guides/coming-from-haproxy.md.`,
  },
  {
    pattern: /^http-request tarpit(?! .*status 4\d\d)/,
    effect: 'behaviour',
    advice:
      'This rule responds with a 500, so Muster counts every tarpitted request as failed, and a bot can trigger an alert. Write "tarpit deny_status 429".',
  },
  {
    pattern: /^hard-stop-after /,
    effect: 'none',
    advice: `${RELOADS}. After each reload, HAProxy closes old connections that stay open longer than this limit.`,
  },
  {
    pattern: /^program /,
    effect: 'none',
    advice: `${RELOADS}, and each reload restarts this program, unless its section has "no option start-on-reload".`,
  },
  {
    pattern: /^peers /,
    unless: 'localpeer',
    effect: 'none',
    advice:
      'HAProxy treats the peer that is named after this host as the local peer. If you started HAProxy with -L NAME, add "localpeer NAME" to the global section.',
  },
]

const VARIABLES_ADVICE = `HAProxy now gets its environment variables from the agent. If HAProxy used to be started with these variables, set them when you run muster import, and pass them ${TO_THE_AGENT}`

/** Matches the environment variables that HAProxy sets itself. */
const BUILT_IN_VARIABLE =
  /^HAPROXY_(?:LOCALPEER|CFGFILES|MWORKER|CLI|MASTER_CLI|STARTUP_VERSION|BRANCH|\w+_LOG_FMT)$/

/**
 * Returns remarks about the environment variables that the file uses. Each variable is reported once,
 * at its first use.
 */
function listVariableRemarks(lines: readonly CfgLine[]): Remark[] {
  const known = new Set<string>()
  return lines.flatMap(line => {
    const names = new Set(
      listUsedVariables(line).filter(name => !known.has(name) && !BUILT_IN_VARIABLE.test(name)),
    )
    for (const name of names) known.add(name)
    if (line.words[0] === 'setenv') known.add(line.words[1] ?? '')
    if (names.size === 0) return []
    // Avoid printing a variable name that may really be part of a password. For example, the password
    // "pa$$word" looks as if it uses the variable `$word`.
    const isPlain = (name: string) =>
      /^[A-Z][A-Z\d]*_[A-Z\d_]+$/.test(name) || line.text.includes(`\${${name}`)
    const isSafe = !mayHoldSecret(line) || [...names].every(isPlain)
    const detail = isSafe ? [...names].join(', ') : 'an environment variable'
    return [{ line, effect: 'behaviour', advice: VARIABLES_ADVICE, detail } as const]
  })
}

/** Captures the address from a line that has one, such as a `bind`, `log` or `server` line. */
const ADDRESS =
  /^(?:bind|log|source|dispatch|stats socket|(?:server|peer|nameserver|mailer|server-template \S+) \S+) (\S+)/

/**
 * Returns the names of the environment variables that a line uses. HAProxy expands `$NAME` in addresses,
 * and inside double quotes unless a backslash comes before it.
 */
function listUsedVariables({ spans, words }: CfgLine): string[] {
  const parts = spans.flatMap(span => [...span.matchAll(/\\.|'[^']*'|"((?:\\.|[^"\\])*)"/g)])
  const expanded = parts.flatMap(([, quoted = '']) => [...quoted.matchAll(/\\.|\$\{?([A-Za-z_]\w*)/g)])
  const asked = words.flatMap(word => [...word.matchAll(/(?<![\w.-])(?:env|defined)\((\w+)\)/g)])
  const inAddress = (ADDRESS.exec(words.join(' '))?.[1] ?? '').matchAll(/\$\{?(\w+)/g)
  const preset = words[0] === 'presetenv' ? words.slice(1, 2) : []
  return [...expanded, ...inAddress, ...asked].flatMap(([, name]) => name ?? []).concat(preset)
}

/**
 * Patterns that capture the paths of files that HAProxy reads. `base` is the global keyword, if any,
 * that sets the base directory for those paths.
 */
const FILE_PATH_PATTERNS: readonly { readonly pattern: RegExp; readonly base?: string }[] = [
  {
    pattern: /(?:^errorfile \d+|^lua-load(?:-per-thread)?|^lua-prepend-path|^ssl-dh-param-file) (\S+)/g,
  },
  { pattern: /(?:^(?:crt-base|ca-base|issuers-chain-path)|^filter spoe.* config) (\S+)/g },
  { pattern: / (?:-f|crt-list|errorfile|lf-file|file|tls-ticket-keys) (\S+)/g },
  { pattern: /\bmap(?:_[a-z]+)*\(([^,()\s]+)/g },
  { pattern: / crt (\S+)/g, base: 'crt-base' },
  { pattern: / (?:ca-file|crl-file|ca-verify-file|ca-sign-file) (\S+)/g, base: 'ca-base' },
]

/**
 * Returns remarks that keep relative paths working. Under Muster, HAProxy has a different configuration
 * file and working directory, so the template points to the original directory with
 * `default-path origin`.
 */
function listRelativePathRemarks(lines: readonly CfgLine[], configDirectory: string): Remark[] {
  const patterns = FILE_PATH_PATTERNS.filter(
    ({ base }) => !lines.some(({ words }) => base && words[0] === base),
  )
  const remarks: Remark[] = []
  let directory: string | undefined
  for (const line of lines) {
    const [keyword, kind, origin = ''] = line.words
    if (keyword === 'default-path') {
      directory = resolve(configDirectory, kind === 'parent' ? '..' : kind === 'origin' ? origin : '.')
      if (kind === 'origin' && /^[/$]/.test(origin)) continue
      const advice = `The template uses "${formatDefaultPathLine(directory)}" instead, because the template is stored in a different directory. Keep ${directory} in place.`
      remarks.push({
        line,
        effect: 'none',
        advice,
        instead: [indentOf(line) + formatDefaultPathLine(directory)],
      })
    }
    const text = line.words.join(' ')
    const paths = patterns.flatMap(({ pattern }) =>
      [...text.matchAll(pattern)].map(([, path = '']) => path),
    )
    const relative = paths.filter(path => !/^(?:[/$@]|virt@|opt@)/.test(path))
    if (relative.length === 0) continue
    if (directory === undefined) remarks.push(...addDefaultPath(lines, (directory = configDirectory)))
    const files = [...new Set(relative.map(path => resolve(directory ?? configDirectory, path)))].join(
      ', ',
    )
    remarks.push({
      line,
      effect: 'none',
      advice: `${files} must stay in place, because HAProxy reads it on every reload.`,
    })
  }
  return remarks
}

function addDefaultPath(lines: readonly CfgLine[], directory: string): Remark[] {
  const line = lines.find(({ words }) => words.length > 0)
  const advice =
    `The template begins with "${formatDefaultPathLine(directory)}", because relative paths were resolved from the directory in which HAProxy was started. ` +
    'If that was a different directory, correct that line.'
  if (line === undefined) return []
  const rest = line.words[0] === 'global' ? [] : [line.text]
  return [
    {
      line,
      effect: 'none',
      advice,
      instead: ['global', `    ${formatDefaultPathLine(directory)}`, ...rest],
    },
  ]
}

function formatDefaultPathLine(directory: string): string {
  return `default-path origin ${directory.replaceAll(/[\s#"'\\]/g, '\\$&')}`
}
