/**
 * Finds the Kubernetes API server and the agent's credentials. The sources are tried in this order: the
 * settings, `KUBECONFIG`, the pod's service account, and `~/.kube/config`.
 */
import { isIPv6 } from 'node:net'
import { join } from 'node:path'
import {
  type Connection,
  readSmallFile,
  readTlsFiles,
  readToken,
  parseRemoteAddress,
} from '../../../base/outbound/index.ts'
import type { PoolContext, RegistryAccess } from '../provider.ts'
import { type KubeProfile, readKubeconfig } from './kubeconfig.ts'

const SERVICE_ACCOUNT = '/var/run/secrets/kubernetes.io/serviceaccount'

type Access = Pick<RegistryAccess, 'settings' | 'env'> & Partial<Pick<PoolContext, 'findTrustProblem'>>

/**
 * Returns the connection settings. Each call reads all files again, because tokens and certificates
 * rotate.
 * @throws an error with a message for the operator
 */
export async function connectToKubernetes(
  access: Access,
): Promise<Connection & { readonly namespace: string }> {
  const kubeSettings = access.settings.kubernetes ?? {}
  const profile = await readKubeProfile(access)
  const addresses = kubeSettings.address ?? (profile?.server === undefined ? [] : [profile.server])
  if (addresses.length === 0)
    throw new Error(
      'cannot find the API server, because no kubeconfig specifies one and the agent is not running in a pod; set providers.kubernetes.kubeconfig',
    )
  const endpoints = addresses.map(address => parseRemoteAddress(address, 6443, true))
  const configuredTls = await readTlsFiles(kubeSettings)
  const token = await readToken(kubeSettings.token_file)
  // Like kubectl, don't send the kubeconfig's credentials over a connection without TLS.
  const profileAuthorization = endpoints.every(({ usesTls }) => usesTls)
    ? profile?.authorization
    : undefined
  const authorization = token === undefined ? profileAuthorization : `Bearer ${token}`
  return {
    endpoints,
    secret: authorization === undefined ? undefined : { users: [], file: kubeSettings.token_file },
    tls: {
      ...profile?.tls,
      ...(configuredTls.ca !== undefined && { ca: configuredTls.ca, skipsVerify: false }),
      ...(configuredTls.cert !== undefined && { cert: configuredTls.cert, key: configuredTls.key }),
      ...(configuredTls.serverName !== undefined && { serverName: configuredTls.serverName }),
    },
    headers: { 'user-agent': 'muster', ...(authorization !== undefined && { authorization }) },
    namespace: profile?.namespace ?? 'default',
  }
}

async function readKubeProfile({
  settings,
  env,
  findTrustProblem,
}: Access): Promise<KubeProfile | undefined> {
  const { kubeconfig, context, address, token_file, cert_file } = settings.kubernetes ?? {}
  const needsUser = token_file === undefined && cert_file === undefined
  const named = kubeconfig === undefined ? env['KUBECONFIG']?.split(':').filter(Boolean) : [kubeconfig]
  if (named === undefined && context === undefined) {
    if (env['KUBERNETES_SERVICE_HOST'] !== undefined) return await readServiceAccount(env, needsUser)
    if (address !== undefined) return undefined // `~/.kube/config` may be for another cluster
  }
  const paths = named ?? [join(env['HOME'] ?? '/', '.kube/config')]
  // Only read files that untrusted users can't modify. A malicious kubeconfig could make the agent,
  // which runs as root, send any file on this host to an attacker's server.
  const assertTrusted = (path: string) => {
    const distrust = findTrustProblem?.(path)
    if (distrust !== undefined) throw new Error(distrust)
  }
  for (const path of paths) assertTrusted(path)
  const profile = await readKubeconfig(paths, { context, needsUser, assertTrusted })
  if (profile === undefined && (named ?? context) !== undefined)
    throw new Error(`the kubeconfig ${paths.join(':')} does not exist`)
  return profile
}

async function readServiceAccount(env: Access['env'], needsUser: boolean): Promise<KubeProfile> {
  const { KUBERNETES_SERVICE_HOST: host = '', KUBERNETES_SERVICE_PORT: port = '443' } = env
  const server = `https://${isIPv6(host) ? `[${host}]` : host}:${port}`
  const read = (name: string) =>
    readSmallFile(join(SERVICE_ACCOUNT, name)).catch((cause: Error) => {
      if (needsUser)
        throw new Error(`${cause.message}; set automountServiceAccountToken: true in the pod`, {
          cause,
        })
      return undefined
    })
  const token = needsUser ? await readToken(undefined, await read('token')) : undefined
  return {
    server,
    tls: { ca: await read('ca.crt') },
    namespace: env['POD_NAMESPACE'] ?? (await read('namespace'))?.trim(),
    authorization: token && `Bearer ${token}`,
  }
}
