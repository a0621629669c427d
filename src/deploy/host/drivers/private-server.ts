/** Runs a service's database server on a folder, without a network. So no client reaches it, and a forged dump reaches nothing. */
import { randomUUID } from 'node:crypto'
import { Created } from '../../../base/docker/index.ts'
import { OOM_SCORES, poll, ProgramError, run } from '../../../base/tools/index.ts'
import {
  envOf,
  inspect,
  isWritable,
  LABELS,
  listContainers,
  plainPath,
  securityOptionsOf,
  withExec,
  wordsOf,
} from '../../../host/supervisor/index.ts'
import type { ReleasedService } from '../../../replicas/applications/schema.ts'
import { inDatabase } from '../../../replicas/backups/index.ts'
import type { HostData } from './host-data.ts'

export interface PrivateServer {
  readonly service: ReleasedService
  readonly method: 'postgres' | 'mysql'
  /** The service's volume, and the folder or the volume that takes its place. */
  readonly source: string
  readonly instead: string
}

/** The usual images run the scripts in this folder on a new database. A dump has their results already. */
const INIT_FOLDER = '/docker-entrypoint-initdb.d'
const READY_MS_MAX = 600_000
const STOP_S = 120
const NOT_FOUND = 127

/**
 * Calls `work` when the server is ready, and stops the server in order.
 * @param work gets a function that makes the command for a verb of the database's script
 * @throws an error with the server's last lines
 */
export async function withPrivateServer(
  data: HostData,
  server: PrivateServer,
  signal: AbortSignal,
  work: (commandFor: (...args: string[]) => string[]) => Promise<unknown>,
): Promise<void> {
  const { engine, socket } = data
  const { Id: id } = await engine.ask('POST', '/containers/create', Created, {
    body: optionsOf(server, data),
  })
  const commandFor = (...args: string[]) => inDatabase({ socket, id }, server.method, ...args)
  const runs = async () => (await inspect(engine, id)).State.Running
  // An image without the usual programs can still move as files.
  const isReady = () =>
    run(commandFor('ready'), { signal }).then(
      () => true,
      failure => failure instanceof ProgramError && failure.status === NOT_FOUND,
    )
  try {
    await engine.tell('POST', `/containers/${id}/start`)
    const hasEnded = await poll(async () => !(await runs()) || (await isReady()), {
      pauseMs: 300,
      timeoutMs: READY_MS_MAX,
      signal,
    })
    signal.throwIfAborted()
    if (!hasEnded || !(await runs())) {
      const lines: string[] = []
      await run(['docker', `--host=unix://${socket}`, 'logs', '--tail=8', id], {
        onLine: line => lines.push(line),
      })
      throw new ProgramError(`${server.service.image} does not start on that data:`, null, lines)
    }
    await work(commandFor)
    await engine.tell('POST', `/containers/${id}/stop`, { query: { t: STOP_S }, timeoutMs: 0 })
  } finally {
    await removePrivateServers(data)
  }
}

/** Returns a service whose image makes an empty server that takes a dump. @param head the beginning of that dump */
export function forLoading(service: ReleasedService, head: string): ReleasedService {
  const own = Object.entries(envOf(service)).flatMap(([name, value]) => {
    if (name === 'POSTGRES_DB_FILE' || name === 'POSTGRES_INITDB_WALDIR') return []
    // The load needs root. Its password stays a random one.
    return [
      name.endsWith('_RANDOM_ROOT_PASSWORD') && value
        ? [name.replace('RANDOM_', ''), randomUUID()]
        : [name, value],
    ]
  })
  // From PostgreSQL 14 on, the image refuses such passwords by default.
  const method = head.includes(" PASSWORD 'md5") && { POSTGRES_HOST_AUTH_METHOD: 'md5' }
  return { ...service, env: { ...method, ...Object.fromEntries(own), POSTGRES_DB: 'postgres' } }
}

/** Also removes one that a power loss has left. */
export async function removePrivateServers({ engine, application }: HostData): Promise<void> {
  for (const { Id } of await listContainers(engine, { label: [`${LABELS.trial}=${application}`] }))
    await engine.tell('DELETE', `/containers/${Id}`, { query: { force: 1, v: 1 } })
}

function optionsOf({ service, source, instead }: PrivateServer, { application }: HostData) {
  const { image, command, entrypoint, user, volumes = [], no_new_privileges } = service
  // The service may still run on its other volumes. So this server gets only their settings and certificates.
  const binds = volumes.flatMap(line => {
    const [own = '', target = ''] = line.split(':').map(plainPath)
    if (own === source) return `${instead}:${target}`
    return !target.startsWith(INIT_FOLDER) && (!isWritable(line) || target.startsWith('/etc/'))
      ? `${own}:${target}:ro`
      : []
  })
  return {
    Image: image,
    Cmd: command && withExec(wordsOf(command)),
    Entrypoint: entrypoint && wordsOf(entrypoint),
    User: user === undefined ? undefined : String(user),
    Env: Object.entries(envOf(service)).map(pair => pair.join('=')),
    Labels: { [LABELS.trial]: application },
    Healthcheck: { Test: ['NONE'] },
    HostConfig: {
      Init: true,
      NetworkMode: 'none',
      Binds: binds,
      Tmpfs: { [INIT_FOLDER]: '' },
      OomScoreAdj: OOM_SCORES.build,
      LogConfig: { Type: 'json-file', Config: { 'max-size': '1m' } },
      ...securityOptionsOf({ application, no_new_privileges }),
    },
  }
}
