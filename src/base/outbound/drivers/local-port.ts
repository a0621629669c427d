/**
 * Checks which user owns a local port before a secret is sent to it without TLS. If the real server
 * isn't listening, any user on the host could listen on its port and steal the secret.
 */
import { stat } from 'node:fs/promises'
import type { Socket } from 'node:net'
import { networkInterfaces } from 'node:os'
import { canonicalIp, findAccount, findListenerUids } from '../../tools/index.ts'

/**
 * Specifies which local users may receive a token or password. Root and the agent's own user are always
 * allowed.
 */
export interface SecretRecipients {
  /** The system users under which the server usually runs, such as `consul`. */
  readonly users: readonly string[]
  /**
   * The file that holds the secret. The file's owner is trusted, because the owner can read the secret
   * anyway. Undefined if the secret comes from an environment variable or a kubeconfig.
   */
  readonly file: string | undefined
}

/**
 * A cache of user names, because each lookup starts two processes and blocks the agent while they run.
 */
const namesByUid = new Map<number, string | undefined>()

/**
 * Checks whether the peer of a connected socket may receive a secret.
 * @returns the reason why it may not, as a phrase that follows the peer's address in a message.
 *   Undefined if the peer is trusted or is on another host
 */
export async function findUntrustedPeerReason(
  socket: Socket,
  secret: SecretRecipients,
): Promise<string | undefined> {
  const { remoteAddress: ip, remotePort: port, localAddress, localPort } = socket
  if (ip === undefined || port === undefined || localPort === undefined) return 'closed the connection'
  if (!mayBeThisHost(ip, localAddress ?? ip)) return undefined
  for (const uid of await findListenerUids({ ip, port }, localPort)) {
    if (uid === 'unknown') return 'has stopped listening'
    if (uid === 0 || uid === process.geteuid?.() || uid === (await readOwnerUid(secret.file))) continue
    if (!namesByUid.has(uid)) namesByUid.set(uid, findAccount(String(uid))?.name)
    const user = namesByUid.get(uid) ?? String(uid)
    if (secret.users.includes(user)) continue
    const file = secret.file ?? 'a token_file or password_file'
    return `belongs to the user ${user}, so Muster does not send it a token or password. If you trust that user, make them the owner of ${file}, or use TLS with certificate verification`
  }
  return undefined
}

function mayBeThisHost(remoteIp: string, localIp: string): boolean {
  const plain = (ip: string) => canonicalIp(ip.replace(/%.*/, '')) ?? ip
  const remote = plain(remoteIp)
  const local = plain(localIp)
  if (remote === local || /^127\.|^::1$/.test(remote)) return true
  const hostIps = Object.values(networkInterfaces()).flatMap((all = []) =>
    all.map(({ address }) => plain(address)),
  )
  // `hostIps` can be incomplete, because `networkInterfaces` omits interfaces that have no link
  // (carrier). If the socket's local address is missing from the list, it belongs to such an interface,
  // and a connection from an interface without a link cannot have left this host.
  return hostIps.includes(remote) || !hostIps.includes(local)
}

async function readOwnerUid(file: string | undefined): Promise<number | undefined> {
  return file === undefined ? undefined : (await stat(file).catch(() => undefined))?.uid
}
