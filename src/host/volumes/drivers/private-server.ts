/**
 * Runs a *private server*: a temporary database server without a network, so that no client can connect
 * to it and a malicious dump can't reach anything.
 */
import { randomUUID } from 'node:crypto'
import { createReadStream, readFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import * as z from 'zod'
import { Created, inspectContainer, listContainers } from '../../../base/docker/index.ts'
import {
  OOM_SCORES,
  poll,
  ProgramError,
  run,
  buildScriptCommand,
  streamOutput,
} from '../../../base/tools/index.ts'
import { formatMount, supportsSqlDump, parseMount } from '../mounts.ts'
import type { Engine } from '../schema.ts'
import { AppDirectory, revealPath } from './app-directory.ts'
import { hasFiles, listFiles } from './confined-files.ts'
import { renameOrDelete } from './rename-or-delete.ts'
import type { Volumes } from './application-volumes.ts'

/**
 * The settings of a database service that are needed to run it as a private server, without a network.
 */
export interface PrivateServer {
  readonly image: string
  readonly engine: Engine
  readonly command: readonly string[] | undefined
  readonly entrypoint: readonly string[] | undefined
  readonly user: string | undefined
  readonly env: Readonly<Record<string, string>>
  /** The service's `volumes`, in the format that Docker expects. */
  readonly volumes: readonly string[]
  /** The server counts as ready only when it listens on this port. */
  readonly port: number | undefined
  /** Default: 10 minutes. */
  readonly readyTimeoutMs: number | undefined
  /** Security options to add to Docker's `HostConfig`. */
  readonly security: object
  /** If true, the accounts get the passwords in `env`, because restored files may have earlier ones. */
  readonly setsPasswords?: boolean
}

/** The files that are mounted into a private server in place of one of its volumes. */
export interface ServerFiles {
  readonly volume: string
  readonly directory: AppDirectory | undefined
  /** True if the volume itself is mounted, rather than a separate directory. */
  readonly isLive: boolean
  /** The path of a dump to load into the empty directory. */
  readonly dump?: string
}

/** A running container, for `docker exec`. */
export interface Container {
  readonly socket: string
  readonly id: string
}

const LABEL = 'muster.private-server'
/**
 * The official database images run the scripts in this directory when they create a new database. The
 * scripts must not run again, because a dump already contains their results.
 */
const INIT_DIRECTORY = '/docker-entrypoint-initdb.d'
/**
 * Matches a file that exists exactly once in the data of a PostgreSQL, MySQL, MariaDB or MongoDB
 * server. If there are more of these files after a server has started, it created a new database
 * instead of using the existing data.
 */
const SERVER_MARKER = /(^|\/)(global\/pg_control|ibdata1|WiredTiger)$/
/**
 * Matches the header that the standard tools write at the start of a dump. A dump with such a header is
 * only complete if it also ends with a line that matches `DUMP_END`.
 */
const DUMP_START = /^-- (PostgreSQL database|(MySQL|MariaDB) dump|account: |databases$)/m
const DUMP_END = /^-- (end of the dump|PostgreSQL database (cluster )?dump complete|Dump completed)/m
const READY_MS_MAX = 600_000
/**
 * How long a server must keep listening before it counts as ready. A server can open its port before it
 * has read its files, and may still fail after that.
 */
const STABLE_MS = 2_000
const STOP_TIMEOUT_S = 120
const COMMAND_NOT_FOUND = 127

const Changes = z.array(z.object({ Path: z.string() })).nullable()

/** Returns the command that runs `postgres.sh` or `mysql.sh` in a database's container. */
export function buildDatabaseCommand(
  { socket, id }: Container,
  engine: Engine,
  ...args: string[]
): string[] {
  const script = buildScriptCommand(`${engine}.sh`, ...args)
  return ['docker', `--host=unix://${socket}`, 'exec', '--interactive', id, ...script]
}

/** Streams a dump of all databases of a running server. */
export function dumpRunningServer(container: Container, engine: Engine, signal: AbortSignal) {
  const command = buildDatabaseCommand(container, engine, 'dump')
  return streamOutput(io => run(command, { ...io, failure: 'the dump failed:' }), signal)
}

/**
 * Starts a private server on the given files, and streams a dump of all its databases. No other server
 * may be using the files.
 */
export async function* dumpWithPrivateServer(
  volumes: Volumes,
  server: PrivateServer,
  files: ServerFiles,
  signal: AbortSignal,
): AsyncGenerator<Buffer> {
  await using container = await startServer(volumes, server, [files], signal)
  yield* dumpRunningServer(container, server.engine, signal)
  await container.stop()
}

/**
 * Verifies that a database server can run on the given files, by starting a temporary server without a
 * network on them. If `files` includes a dump, verifies it by loading it into such a server.
 * @throws an error that explains the failure, including the server's last log lines if it didn't start
 */
export async function verifyDatabaseFiles(
  volumes: Volumes,
  server: PrivateServer,
  files: readonly ServerFiles[],
  signal: AbortSignal,
): Promise<void> {
  const loaded = files.find(({ dump }) => dump !== undefined)
  if (loaded !== undefined) return await loadDump(volumes, server, loaded, files, signal)
  const directories = files.flatMap(({ directory }) => directory ?? [])
  const areFilled = await Promise.all(directories.map(hasFiles))
  if (directories.length === files.length && !areFilled.includes(true)) return
  const markersBefore = await countDatabaseMarkerFiles(directories)
  await using container = await startServer(volumes, server, files, signal)
  const { engine, setsPasswords } = server
  const status =
    setsPasswords && supportsSqlDump(engine)
      ? await runForExitStatus(buildDatabaseCommand(container, engine, 'passwords'), signal)
      : 0
  await container.stop()
  const { Mounts } = await inspectContainer(volumes.docker, container.id)
  const anonymous = Mounts.filter(({ Name }) => /^[0-9a-f]{64}$/.test(Name))
  const changes = await volumes.docker.requestJson(
    'GET',
    `/containers/${container.id}/changes`,
    Changes,
  )
  const markers =
    (await countDatabaseMarkerFiles(directories)) +
    (await countDatabaseMarkerFiles(anonymous.map(({ Source }) => new AppDirectory(Source)))) +
    (changes ?? []).filter(({ Path }) => SERVER_MARKER.test(Path)).length
  if (markers > markersBefore)
    throw new Error(
      `${server.image} created a new, empty database instead of using the existing data. It may be looking for its files at another path`,
    )
  if (status !== 0 && status !== COMMAND_NOT_FOUND) await forcePasswords(volumes, server, files, signal)
}

/**
 * Removes all of the application's private servers and their anonymous volumes, including any that were
 * left behind by a killed process or a power loss.
 */
export async function removePrivateServers({ docker, application }: Volumes): Promise<void> {
  for (const { Id, Mounts } of await listContainers(docker, { label: [`${LABEL}=${application}`] })) {
    await docker.execute('DELETE', `/containers/${Id}`, { query: { force: 1 } })
    for (const { Name } of Mounts)
      if (/^[0-9a-f]{64}$/.test(Name)) await renameOrDelete({ deleteDockerVolume: Name, docker })
  }
}

/** MySQL only lets an account change a password if it knows the old one, or if all checks are turned off. */
async function forcePasswords(
  volumes: Volumes,
  server: PrivateServer,
  files: readonly ServerFiles[],
  signal: AbortSignal,
): Promise<void> {
  const unchecked = {
    command: [...(server.command ?? []), '--skip-grant-tables'],
    env: { ...server.env, MUSTER_SKIP_GRANTS: 'yes' },
  }
  await using container = await startServer(
    volumes,
    { ...server, ...(server.engine === 'mysql' && unchecked) },
    files,
    signal,
  )
  await run(buildDatabaseCommand(container, server.engine, 'passwords'), {
    signal,
    failure: 'the restored database has earlier passwords, and the current ones cannot be set:',
  })
  await container.stop()
}

async function loadDump(
  volumes: Volumes,
  server: PrivateServer,
  { volume, directory, dump = '' }: ServerFiles,
  files: readonly ServerFiles[],
  signal: AbortSignal,
): Promise<void> {
  if (!supportsSqlDump(server.engine))
    throw new Error(
      `the data for ${volume} is a SQL dump, but no PostgreSQL, MySQL or MariaDB server uses that volume`,
    )
  const { head, tail } = await readHeadAndTail(dump)
  const isCustom = head.startsWith('PGDMP')
  if (isCustom && server.engine !== 'postgres') throw new Error('the dump is from PostgreSQL')
  if (head.trim() === '' || (!isCustom && DUMP_START.test(head) && !DUMP_END.test(tail)))
    throw new Error('the dump is incomplete')
  // A dump of a whole server creates its databases. Any other dump goes into the database that the
  // image creates.
  const scope =
    !isCustom && /^(CREATE (DATABASE|ROLE) |-- account: |-- databases$)/m.test(head)
      ? 'server'
      : 'database'
  const env = buildEnvForLoadingDump(server.env, scope, head)
  await using container = await startServer(volumes, { ...server, env }, files, signal)
  const feed = (...args: string[]) =>
    run(buildDatabaseCommand(container, server.engine, ...args), {
      input: createReadStream(dump),
      signal,
      failure: `${server.image} cannot load the dump:`,
    })
  if (server.engine === 'postgres' && !isCustom && !/^CREATE ROLE /m.test(head)) await feed('roles')
  await feed('load', isCustom ? 'custom' : scope)
  await container.stop()
  // Settings only take effect at the next start, which must not be the real one if they are invalid.
  if (/^-- postgresql\.auto\.conf: /m.test(head))
    await (await startServer(volumes, server, files, signal)).stop()
  if (directory === undefined || !(await hasFiles(directory)))
    throw new Error(`${server.image} keeps its files outside the volume ${volume}`)
}

function buildEnvForLoadingDump(env: PrivateServer['env'], scope: 'server' | 'database', head: string) {
  const { POSTGRES_INITDB_WALDIR: _, ...others } = env
  const result: Record<string, string> = {}
  // The dump contains MD5 password hashes, which the official image rejects by default since PostgreSQL 14.
  if (head.includes(" PASSWORD 'md5")) result['POSTGRES_HOST_AUTH_METHOD'] = 'md5'
  // Loading the dump requires the root password, so generate the random password here instead of
  // letting the image do it.
  for (const [name, value] of Object.entries(others))
    if (name.endsWith('_RANDOM_ROOT_PASSWORD') && value)
      result[name.replace('RANDOM_', '')] = randomUUID()
    else if (name !== 'POSTGRES_DB_FILE' || scope === 'database') result[name] = value
  return scope === 'server' ? { ...result, POSTGRES_DB: 'postgres' } : result
}

/**
 * Starts a private server, and resolves once it is ready. Disposing of the result removes the
 * container.
 */
async function startServer(
  volumes: Volumes,
  server: PrivateServer,
  files: readonly ServerFiles[],
  signal: AbortSignal,
) {
  const { docker, dockerSocket: socket } = volumes
  await removePrivateServers(volumes)
  await volumes.admitBindMounts(server.volumes)
  const body = buildContainerOptions(volumes, server, files)
  const { Id: id } = await docker.requestJson('POST', '/containers/create', Created, { body })
  const container = {
    socket,
    id,
    stop: () =>
      docker.execute('POST', `/containers/${id}/stop`, { query: { t: STOP_TIMEOUT_S }, timeoutMs: 0 }),
    [Symbol.asyncDispose]: () => removePrivateServers(volumes),
  }
  try {
    await docker.execute('POST', `/containers/${id}/start`)
    if (await waitUntilReady(volumes, container, server, signal)) return container
    const lines: string[] = []
    const onLine = (line: string) => lines.push(line)
    await run(['docker', `--host=unix://${socket}`, 'logs', '--tail=8', id], { onLine })
    throw new ProgramError(`${server.image} failed to start with the supplied data:`, null, lines)
  } catch (failure) {
    await removePrivateServers(volumes)
    throw failure
  }
}

/**
 * Waits until a private server is ready.
 * @returns false if the server exits or doesn't become ready in time
 */
async function waitUntilReady(
  { docker }: Volumes,
  container: Container,
  { engine, port, readyTimeoutMs = READY_MS_MAX }: PrivateServer,
  signal: AbortSignal,
): Promise<boolean> {
  let listensSinceMs: number | undefined
  const pollState = async () => {
    const { Running, Pid } = (await inspectContainer(docker, container.id)).State
    if (!Running) return 'exited'
    const status = supportsSqlDump(engine)
      ? await runForExitStatus(buildDatabaseCommand(container, engine, 'ready'), signal)
      : COMMAND_NOT_FOUND
    if (status !== COMMAND_NOT_FOUND) return status === 0 && 'ready'
    // The database's client programs aren't available, so fall back to checking that the port is open.
    listensSinceMs =
      port === undefined || isListening(Pid, port) ? (listensSinceMs ?? Date.now()) : undefined
    return Date.now() >= (listensSinceMs ?? Infinity) + STABLE_MS && 'ready'
  }
  const result = await poll(pollState, { pauseMs: 300, timeoutMs: readyTimeoutMs + STABLE_MS, signal })
  signal.throwIfAborted()
  return result === 'ready'
}

function runForExitStatus(command: readonly string[], signal: AbortSignal): Promise<number | null> {
  return run(command, { signal }).then(
    () => 0,
    failure => (failure instanceof ProgramError ? failure.status : null),
  )
}

/** Returns true if anything in the network namespace of the process `pid` listens on the TCP port. */
function isListening(pid: number, port: number): boolean {
  const listener = new RegExp(`:${port.toString(16).padStart(4, '0')} 0+:0000 0A `, 'i')
  return ['tcp', 'tcp6'].some(table => {
    try {
      return listener.test(readFileSync(`/proc/${pid}/net/${table}`, 'utf8'))
    } catch {
      return false // The process has just exited, or the kernel has no IPv6.
    }
  })
}

function buildContainerOptions(volumes: Volumes, server: PrivateServer, files: readonly ServerFiles[]) {
  const binds = server.volumes.map(parseMount).flatMap(mount => {
    const serverFiles = files.find(({ volume }) => volumes.resolveMountSource(volume) === mount.volume)
    if (serverFiles?.directory && !serverFiles.isLive)
      return formatMount({ ...mount, volume: revealPath(serverFiles.directory) })
    if (serverFiles) return formatMount(mount)
    // This volume isn't being tested or dumped, and the real service may still be using it. Mount it
    // only if it holds configuration or certificates, and then only read-only.
    const isSetting = mount.isReadOnly || mount.target.startsWith('/etc/')
    if (!isSetting || mount.target.startsWith(INIT_DIRECTORY)) return []
    return formatMount({ ...mount, options: ['ro'] })
  })
  return {
    Image: server.image,
    Cmd: server.command,
    Entrypoint: server.entrypoint,
    User: server.user,
    Env: Object.entries(server.env).map(pair => pair.join('=')),
    Labels: { [LABEL]: volumes.application },
    Healthcheck: { Test: ['NONE'] },
    HostConfig: {
      Init: true,
      NetworkMode: 'none',
      Binds: binds,
      Tmpfs: { [INIT_DIRECTORY]: '' },
      OomScoreAdj: OOM_SCORES.build,
      LogConfig: { Type: 'json-file', Config: { 'max-size': '1m' } },
      ...server.security,
    },
  }
}

async function countDatabaseMarkerFiles(directories: readonly AppDirectory[]): Promise<number> {
  let count = 0
  for (const directory of directories)
    for await (const { path } of listFiles({ '': directory })) if (SERVER_MARKER.test(path)) count++
  return count
}

async function readHeadAndTail(path: string): Promise<{ head: string; tail: string }> {
  await using file = await open(path)
  const read = async (position: number, length: number) => {
    const { buffer, bytesRead } = await file.read(Buffer.alloc(length), 0, length, position)
    return buffer.toString('latin1', 0, bytesRead)
  }
  const { size } = await file.stat()
  return { head: await read(0, 2 ** 20), tail: await read(Math.max(0, size - 300), 300) }
}
