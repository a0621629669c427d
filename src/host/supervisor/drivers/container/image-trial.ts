/** Tries a new image of a database. Its container has no published port, and not the service's name, so no client reaches it. */
import { type DockerClient, InspectedImage } from '../../../../base/docker/index.ts'
import { type Clock, poll } from '../../../../base/tools/index.ts'
import { LaunchError } from '../../errors.ts'
import { READY_TIMEOUT_MS } from '../../service-core.ts'
import { readinessOf, saysWhenReady, type ServiceSpec } from '../../spec.ts'
import { serverMountsOf } from '../../volumes.ts'
import { findFiles } from '../folders.ts'
import { checkReadiness } from '../readiness.ts'
import { cgroupParentOf } from './cgroup-parent.ts'
import { anonymousVolumesOf, dataInLayer, inspect, ipOf, LABELS } from './containers.ts'
import { aliasesOf, createOptions } from './create-options.ts'
import { createContainer } from './replica-containers.ts'

interface TrialDeps {
  readonly engine: DockerClient
  readonly clock: Clock
  readonly signal: AbortSignal
  /** Copies the container's output into the service's log, until it ends. */
  readonly follow: (id: string) => Promise<void>
  /** Runs the service's health check. @returns the problem, if there is one */
  readonly checkHealth: (id: string) => Promise<string | undefined>
}

/** A server can open its port before it has read its files. So it must stay up for this time. */
const STABLE_MS = 2_000
const STOP_S = 60
/** PostgreSQL, MySQL, MariaDB and MongoDB have one such file for each database server. */
const MARKER = /(^|\/)(global\/pg_control|ibdata1|WiredTiger)$/

/**
 * Resolves when the image has got ready on the files that are there, and has stopped again.
 * @param folders those of its volumes
 * @throws LaunchError, and the engine's errors
 */
export async function tryImage(
  service: ServiceSpec,
  folders: readonly string[],
  deps: TrialDeps,
): Promise<void> {
  const { engine, follow } = deps
  const spec = { ...service, name: `${service.name}-trial`, port: undefined, published: [], labels: {} }
  const before = await markersIn(folders)
  const body = createOptions(spec, { [LABELS.trial]: service.name }, await cgroupParentOf(spec, engine))
  // A health check can call the service by its name.
  const ExtraHosts = aliasesOf(service).map(name => `${name}:127.0.0.1`)
  const id = await createContainer(engine, spec, '', {
    ...body,
    HostConfig: { ...body.HostConfig, ExtraHosts },
  })
  let output: Promise<void> | undefined
  try {
    await engine.tell('POST', `/containers/${id}/start`)
    output = follow(id).catch(() => undefined)
    let problem = await untilStable(spec, id, deps)
    const t = problem === undefined ? STOP_S : Math.ceil(spec.stop.timeout / 1_000)
    await engine.tell('POST', `/containers/${id}/stop`, { query: { t }, timeoutMs: 0 })
    await output
    if (before.length > 0 && (await countMarkers(engine, id, folders)) > before.length)
      problem ??= 'it has made a new, empty database, because it looks for its files at another path'
    if (problem !== undefined && !deps.signal.aborted)
      throw new LaunchError(
        `${spec.image} does not work with the data that is there: ${problem}. No client has reached it`,
      )
  } finally {
    await engine.tell('DELETE', `/containers/${id}`, { query: { force: 1, v: 1 } })
    await output
  }
  deps.signal.throwIfAborted()
}

/** @returns the problem, if there is one */
async function untilStable(
  spec: ServiceSpec,
  id: string,
  deps: TrialDeps,
): Promise<string | undefined> {
  const { engine, clock, signal, checkHealth } = deps
  const target = readinessOf({
    ...spec,
    containerPort: spec.containerPort ?? (await serverPortOf(spec, engine)),
  })
  const stableMs = target?.kind === 'http' ? 0 : target ? STABLE_MS : spec.restart.stable
  let problem: string | undefined
  let readyAtMs: number | undefined
  const look = async () => {
    const container = await inspect(engine, id)
    const [{ Running, ExitCode }, ip = ''] = [container.State, ipOf(container)]
    if (!Running)
      problem = ExitCode === 0 && !target ? undefined : `it has ended with status ${ExitCode}`
    else if (saysWhenReady(spec)) problem = await checkHealth(id)
    else
      problem =
        target && (await checkReadiness({ ...target, ip }, { timeoutMs: 2_000, clock, signal })).problem
    readyAtMs = problem === undefined ? (readyAtMs ?? clock.nowMs()) : undefined
    return !Running || clock.nowMs() >= (readyAtMs ?? Infinity) + stableMs
  }
  await poll(look, {
    pauseMs: 200,
    timeoutMs: (spec.ready.timeout ?? READY_TIMEOUT_MS) + stableMs,
    clock,
    signal,
  })
  return problem
}

async function serverPortOf(spec: ServiceSpec, engine: DockerClient): Promise<number | undefined> {
  if (serverMountsOf(spec).length === 0) return undefined
  const { Config } = await engine.ask(
    'GET',
    `/images/${encodeURIComponent(spec.image ?? '')}/json`,
    InspectedImage,
  )
  return Object.keys(Config?.ExposedPorts ?? {}).map(port => Number.parseInt(port, 10))[0]
}

async function countMarkers(
  engine: DockerClient,
  id: string,
  folders: readonly string[],
): Promise<number> {
  const container = await inspect(engine, id)
  const inVolumes = await markersIn([
    ...folders,
    ...anonymousVolumesOf(container).map(({ Source }) => Source),
  ])
  const inLayer = (await dataInLayer(engine, container, { kept: [], ephemeral: [] })).flatMap(
    ({ files }) => files,
  )
  return inVolumes.length + inLayer.filter(path => MARKER.test(path)).length
}

async function markersIn(folders: readonly string[]): Promise<string[]> {
  const options = {
    tests: ['-maxdepth', '5'],
    isWanted: (path: string) => MARKER.test(path),
    countMax: 100,
  }
  return (await Promise.all(folders.map(folder => findFiles(folder, options)))).flat()
}
