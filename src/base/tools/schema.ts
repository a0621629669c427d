/**
 * Zod schemas for the kinds of values in `muster.yaml`, shared by the schemas of all modules.
 * `index.ts` doesn't export them, because loading zod takes 12 MB and only code that reads a
 * configuration needs it.
 */
import { isIP } from 'node:net'
import * as z from 'zod'
import { type Address, parseHostPort } from './address.ts'
import { parseDuration } from './duration.ts'
import { REPLICAS_MAX } from './replica-limits.ts'

// Without `jitless`, zod compiles each parser, which is slower overall for a file that is only parsed
// once or twice.
z.config({ jitless: true })

export const text = z.string('must be a string')
export const line = text.regex(/^[^\0\r\n]*$/, 'must be one line')
export const flag = z.boolean('must be true or false')
export const count = (max: number) => z.int('must be a whole number').min(0).max(max)
export const port = z
  .int('must be a port number from 1 to 65535')
  .min(1, 'must be a port number from 1 to 65535')
  .max(65535, 'must be a port number from 1 to 65535')

/** A duration such as `30s`. The parsed value is in milliseconds. */
export const duration = z
  .string('must be a duration such as 30s, 300ms or 1h10m')
  .transform((written, context) => {
    const ms = parseDuration(written)
    if (ms !== undefined) return ms
    const message = `"${written}" is not a duration; use a value such as 30s, 300ms or 1h10m`
    context.issues.push({ code: 'custom', message, input: written })
    return z.NEVER
  })

const UNITS = { b: 1, k: 2 ** 10, m: 2 ** 20, g: 2 ** 30 } as const
/** A size in Docker Compose syntax, such as `512m` or `10MB`. The parsed value is in bytes. */
export const size = z
  .union([z.int(), text.regex(/^\d+(?:\.\d+)?\s*[bkmg]?b?$/i, 'must be a size such as 512m')])
  .transform(written => {
    const [, number = '', unit = 'b'] = /^([\d.]+)\s*([bkmg])?/i.exec(String(written)) ?? []
    return Math.round(Number(number) * UNITS[unit.toLowerCase() as keyof typeof UNITS])
  })

/**
 * An IP address with or without a port, or `:port` for all interfaces. `localhost` means 127.0.0.1.
 * @param defaultPort the port for an address without one. Pass 0 if the port comes from another setting
 */
export const address = (defaultPort: number) =>
  z.string('must be an address such as 10.0.0.1:7946').transform((written, context) => {
    const parsed = parseAddress(written, defaultPort)
    if (parsed !== undefined) return parsed
    const examplePort = defaultPort || 7946
    const message = `"${written}" is not an address; use a value such as 10.0.0.1, 10.0.0.1:${examplePort} or [::1]:${examplePort}`
    context.issues.push({ code: 'custom', message, input: written })
    return z.NEVER
  })

function parseAddress(written: string, defaultPort: number): Address | undefined {
  const isPortOnly = written.startsWith(':') && !written.startsWith('::')
  const parsed = parseHostPort(isPortOnly ? `0.0.0.0${written}` : written, defaultPort)
  if (parsed === undefined) return undefined
  const ip = parsed.host === 'localhost' ? '127.0.0.1' : parsed.host
  return isIP(ip) === 0 ? undefined : { ip, port: parsed.port }
}

/**
 * The registry of all schemas whose values are paths. Relative paths are resolved against the directory
 * of the configuration file.
 */
export const pathSchemas = z.registry<{
  /**
   * Which values count as paths.
   * - `true`: every value is a path.
   * - `with-dot`: a value is only a relative path if it begins with a dot.
   * - `command`: only the first word is a path, and only if it contains a slash.
   */
  readonly isPath: true | 'with-dot' | 'command'
  /**
   * True if the file is secret. `muster deploy` hides a secret file from the application, and only
   * copies it to the hosts that use it.
   */
  readonly isSecret?: true
}>()
export const path = line.min(1, 'must not be empty').register(pathSchemas, { isPath: true })
/**
 * A shell command. Its program can be a path relative to the configuration file, such as
 * `deploy/hook.sh`.
 */
export const command = line.min(1, 'must not be empty').register(pathSchemas, { isPath: 'command' })
/** Marks a path schema as referring to a secret file, such as a key, token or password. */
export const secret = (schema: typeof path) =>
  schema.clone().register(pathSchemas, { isPath: true, isSecret: true })
/** A path that is written into HAProxy's configuration without quotes. */
export const unquotedPath = line
  .regex(
    /^[A-Za-z0-9_.:@/,=+-]{1,255}$/,
    'must be a path that contains only letters, digits and the characters "_.:@/,=+-"',
  )
  .register(pathSchemas, { isPath: true })

/**
 * Matches a valid name. Names can't contain characters that are special in tags, file names or
 * HAProxy's configuration.
 */
const NAME = /^[A-Za-z0-9][A-Za-z0-9_-]{0,47}$/
const NAME_RULE = 'up to 48 letters, digits, hyphens and underscores, starting with a letter or digit'
export const poolName = text.regex(NAME, `a pool name must consist of ${NAME_RULE}`)
export const mapOf = <T extends z.ZodType>(value: T) =>
  z.record(
    text.regex(NAME, `a name must consist of ${NAME_RULE}`),
    value,
    'must be a map of names to settings',
  )

/** Makes a setting optional. A missing setting is parsed as null, so templates receive null for it. */
export const orNull = <T extends z.ZodType>(value: T) =>
  value.optional().transform(given => given ?? null)

/**
 * Accepts either a single item or a list of items. The parsed value is always a list.
 * @param rule the beginning of the error message, for example `takes an address`
 */
export const listOf = <T extends z.ZodType>(rule: string, item: T) =>
  z.union([item.transform(value => [value]), z.array(item)], `${rule}, or a list of them`)

/** One IP address or network, or a list of them. */
export const networks = listOf(
  'must be an address or a network',
  z.union(
    [z.ipv4(), z.ipv6(), z.cidrv4(), z.cidrv6()],
    'must be an address or a network, such as 10.0.0.0/8',
  ),
)

/** A map of settings. Unknown settings are errors. */
export const settings = <T extends z.ZodRawShape>(shape: T) =>
  z.strictObject(shape, 'must be a map of settings')
/** A map of settings. If the map is missing, all its settings have their defaults. */
export const section = <T extends z.ZodRawShape>(shape: T) => settings(shape).prefault({} as never)

/**
 * Creates a zod issue for settings that contradict each other. Users only see `message`, not the values
 * of the settings.
 */
export const conflict = (path: readonly PropertyKey[], message: string) => {
  const params = { isConflict: true }
  return { code: 'custom' as const, path: [...path], message, input: undefined, params }
}

/** The settings that a service's `scale` and a pool's `scale` have in common. */
export const replicaLimits = {
  min: count(REPLICAS_MAX).describe(
    'The minimum number of replicas. With 0, the last replica stops when there is no traffic, and the next request waits while a replica starts.',
  ),
  max: count(REPLICAS_MAX).describe('The maximum number of replicas.'),
  down_after: duration
    .refine(ms => ms >= 1_000 && ms <= 86_400_000, 'must be between 1s and 24h')
    .optional()
    .describe(
      'How long Muster waits before it stops a replica that is no longer needed. Default: `10m`.',
    ),
}

export const replicaConcurrency = z
  .number('must be a number')
  .positive('must be above 0')
  .max(1e6)
  .optional()

export function checkReplicaLimits(
  { min, max }: { min: number; max: number },
  context: z.RefinementCtx,
): void {
  if (max < min) context.issues.push(conflict(['max'], `${max} is below min: ${min}`))
}
