import { printable, shell } from '../../base/tools/index.ts'
import { apiRequest, NotFoundError } from '../../cluster/api/index.ts'
import { parseReplicaNumber } from '../../host/supervisor/index.ts'
import { resolveHostName } from './member-name.ts'

/** A replica, identified by its host and its name on that host. */
export interface Replica {
  readonly node: string
  /**
   * The replica's name, such as `web.2`. The first replica on a host has the same name as the service.
   */
  readonly service: string
  /**
   * True if this is the first of several replicas on its host. Its name, such as `web`, is then
   * ambiguous, because it could mean either this replica or the whole service.
   */
  readonly hasOthers: boolean
}

/**
 * Finds the replica behind a server name of the form `HOST:PORT`, as load balancers use it, by asking
 * that host.
 * @returns undefined if `serverName` doesn't have that form
 * @throws NotFoundError if no service on the host uses the port
 */
export async function findReplica(socket: string, serverName = ''): Promise<Replica | undefined> {
  const [, host, port] = /^(.+):(\d+)$/.exec(serverName) ?? []
  const node = await resolveHostName({ socket }, host)
  if (node === undefined) return undefined
  const { services } = await apiRequest(socket, 'GET /v1/status', { node })
  const service = services.find(candidate => candidate.port === Number(port))?.name
  if (service === undefined)
    throw new NotFoundError(
      printable(
        `no service on ${node} currently uses port ${port}; ${shell`muster why ${serverName}`} shows what happened`,
      ),
    )
  const hasOthers = services.some(other => (parseReplicaNumber(service, other.name) ?? 0) > 1)
  return { node, service, hasOthers }
}
