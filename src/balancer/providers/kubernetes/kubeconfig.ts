/** Reads kubeconfig files, following the same rules as kubectl. */
import { dirname, resolve } from 'node:path'
import { parse } from 'yaml'
import * as z from 'zod'
import { hasCode, quoteLine } from '../../../base/tools/index.ts'
import { readSmallFile, readToken, type Tls } from '../../../base/outbound/index.ts'

/** The address of a Kubernetes cluster, and the agent's credentials for it. */
export interface KubeProfile {
  readonly server?: string | undefined
  readonly namespace?: string | undefined
  readonly tls: Tls
  readonly authorization?: string | undefined
}

/** A cluster, user or context entry of a kubeconfig, with the file that it comes from. */
interface KubeconfigEntry {
  readonly file: string
  readonly title: string
  readonly values: Readonly<Record<string, unknown>>
}

type Kind = 'cluster' | 'user' | 'context'

const Items = z.array(z.looseObject({ name: z.string() })).nullish()
const Kubeconfig = z
  .object({ 'current-context': z.string().nullish(), clusters: Items, users: Items, contexts: Items })
  .nullable()

/** The supported keys in each kind of kubeconfig entry. All other keys are refused. */
const SUPPORTED_KEYS: Readonly<Record<Kind, string>> = {
  context: 'cluster user namespace extensions',
  cluster:
    'server certificate-authority certificate-authority-data tls-server-name insecure-skip-tls-verify disable-compression extensions',
  user: 'token tokenFile client-certificate client-certificate-data client-key client-key-data username password extensions',
}
const FILE_KEYS = ['certificate-authority', 'client-certificate', 'client-key', 'tokenFile']
const ADVICE: Readonly<Record<Kind, string>> = {
  context: 'remove it',
  cluster: 'remove it, or set providers.kubernetes.address to an API server that needs no proxy',
  user: 'put the token of a service account in a file, and set providers.kubernetes.token_file',
}

interface KubeconfigOptions {
  /** Default: `current-context`. */
  readonly context: string | undefined
  /** False if Muster's settings provide the credentials. The kubeconfig's user is then not read. */
  readonly needsUser: boolean
  /** Throws if a file that the kubeconfig refers to isn't safe for the agent to read as root. */
  readonly assertTrusted: (path: string) => void
}

/**
 * Reads one context from kubeconfig files. If several files define the same name, the first file wins.
 * Missing files are skipped.
 * @returns undefined if none of the files exists
 * @throws an error with a message for the operator. The message never contains secrets.
 */
export async function readKubeconfig(
  paths: readonly string[],
  { context: wanted, needsUser, assertTrusted }: KubeconfigOptions,
): Promise<KubeProfile | undefined> {
  const files = (await Promise.all(paths.map(readKubeconfigFile))).flat()
  if (files.length === 0) return undefined
  const find = (kind: Kind, name: string | undefined): KubeconfigEntry => {
    for (const { file, content } of files) {
      const found = content?.[`${kind}s`]?.find(item => item.name === name)
      if (found !== undefined) return toKubeconfigEntry(file, kind, found)
    }
    throw new Error(`${paths.join(':')} has no ${kind} ${quoteLine(name) ?? 'for its context'}`)
  }
  const name = wanted ?? files.map(({ content }) => content?.['current-context']).find(Boolean)
  if (!name)
    throw new Error(`${paths.join(':')} has no current-context; set providers.kubernetes.context`)
  const context = find('context', name)
  const cluster = find('cluster', getOptionalString(context, 'cluster'))
  const userName = needsUser ? getOptionalString(context, 'user') : undefined
  const user = userName === undefined ? undefined : find('user', userName)
  for (const item of user === undefined ? [cluster] : [cluster, user])
    for (const path of FILE_KEYS.flatMap(key => resolvePath(item, key) ?? [])) assertTrusted(path)
  return {
    server: getOptionalString(cluster, 'server'),
    namespace: getOptionalString(context, 'namespace'),
    tls: {
      ca: await readPem(cluster, 'certificate-authority'),
      serverName: getOptionalString(cluster, 'tls-server-name'),
      skipsVerify: cluster.values['insecure-skip-tls-verify'] === true,
      cert: user && (await readPem(user, 'client-certificate')),
      key: user && (await readPem(user, 'client-key')),
    },
    authorization: user && (await readAuthorizationHeader(user)),
  }
}

async function readKubeconfigFile(file: string) {
  const text = await readSmallFile(file).catch((failure: Error) => {
    if (!hasCode(failure.cause, 'ENOENT')) throw failure
  })
  if (text === undefined) return []
  try {
    return [{ file, content: Kubeconfig.parse(parse(text, { logLevel: 'error' })) }]
  } catch {
    // Don't pass on the parser's error, because it quotes lines of the file, which may contain secrets.
    throw new Error(`${file} is not a valid kubeconfig; "kubectl config view" shows why`)
  }
}

function toKubeconfigEntry(
  file: string,
  kind: Kind,
  found: Readonly<Record<string, unknown>>,
): KubeconfigEntry {
  const title = `${kind} ${quoteLine(String(found['name']))} in ${file}`
  const values: Record<string, unknown> = Object(found[kind])
  const known = SUPPORTED_KEYS[kind].split(' ')
  const other = Object.keys(values).find(key => values[key] && !known.includes(key))
  if (other !== undefined)
    throw new Error(`${title} has ${quoteLine(other)}, which Muster does not support; ${ADVICE[kind]}`)
  return { file, title, values }
}

function getOptionalString({ title, values }: KubeconfigEntry, key: string): string | undefined {
  const value = values[key] ?? ''
  if (typeof value !== 'string') throw new Error(`${key} of ${title} is not a string`)
  return value || undefined
}

/**
 * Returns the absolute path that is stored under `key` in a kubeconfig entry, or undefined if the key
 * isn't set. A relative path is resolved against the kubeconfig's directory.
 */
function resolvePath(item: KubeconfigEntry, key: string): string | undefined {
  const path = getOptionalString(item, key)
  return path && resolve(dirname(item.file), path)
}

async function readPem(item: KubeconfigEntry, key: string): Promise<string | undefined> {
  const data = getOptionalString(item, `${key}-data`)
  if (data !== undefined) return Buffer.from(data, 'base64').toString()
  const path = resolvePath(item, key)
  return path && (await readSmallFile(path))
}

async function readAuthorizationHeader(user: KubeconfigEntry): Promise<string | undefined> {
  const token = await readToken(resolvePath(user, 'tokenFile'), getOptionalString(user, 'token'))
  if (token !== undefined) return `Bearer ${token}`
  const name = getOptionalString(user, 'username')
  const password = getOptionalString(user, 'password') ?? ''
  return name && `Basic ${Buffer.from(`${name}:${password}`).toString('base64')}`
}
