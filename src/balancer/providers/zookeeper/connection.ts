/**
 * Builds the connection to ZooKeeper from `providers.zookeeper`. No environment variables are read,
 * because ZooKeeper's own tools don't define any for the connection.
 */
import {
  hasTlsSettings,
  type RemoteAddress,
  type Credentials,
  readLogin,
  readTlsFiles,
  type SecretRecipients,
  type Tls,
  parseRemoteAddress,
} from '../../../base/outbound/index.ts'
import type { RegistryAccess } from '../provider.ts'

const PORT = 2181

export interface Ensemble {
  readonly endpoints: readonly RemoteAddress[]
  /** The prefix of all paths, such as `/prod`. Empty if there is no chroot. */
  readonly chroot: string
  readonly tls: Tls
  readonly login: Credentials | undefined
  readonly secret: SecretRecipients
}

/**
 * Reads the addresses, chroot and credentials of ZooKeeper from the settings. An address can be a whole
 * connect string, such as `zk1:2181,zk2:2181/prod`.
 * @throws an error with a message for the operator
 */
export async function readEnsembleSettings({ settings }: RegistryAccess): Promise<Ensemble> {
  const { zookeeper = {} } = settings
  const addresses = (zookeeper.address ?? ['127.0.0.1']).flatMap(text =>
    text.replace(/^zk:\/\//, '').split(','),
  )
  if (addresses.some(address => address.includes('://')))
    throw new Error(
      'providers.zookeeper.address must not include a scheme; set ca_file or server_name to enable TLS',
    )
  const endpoints = addresses.map(address =>
    parseRemoteAddress(address, PORT, hasTlsSettings(zookeeper)),
  )
  const [chroot = '', other] = new Set(endpoints.flatMap(({ prefix }) => prefix || []))
  if (other !== undefined)
    throw new Error(`providers.zookeeper.address has two chroots, ${chroot} and ${other}`)
  const secret = { users: ['zookeeper'], file: zookeeper.password_file }
  return {
    endpoints,
    chroot,
    secret,
    tls: await readTlsFiles(zookeeper),
    login: await readLogin(zookeeper),
  }
}
