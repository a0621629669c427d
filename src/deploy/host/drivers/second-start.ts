/**
 * Finds out which of the files that a release wrote when it started are written by every start. The services
 * are started once more, in a scratch layer without a network and without their data, until they have written
 * the same files. A generated key differs between the two starts, and so remains data.
 */
import { randomBytes } from 'node:crypto'
import { existsSync, statSync } from 'node:fs'
import { type Account, findSystemProgram, OOM_SCORES, poll, run } from '../../../base/tools/index.ts'
import { apiRequest } from '../../../cluster/api/index.ts'
import { buildSpawnCommand, makeServiceSpec } from '../../../host/supervisor/index.ts'
import { type FileEntry, isDatabaseName, isWithin, listFiles } from '../../../host/volumes/index.ts'
import {
  type ApplicationStorage,
  digestWrittenFiles,
  findLastLayer,
  findLayerData,
  listDeclaredPathsInRelease,
  listLayerDirectories,
  PROCESSES,
  saveRegeneratedFiles,
} from '../../../replicas/applications/index.ts'
import type { Release, ReleasedService } from '../../../replicas/applications/schema.ts'
import type { LocalTree } from '../../protocol/drivers/tree.ts'
import type { WritableLayers } from './writable-layers.ts'

interface Options {
  readonly storage: ApplicationStorage
  readonly layers: WritableLayers
  readonly user: Account
  readonly socket: string
  readonly signal: AbortSignal
  readonly onLine?: ((line: string) => unknown) | undefined
}

const FILES_MAX = 50_000
/** The second start gets twice as long as the files took to appear, within these limits. */
const WAIT = { msMin: 5_000, msMax: 60_000 }

/** @param tree the files of the release, which must be the one that is running */
export async function detectRegeneratedFiles(
  release: Release,
  tree: LocalTree,
  options: Options,
): Promise<void> {
  const { storage, layers, user, signal, onLine } = options
  const layer = findLastLayer(storage)
  if (layer === undefined || existsSync(`${layer}/regenerated.json`)) return
  const files = await listCandidates(layer, release)
  if (files.length === 0) return
  onLine?.('checking whether every start writes the same files')
  const tookMs =
    files.reduce((latest, { changedMs }) => Math.max(latest, changedMs), 0) -
    statSync(`${layer}/current`).mtimeMs
  const timeoutMs = Math.min(WAIT.msMax, Math.max(WAIT.msMin, 2 * tookMs))
  await using scratch = await layers.createScratchLayer(randomBytes(6).toString('hex'), tree, user)
  const directories = listLayerDirectories(scratch.path)
  const stop = new AbortController()
  const services = Object.entries(release.settings.services).filter(
    ([, each]) => each.writable_layer && !each.schedule,
  )
  const ended = Promise.allSettled(
    services.map(([name, service]) =>
      start(name, listCommands(service), scratch.path, {
        ...options,
        signal: AbortSignal.any([signal, stop.signal]),
      }),
    ),
  ).finally(() => stop.abort())
  const hasAll = async () => {
    const missing = new Set(files.map(({ path, bytes }) => `${bytes} ${path}`))
    for await (const { path, bytes } of listFiles(directories)) missing.delete(`${bytes} ${path}`)
    return missing.size === 0
  }
  try {
    await poll(hasAll, { pauseMs: 200, timeoutMs, signal: stop.signal })
  } finally {
    stop.abort()
    await ended
  }
  signal.throwIfAborted()
  await saveRegeneratedFiles(layer, await digestWrittenFiles(directories, files))
}

/** Lists the files that count as data so far, unless a database among them settles that there is data. */
async function listCandidates(layer: string, release: Release): Promise<FileEntry[]> {
  const found = await findLayerData(layer, release, listDeclaredPathsInRelease(release)[PROCESSES])
  const groups = found.filter(({ example }) => !isDatabaseName(example))
  const files: FileEntry[] = []
  for await (const entry of groups.length > 0 ? listFiles(listLayerDirectories(layer)) : [])
    if (
      entry.type === 'f' &&
      groups.some(({ path }) => isWithin(path, entry.path)) &&
      files.push(entry) === FILES_MAX
    )
      break
  return files
}

/** Lists a service's `before` steps and its command. A step that runs as root is left out. */
function listCommands({ before = [], command = [] }: ReleasedService): (string | string[])[] {
  const steps = [before]
    .flat()
    .flatMap(step => (typeof step === 'string' ? [step] : step.as_root ? [] : [step.command]))
  return [...steps, command]
}

async function start(
  service: string,
  commands: readonly (string | string[])[],
  writableLayer: string,
  { socket, signal }: Options,
): Promise<void> {
  const { application, user, cwd, env } = await apiRequest(socket, 'GET /internal/service-context', {
    service,
  })
  for (const command of commands) {
    const settings = {
      command,
      application,
      user,
      cwd,
      writableLayer,
      host_paths: [],
      env: { PORT: '8080', ...env },
    }
    const { file, args, options, killScope } = buildSpawnCommand(
      makeServiceSpec('second-start', [], settings),
      {
        oomScore: OOM_SCORES.build,
        cpuWeight: 10,
      },
    )
    await run(
      [
        findSystemProgram('setpriv'),
        '--pdeathsig',
        'KILL',
        findSystemProgram('unshare'),
        '--net',
        file,
        ...args,
      ],
      {
        env: options.env,
        signal,
        killSignal: 'SIGKILL',
        onLine: () => undefined,
        onExit: killScope,
      },
    )
  }
}
