/** The only code that deletes a volume. No route of an agent leads here, so the cluster key is not enough. */
import { poll, printable, run, UsageError } from '../../../base/tools/index.ts'
import { apiRequest } from '../../../cluster/api/index.ts'
import { databasePathsOf, listContainers, sizeOf } from '../../../host/supervisor/index.ts'
import {
  DATA_DIR,
  findStoredVolumes,
  readRelease,
  readRunning,
  readSaved,
  servicesOn,
  sourceOf,
} from '../../../replicas/applications/index.ts'
import type { StoredVolume } from '../../../replicas/applications/responses.ts'
import { pathsOf } from '../../../replicas/applications/schema.ts'
import { Repository } from '../../../replicas/backups/index.ts'
import { remove } from './disk.ts'
import { HostData } from './host-data.ts'
import { dropCopy } from './removed-data.ts'

interface Deletion {
  readonly socket: string
  readonly application: string
  readonly name: string
  /** Throws if the operator does not agree. */
  readonly confirm: (volume: StoredVolume, node: string) => Promise<void>
  readonly onLine: (line: string) => void
}

const ENGINE_MS_MAX = 30_000

/** Deletes a volume of this host, or a folder that is set aside. @throws UsageError before it deletes anything; the engine's errors */
export async function deleteVolume({
  socket,
  application,
  name,
  confirm,
  onLine,
}: Deletion): Promise<void> {
  if (process.getuid?.() !== 0) throw new UsageError('only root can delete a volume')
  if (name.startsWith('/'))
    throw new UsageError(`${name} is a path of the host, which Muster never deletes. Do that yourself`)
  const { stateDir, dockerSocket, ip, node } = await apiRequest(socket, 'GET /internal/application', {
    application,
  })
  const data = new HostData(stateDir, application, dockerSocket)
  const all = await findStoredVolumes(data, ip, AbortSignal.timeout(ENGINE_MS_MAX))
  const volume = all.find(each => each.name === name)
  if (volume === undefined)
    throw new UsageError(`${application} has no volume ${printable(name)} on ${node}`)
  assertUnused(volume, data)
  await confirm(
    {
      ...volume,
      bytes: volume.folder === undefined ? undefined : await sizeOf(volume.folder, 'bytes'),
    },
    node,
  )
  assertUnused(volume, data) // a deploy may have come meanwhile
  const { folder } = pathsOf(stateDir, application)
  if (volume.state === 'aside') return await remove(`${folder}/${name}`)
  if (volume.state === 'backups') {
    using _lock = await poll(() => new Repository(stateDir, application).lock(), { pauseMs: 300 })
    return await remove(`${folder}/${name}`)
  }
  const source = sourceOf(stateDir, application, name)
  await dropCopy(data, name)
  if (name === DATA_DIR) await run(['find', '-H', source, '-xdev', '-mindepth', '1', '-delete'])
  else await deleteInEngine(source, data, onLine)
  const { state, copy } = databasePathsOf(folder, source)
  await remove(state, copy, `${copy}.lock`)
}

function assertUnused(volume: StoredVolume, data: HostData): void {
  const { stateDir, application } = data
  const [{ complete, offers }, running] = [
    readSaved(stateDir, application),
    readRunning(stateDir, application),
  ]
  if (complete.length > 0 && running === undefined)
    throw new UsageError('the running release cannot be read, so nothing was deleted. Deploy first')
  for (const release of [
    running,
    ...offers.map(offer => readRelease(stateDir, application, offer.release)),
  ]) {
    const [service] = servicesOn(volume, data, release)
    if (service !== undefined)
      throw new UsageError(
        `${service} uses ${volume.name}${release === running ? '' : ' in a deploy that is not complete'}, so nothing was deleted. First deploy without that volume, or remove the application`,
      )
  }
}

/** The engine keeps a volume for as long as a stopped container has it. */
async function deleteInEngine(
  source: string,
  data: HostData,
  onLine: Deletion['onLine'],
): Promise<void> {
  const holders = await listContainers(data.engine, { volume: [source] })
  const running = holders.find(({ State }) => State.Running)
  if (running !== undefined)
    throw new UsageError(
      `the container ${running.Name.slice(1)} still runs on that volume, so nothing was deleted`,
    )
  await data.setContainersAside(
    [],
    { named: {}, moves: [], onLine },
    holders.map(({ Id }) => Id),
  )
  await data.engine.tell('DELETE', `/volumes/${source}`, { timeoutMs: 0 })
}
