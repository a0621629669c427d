import { createHash } from 'node:crypto'
import * as z from 'zod'
import { messageOf, NotTextError } from '../base/tools/index.ts'
import { lastGoodKeyringPath, parseSecretJson } from '../gossip/serf/index.ts'
import type { HostAccess } from './drivers/host-access.ts'
import type { ProblemReporter } from './problems.ts'
import type { Settings } from './schema.ts'

const KEY_RULE =
  'a key consists of 16, 24 or 32 bytes in base64. To create one, run: head -c 32 /dev/urandom | base64'

/**
 * Reads the keys that encrypt gossip.
 * @returns `keys` lists the primary key first, and is undefined if gossip is unencrypted or a problem
 *   was reported. `keyring` is the path of the file in which the agent saves key changes.
 */
export function readKeys(
  { cluster: { encrypt, keyring }, state_dir }: Settings,
  host: HostAccess,
  report: ProblemReporter,
): { readonly keys: Uint8Array[] | undefined; readonly keyring: string | undefined } {
  if (encrypt !== undefined && keyring !== undefined) {
    report.problem(
      'cluster.encrypt',
      'cannot be used together with a keyring; put the key in the keyring file instead',
    )
  }
  if (keyring !== undefined) return { keyring, keys: readKeyring(keyring, host, report) }
  const key = readKey('cluster.encrypt', encrypt, report)
  if (key === undefined) return { keyring, keys: undefined }
  // The keyring's file name is derived from the `encrypt` key, so that changing that setting starts a
  // new keyring and invalidates all earlier keys.
  const id = createHash('sha256').update('muster keyring').update(key).digest('hex').slice(0, 16)
  const saved = `${state_dir}/keyring-${id}.json`
  return { keyring: saved, keys: host.exists(saved) ? readKeyring(saved, host, report) : [key] }
}

/** Reads the balancer key. Returns undefined if it is not set, or is invalid. */
export function readBalancerKey(
  { cluster, balancer }: Settings,
  clusterKeys: readonly Uint8Array[] | undefined,
  report: ProblemReporter,
): Uint8Array | undefined {
  const setting = 'cluster.balancer_key'
  const key = readKey(setting, cluster.balancer_key, report)
  if (key === undefined) return undefined
  if (clusterKeys?.some(clusterKey => Buffer.from(clusterKey).equals(key)))
    report.problem(
      setting,
      'must differ from the cluster key, because every host has that key. To create another key, run: muster keygen',
    )
  if (balancer === undefined)
    report.warn(
      `${setting} gives access to all TLS private keys, but this host is not a load balancer; remove the setting from this host`,
    )
  return key
}

function readKey(
  setting: string,
  text: string | undefined,
  report: ProblemReporter,
): Uint8Array | undefined {
  const key = parseKey(text)
  if (text !== undefined && key === undefined) report.problem(setting, `this is not a key; ${KEY_RULE}`)
  return key
}

/**
 * Reads the keyring file or, if its content is damaged, the last good copy. If the file cannot
 * be read at all, the copy is not used, because the file may contain newer keys.
 */
function readKeyring(
  path: string,
  host: HostAccess,
  report: ProblemReporter,
): Uint8Array[] | undefined {
  let text: string | undefined
  try {
    text = host.readText(path)
    return parseKeyring(text)
  } catch (error) {
    const problem = `${path}: ${messageOf(error)}`
    const copyPath = lastGoodKeyringPath(path)
    const isDamaged = text !== undefined || error instanceof NotTextError
    const keys = isDamaged ? readKeyringCopy(copyPath, host) : undefined
    if (keys === undefined) report.problem('cluster.keyring', problem)
    else report.warn(`cluster.keyring: ${problem}; using the keys in ${copyPath} instead`)
    return keys
  }
}

function readKeyringCopy(path: string, host: HostAccess): Uint8Array[] | undefined {
  try {
    return parseKeyring(host.readText(path))
  } catch {
    return undefined
  }
}

/**
 * Parses a keyring file, which is a JSON array of base64 keys.
 * @throws SyntaxError if the array is missing or empty, or if a key is invalid.
 */
function parseKeyring(text: string): Uint8Array[] {
  const list = parseSecretJson(text)
  if (!Array.isArray(list) || list.length === 0)
    throw new SyntaxError('is not a JSON list with at least one key')
  return list.map((entry, index) => {
    const key = parseKey(entry)
    if (key === undefined) throw new SyntaxError(`entry ${index + 1} is not a key; ${KEY_RULE}`)
    return key
  })
}

function parseKey(text: unknown): Uint8Array | undefined {
  if (typeof text !== 'string' || !/^[A-Za-z0-9+/]+={0,2}$/.test(text)) return undefined
  const key = Buffer.from(text, 'base64')
  return [16, 24, 32].includes(key.length) ? new Uint8Array(key) : undefined
}

export const TagsSchema = z.record(z.string(), z.string())

/**
 * Reads the tags that were set at run time from the tags file. Returns no tags if the file is missing,
 * or after reporting that it is invalid.
 */
export function readTagsFile(
  path: string,
  host: HostAccess,
  report: ProblemReporter,
): Record<string, string> {
  if (!host.exists(path)) return {}
  try {
    const tags = TagsSchema.safeParse(JSON.parse(host.readText(path)))
    if (tags.success) return tags.data
    throw new SyntaxError('is not a JSON map of strings to strings')
  } catch (error) {
    report.problem('cluster.tags_file', `${path}: ${messageOf(error)}`)
    return {}
  }
}
