import { printable, shell } from '../../base/tools/index.ts'
import { apiRequest, NotFoundError } from '../../cluster/api/index.ts'
import { replicaNumber } from '../../host/supervisor/index.ts'
import { resolveHostName } from './member-name.ts'

/** A replica, by the name that it has on its host. */
export interface Replica {
  readonly node: string
  /** For example `web.2`. The first replica of a host has the name of the service. */
  readonly service: string
  /** True if `service` also stands for other replicas of this host. */
  readonly hasOthers: boolean
}

/**
 * Finds the replica that balancers call `HOST:PORT`, by asking that host.
 * @returns undefined if `name` has another form
 * @throws NotFoundError if no service of the host has the port
 */
export async function findReplica(socket: string, name = ''): Promise<Replica | undefined> {
  const [, host, port] = /^(.+):(\d+)$/.exec(name) ?? []
  const node = await resolveHostName({ socket }, host)
  if (node === undefined) return undefined
  const { services } = await apiRequest(socket, 'GET /v1/status', { node })
  const service = services.find(candidate => candidate.port === Number(port))?.name
  if (service === undefined)
    throw new NotFoundError(
      printable(
        `no service on ${node} currently uses port ${port}; ${shell`muster why ${name}`} shows what happened`,
      ),
    )
  const hasOthers = services.some(other => (replicaNumber(service, other.name) ?? 0) > 1)
  return { node, service, hasOthers }
}
