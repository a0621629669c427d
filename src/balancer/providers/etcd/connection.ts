/** Builds the connection to etcd from `providers.etcd` and the environment variables of etcdctl. */
import {
  hasTlsSettings,
  type Connection,
  type Credentials,
  readBooleanEnv,
  readLogin,
  readTlsFiles,
  parseRemoteAddress,
} from '../../../base/outbound/index.ts'
import type { RegistryAccess } from '../provider.ts'

const PORT = 2379

/**
 * Returns the endpoints, TLS options and headers for connecting to etcd.
 * @throws an error with a message for the operator if the configuration is invalid
 */
export async function buildEtcdConnection(access: RegistryAccess): Promise<Connection> {
  const { env, settings } = access
  const files = {
    ca_file: env['ETCDCTL_CACERT'],
    cert_file: env['ETCDCTL_CERT'],
    key_file: env['ETCDCTL_KEY'],
    ...settings.etcd,
  }
  if ((files.cert_file === undefined) !== (files.key_file === undefined))
    throw new Error('ETCDCTL_CERT and ETCDCTL_KEY must be set together')
  const skipsVerify = readBooleanEnv(env, 'ETCDCTL_INSECURE_SKIP_TLS_VERIFY')
  const usesTls =
    hasTlsSettings(files) ||
    skipsVerify === true ||
    readBooleanEnv(env, 'ETCDCTL_INSECURE_TRANSPORT') === false
  const hasSecret = (settings.etcd?.user ?? env['ETCDCTL_USER']) !== undefined
  return {
    secret: hasSecret ? { users: ['etcd'], file: settings.etcd?.password_file } : undefined,
    endpoints: chooseAddresses(access).map(address => parseRemoteAddress(address, PORT, usesTls)),
    tls: { ...(await readTlsFiles(files)), skipsVerify },
    // Without this header, an etcd member that is partitioned from the others keeps a watch open
    // without sending anything.
    headers: { 'grpc-metadata-hasleader': 'true' },
  }
}

/**
 * Returns the user name and password for etcd, or undefined if no user is configured.
 * `providers.etcd.user` takes precedence over `ETCDCTL_USER`.
 * @throws an error with a message for the operator if the password is missing or can't be read
 */
export async function readEtcdCredentials({
  env,
  settings,
}: RegistryAccess): Promise<Credentials | undefined> {
  const { ETCDCTL_USER: user, ETCDCTL_PASSWORD: password } = env
  if (user === undefined || settings.etcd?.user !== undefined) return await readLogin(settings.etcd)
  if (password !== undefined) return { user, password }
  const colon = user.indexOf(':')
  if (colon < 0) throw new Error('ETCDCTL_USER has no password; set ETCDCTL_PASSWORD')
  return { user: user.slice(0, colon), password: user.slice(colon + 1) }
}

function chooseAddresses({ env, settings }: RegistryAccess): readonly string[] {
  if (settings.etcd?.address !== undefined) return settings.etcd.address
  const endpoints = env['ETCDCTL_ENDPOINTS']
  // Report an error for the environment variables that Muster doesn't support. `ETCDCTL_ENDPOINT` and
  // `ETCDCTL_PEERS` belong to version 2 of etcd's API, and are ignored if `ETCDCTL_ENDPOINTS` is set.
  const others = ['DISCOVERY_SRV', ...(endpoints === undefined ? ['ENDPOINT', 'PEERS'] : [])]
  const other = others.find(name => env[`ETCDCTL_${name}`] !== undefined)
  if (other !== undefined)
    throw new Error(`ETCDCTL_${other} is not supported; set providers.etcd.address`)
  if (env['ETCDCTL_API'] === '2')
    throw new Error('ETCDCTL_API is 2, but Muster can only read keys stored with version 3 of the API')
  return endpoints?.split(',') ?? ['127.0.0.1']
}
