/**
 * Parses the values that programs write to etcd and ZooKeeper to announce a server. There is no
 * standard format, so several formats are accepted. This file does no I/O.
 */
import { isIP } from 'node:net'
import * as z from 'zod'
import { parseHostPort, quoteLine } from '../../base/tools/index.ts'
import type { Entries, Entry } from './registry.ts'

/**
 * An entry, or the reason why it is refused. The reason never quotes the stored value, because if the
 * operator configured the wrong key prefix, the value could be another program's secret.
 */
export type ParsedEntry =
  { readonly entry: Entry; readonly ignored: readonly string[] } | { readonly refused: string }

const VALUE_BYTES_MAX = 64 * 2 ** 10
const IGNORED_MAX = 5
const NO_ADDRESS = 'does not contain an address such as 10.0.0.1:3000'

const address = z.string().max(2_000).nullish()
const number = z.union([z.number(), z.string().regex(/^\d+$/).transform(Number)]).nullish()
/**
 * The field in which Spring Cloud marks an instance as out of service. Other programs can put anything
 * into `payload`.
 */
const SpringPayload = z.object({ metadata: z.object({ instance_status: z.string() }) })

/** The fields of a stored JSON value that Muster uses. */
const Fields = z.object({
  address, // Curator
  host: address, // SkyDNS, Nerve
  ip: address,
  Addr: address, // gRPC
  url: address,
  serviceEndpoint: z.object({ host: address, port: number }).nullish(), // serversets
  port: number,
  sslPort: number, // Curator
  weight: number,
  enabled: z.boolean().nullish(), // Curator
  status: z.string().nullish(), // serversets
  Op: z.number().nullish(), // gRPC: 1 means that the address was deleted
  payload: z.unknown().optional(),
})
type Fields = z.output<typeof Fields>

/**
 * The fields of an entry that are purely descriptive. They are ignored silently, because nobody expects
 * them to affect a load balancer.
 */
const DESCRIPTIVE_FIELDS = new Set(
  'name id tags labels Metadata registrationTimeUTC serviceType uriSpec additionalEndpoints shard ttl text'.split(
    ' ',
  ),
)

/**
 * Parses a stored value: `host:port`, a URL, or JSON. If the value has no address, `name` is tried as
 * `host:port`.
 * @param name the name of the ZooKeeper node, or the etcd key without the prefix
 * @param usesTls whether the pool has `server_tls`
 */
export function parseStoredEntry(name: string, value: Buffer, usesTls: boolean): ParsedEntry {
  const document = decodeValue(value)
  const found = typeof document === 'string' ? document : toEntry(name, document, usesTls)
  return typeof found === 'string' ? { refused: `${quoteLine(name) ?? 'an entry'} ${found}` } : found
}

/**
 * Combines parsed entries into one list. `whyEmpty` is only included if there are no entries at all,
 * not even refused ones.
 */
export function combineParsedEntries(readings: Iterable<ParsedEntry>, whyEmpty: string): Entries {
  const entries: Entry[] = []
  const refused: string[] = []
  const ignored = new Set<string>()
  for (const reading of readings) {
    if ('refused' in reading) refused.push(reading.refused)
    else {
      entries.push(reading.entry)
      for (const input of reading.ignored) ignored.add(input)
    }
  }
  return {
    entries,
    refused,
    ignored: [...ignored],
    ...(entries.length + refused.length === 0 && { whyEmpty }),
  }
}

/**
 * Encodes an instance ID as one path segment. Colons are kept, so that `NODE:IP:PORT` stays readable.
 */
export function toStoredName(id: string): string {
  return encodeURIComponent(id).replaceAll('%3A', ':')
}

/**
 * Decodes a stored value into an object. A plain address is returned as `{ address }`.
 * @returns the value's fields, or a message that says what is wrong with the value
 */
function decodeValue(value: Buffer): object | string {
  if (value.length > VALUE_BYTES_MAX) return `is larger than ${VALUE_BYTES_MAX / 2 ** 10} KiB`
  const text = value.toString().trim()
  // Treat a bare IP address like an empty value. Curator, a ZooKeeper client library, writes the
  // client's IP address into every node that is created without data.
  if (text === '' || isIP(text) !== 0) return {}
  if (!text.startsWith('{')) {
    const address = text.replace(/^"(.*)"$/, '$1')
    return /:\d+$|:\/\//.test(address) ? { address } : NO_ADDRESS
  }
  try {
    return JSON.parse(text) as object
  } catch {
    return 'contains invalid JSON'
  }
}

function toEntry(name: string, document: object, usesTls: boolean): ParsedEntry | string {
  const parsed = Fields.safeParse(document)
  if (!parsed.success) return `has an invalid field "${String(parsed.error.issues[0]?.path[0])}"`
  const fields = parsed.data
  const { serviceEndpoint, Addr, url, address, ip, host, sslPort } = fields
  const written = [serviceEndpoint?.host, Addr, url, address, ip, host].flatMap(text => text || [])
  const [first = /(?:^|\/)([^/]*:\d+)$/.exec(name.slice(-300))?.[1] ?? '', ...others] = written
  const place = parseStoredAddress(first, usesTls)
  if (typeof place === 'string') return place
  const port = (usesTls ? sslPort : undefined) ?? serviceEndpoint?.port ?? fields.port ?? place.port
  if (port === undefined && typeof sslPort === 'number')
    return 'has only an sslPort, but the pool has no server_tls'
  const why = findDrainReason(fields)
  const ignored = Object.keys(document)
    .filter(key => !Object.hasOwn(Fields.shape, key) && !DESCRIPTIVE_FIELDS.has(key))
    .slice(0, IGNORED_MAX)
    .map(key => `field ${quoteLine(key) ?? '""'}`)
  if (place.hasPath) ignored.push('the path of a URL')
  if (others.some(other => !first.includes(other))) ignored.push('the second address of an entry')
  const state = why === undefined ? 'ready' : 'draining'
  const weight = fields.weight ?? undefined
  return { entry: { name: name.slice(-100), host: place.host, port, weight, state, why }, ignored }
}

function parseStoredAddress(text: string, usesTls: boolean) {
  // This pattern deliberately matches any string. A pattern that could fail would backtrack through
  // every possible split, which can take 5 ms for a single entry.
  const [, written = 'tcp', authority = '', path = ''] =
    /^(?:(\w{1,9}):\/\/)?([^/?#]*)(.*)$/s.exec(text) ?? []
  const scheme = written.toLowerCase()
  const poolScheme = usesTls ? 'https' : 'http'
  if (scheme !== 'tcp' && scheme !== poolScheme)
    return `has the scheme ${scheme}, but the pool uses ${poolScheme}; see its server_tls setting`
  const defaultPort = scheme === 'tcp' ? -1 : usesTls ? 443 : 80
  const found = authority.includes('@') ? undefined : parseHostPort(authority, defaultPort)
  if (found === undefined) return NO_ADDRESS
  return { host: found.host, port: found.port < 0 ? undefined : found.port, hasPath: path.length > 1 }
}

function findDrainReason({ enabled, status, Op, payload }: Fields): string | undefined {
  if (enabled === false) return 'marks it as disabled'
  if (Op === 1) return 'marks it as deleted'
  const given = status ?? SpringPayload.safeParse(payload).data?.metadata.instance_status
  if (given === undefined || /^(alive|up|)$/i.test(given)) return undefined
  return `gives it the status ${quoteLine(given)}`
}
