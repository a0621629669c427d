/**
 * Parses the JSON format of Prometheus's `file_sd`: `[{ "targets": ["10.0.0.1:3000"], "labels": { … }
 * }]`. This file does no I/O.
 */
import { isIP } from 'node:net'
import { ipFromBytes, ipToBytes, parseHostPort } from '../../../base/tools/index.ts'
import { ENTRIES_MAX, HOST_NAME } from '../entries.ts'

export interface Target {
  /** An IP address in its shortest form, or a host name in lower case. */
  readonly host: string
  readonly port: number
  readonly weight: number
}

/**
 * The content of a targets file. Every target in the file ends up in `targets` or `refused`. Every
 * label ends up in `ignored`, except for the supported labels `weight` and `__scheme__`.
 */
export interface Targets {
  readonly targets: readonly Target[]
  /** One error message for each invalid target. */
  readonly refused: readonly string[]
  /** The labels that Muster ignores. */
  readonly ignored: readonly string[]
}

interface Group {
  readonly targets?: readonly unknown[] | null
  readonly labels?: Readonly<Record<string, unknown>> | null
}

const QUOTED_CHARS_MAX = 80
const EXAMPLE = '[{ "targets": ["10.0.0.1:3000"] }]'

/**
 * Parses the contents of a file in Prometheus's `file_sd` format.
 * @param defaultPort the port for targets that don't specify one
 * @param usesTls whether the pool has `server_tls`. A target is refused if its `__scheme__` label
 *   disagrees.
 * @returns the targets, or an error message if the file as a whole is invalid
 */
export function parseTargets(text: string, defaultPort: number, usesTls = false): Targets | string {
  const groups = parseGroups(text.trim())
  if (typeof groups === 'string') return groups
  const targets: Target[] = []
  const refused: string[] = []
  const ignored = new Set<string>()
  for (const group of groups) {
    const poolScheme = usesTls ? 'https' : 'http'
    const { weight = 1, __scheme__: scheme = poolScheme, ...otherLabels } = group.labels ?? {}
    for (const label of Object.keys(otherLabels)) ignored.add(`label ${quoteValue(label)}`)
    for (const written of group.targets ?? []) {
      const target =
        scheme === poolScheme
          ? parseTarget(written, weight, defaultPort)
          : `has the __scheme__ ${quoteValue(scheme)}, but the pool uses ${poolScheme}; see the pool's server_tls setting`
      if (typeof target === 'string') refused.push(`${quoteValue(written)} ${target}`)
      else targets.push(target)
    }
  }
  return { targets, refused, ignored: [...ignored] }
}

function parseGroups(text: string): Group[] | string {
  if (text === '') return 'it is empty'
  const groups = parseJson(text)
  // Prometheus also reads YAML, but a partly written YAML file is valid and would remove servers.
  if (groups === undefined && /^-\s+(targets|labels):/m.test(text))
    return `it is YAML, but Muster only reads JSON, such as ${EXAMPLE}`
  if (groups === undefined) return 'it is not valid JSON, or was only partly written'
  if (!Array.isArray(groups)) return `it is not a list such as ${EXAMPLE}`
  for (const [index, group] of groups.entries()) {
    const problem = findGroupProblem(group)
    if (problem !== undefined)
      return `its entry ${index + 1} ${problem}; the expected format is ${EXAMPLE}`
  }
  const count = (groups as Group[]).reduce((sum, { targets }) => sum + (targets?.length ?? 0), 0)
  return count > ENTRIES_MAX ? `it has ${count} targets, but the limit is ${ENTRIES_MAX}` : groups
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return undefined // don't report the parser's error: it quotes the file, which could be a symlink to secrets
  }
}

/**
 * Returns what is wrong with a group of targets, if anything. Accepts null for `targets` and `labels`,
 * because Go writes an empty list or map as null.
 */
function findGroupProblem(group: unknown): string | undefined {
  if (!isMap(group)) return 'is not a map'
  const { targets, labels, ...others } = group
  const [unknownKey] = Object.keys(others)
  if (unknownKey !== undefined) return `has the unknown key ${quoteValue(unknownKey)}`
  if (!Array.isArray(targets ?? [])) return 'has "targets" that are not a list'
  return isMap(labels ?? {}) ? undefined : 'has "labels" that are not a map'
}

/**
 * Parses one `HOST:PORT` target and its `weight` label.
 * @returns the target, or a message that says what is wrong with it
 */
function parseTarget(written: unknown, weightLabel: unknown, defaultPort: number): Target | string {
  const address = typeof written === 'string' ? parseHostPort(written, defaultPort) : undefined
  const host = address && normalizeHost(address.host)
  if (address === undefined || host === undefined || address.port === 0)
    return 'is not HOST:PORT, such as 10.0.0.1:3000, [fd00::1]:3000 or app.example.org:3000'
  if (host === '0.0.0.0' || host === '::') return 'is not the address of a specific host'
  if (/^fe[89ab].:/.test(host)) return 'is not reachable by HAProxy, because it is link-local'
  // Require brackets around an IPv6 address, because in `fd00::2:3000` the last part could be the port.
  if (host.includes(':') && !String(written).startsWith('['))
    return 'is not enclosed in brackets, as in [fd00::1]:3000'
  const weight =
    typeof weightLabel !== 'object' && /^\d{1,3}$/.test(String(weightLabel)) ? Number(weightLabel) : -1
  if (weight < 0 || weight > 256)
    return `has the weight ${quoteValue(weightLabel)}, which is not between 0 and 256`
  return { host, port: address.port, weight }
}

/**
 * Normalizes a host name to lower case, and an IP address to its shortest form, as HAProxy reports it.
 * Returns undefined for an invalid host, and for an IPv6 address with a zone, which HAProxy cannot use.
 */
function normalizeHost(host: string): string | undefined {
  if (isIP(host) === 0) return HOST_NAME.test(host.toLowerCase()) ? host.toLowerCase() : undefined
  const bytes = host.includes('%') ? undefined : ipToBytes(host)
  return bytes && ipFromBytes(bytes)
}

function isMap(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** Formats a value as a short, printable string for use in an error message. */
function quoteValue(value: unknown): string {
  if (typeof value === 'object' && value !== null) return Array.isArray(value) ? '[…]' : '{…}'
  const short = typeof value === 'string' ? value.slice(0, QUOTED_CHARS_MAX) : value
  return JSON.stringify(short).replaceAll(/[^ -~]/g, '?')
}
