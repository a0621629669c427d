/** The actions of `muster volumes`. */
import { type ApplicationSpec, findHost, toHostLabel } from '../../application/index.ts'
import {
  formatBytes,
  formatSpellingHint,
  printable,
  shell,
  UsageError,
} from '../../base/tools/index.ts'
import { apiRequest } from '../../cluster/api/index.ts'
import { deleteVolume, REPOSITORY_NAME } from '../../deploy/host/index.ts'
import { checkExportPath, checkImportPath, StoredData } from '../../deploy/index.ts'
import { normalizePath } from '../../host/volumes/index.ts'
import { createApplicationStorage, listVolumeUses } from '../../replicas/applications/index.ts'
import { APPLICATION_NAME } from '../../replicas/applications/schema.ts'
import { shortIdOf } from '../../replicas/backups/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { toSnapshotId } from '../options/snapshot-id.ts'
import { askForConfirmation } from '../output/confirmation.ts'
import { formatSize } from '../output/data-text.ts'
import { createInterruptSignal, printMessage, printMessageOrJson } from '../output/output.ts'
import { Terminal } from '../output/terminal.ts'
import { resolveTypedPath } from '../options/project-file.ts'
import { deploy } from './deploy.ts'

export interface VolumesOptions extends ApiOptions {
  readonly snapshot?: string
  readonly host?: string
  readonly yes?: boolean
}

/**
 * Runs `muster volumes export`, `import` or `delete` from the application's directory.
 * @throws UsageError before anything is changed
 */
export async function runVolumeAction(
  application: ApplicationSpec,
  options: VolumesOptions,
  [action, ...args]: readonly string[],
): Promise<void> {
  if (action === 'import') return await runImport(application, options, args)
  const { snapshot } = options
  if (action === 'export' && args.length !== 2)
    throw new UsageError('name a volume and a new directory, as in: muster volumes export db ../dump')
  if (action === 'delete' && args.length !== (snapshot === undefined ? 1 : 0))
    throw new UsageError('name either a volume or --snapshot, as in: muster volumes delete pgdata')
  const [typed = '', directory = ''] = args
  if (action === 'export') checkExportPath(directory)
  const snapshotId = snapshot === undefined ? undefined : toSnapshotId(snapshot)
  const { owner = application.name, volume } = splitVolumeName(typed)
  const destinations = selectDestinations(application, options)
  const host =
    options.host === undefined && destinations.length > 1
      ? undefined
      : toHostLabel(destinations[0] ?? '')
  using terminal = new Terminal(application, {})
  using data = await StoredData.connect(owner, destinations, terminal, createInterruptSignal())
  if (action === 'export') {
    const declaredOn = listVolumeUses(application.services).flatMap(use =>
      use.name === volume ? toHostLabel(use.host) : [],
    )
    const exported = await data.export(volume, directory, { snapshot: snapshotId, host, declaredOn })
    terminal.say(`exported ${exported}`)
    return printMessageOrJson(options, directory, { exported: volume, directory })
  }
  if (snapshotId !== undefined) {
    const found = await data.findSnapshot(snapshotId)
    const name = `the snapshot ${shortIdOf(found)}`
    if (found.copies.every(({ isOffsite }) => isOffsite) && !found.isPinned)
      throw new UsageError(
        `${name} is only in backup.repository. To delete it from there, run "restic forget"`,
      )
    await confirmDeletion(`${name} of ${found.volume}, size ${formatBytes(found.bytes)}`, options)
    await data.deleteSnapshot(found)
    return printMessageOrJson(options, `${name} was deleted from the hosts`, { deleted: found.id })
  }
  if (host === undefined && volume === REPOSITORY_NAME)
    throw new UsageError('each host has its own backups. Choose one with --host')
  const holder = host ?? (await data.findVolumeHost(volume))
  await confirmAndDelete(`${volume} of ${owner} on ${holder}`, volume, options, request =>
    data.deleteVolume(holder, request),
  )
}

/**
 * Deletes a volume on this host. The volume doesn't have to be declared in any `muster.yaml`.
 * @param typed the volume's name in the form `APPLICATION/VOLUME`
 */
export async function deleteLocalVolume(typed: string, options: VolumesOptions): Promise<void> {
  const { owner: application, volume } = splitVolumeName(typed)
  if (application === undefined)
    throw new UsageError(
      printable(shell`include the application name, as in: muster volumes delete ${`shop/${volume}`}`),
    )
  if (process.getuid?.() !== 0) throw new UsageError('only root can delete a volume')
  const { stateDir, dockerSocket, ip, node } = await apiRequest(
    resolveSocketPath(options),
    'GET /internal/application',
    { application },
  )
  const storage = createApplicationStorage(stateDir, application, dockerSocket)
  const context = {
    ip,
    signal: createInterruptSignal(),
    onLine: (line: string) => printMessage(printable(line)),
  }
  await confirmAndDelete(`${volume} of ${application} on ${node}`, volume, options, request =>
    deleteVolume(storage, request, context),
  )
}

async function runImport(
  application: ApplicationSpec,
  options: VolumesOptions,
  args: readonly string[],
): Promise<void> {
  if (args.length === 0 || args.length % 2 === 1)
    throw new UsageError('name a volume and a path, as in: muster volumes import uploads ./files')
  if ((options.snapshot ?? options.host) !== undefined)
    throw new UsageError(
      'an import does not accept --snapshot or --host. To restore a snapshot: muster restore --snapshot ID',
    )
  const uses = listVolumeUses(application.services)
  const archives = new Map<string, string>()
  for (let index = 0; index < args.length; index += 2) {
    const typed = args[index] ?? ''
    const path = resolveTypedPath(args[index + 1] ?? '')
    const volume = normalizePath(typed)
    const count = uses.filter(({ name }) => name === volume).length
    if (count === 0)
      throw new UsageError(
        printable(
          `no service in muster.yaml uses the volume ${volume}${formatSpellingHint(
            volume,
            uses.map(({ name }) => name),
          )}`,
        ),
      )
    if (archives.has(volume)) throw new UsageError(`the volume ${volume} was specified twice`)
    checkImportPath(path)
    archives.set(volume, path)
  }
  await deploy({ ...options, imports: Object.fromEntries(archives) }, application)
}

async function confirmAndDelete(
  description: string,
  name: string,
  options: VolumesOptions,
  requestDeletion: (request: {
    name: string
    isDryRun: boolean
  }) => Promise<{ bytes?: number | undefined }>,
): Promise<void> {
  const { bytes } = await requestDeletion({ name, isDryRun: true })
  const contents = name === REPOSITORY_NAME ? ', with all of its backups, even the pinned ones' : ''
  await confirmDeletion(`${description}${contents}, size ${formatSize(bytes)}`, options)
  await requestDeletion({ name, isDryRun: false })
  printMessageOrJson(options, `${printable(name)} was deleted`, { deleted: name })
}

async function confirmDeletion(description: string, { yes }: VolumesOptions): Promise<void> {
  printMessage(printable(description))
  if (!yes && !(await askForConfirmation('Delete it permanently?')))
    throw new UsageError('nothing was deleted. To delete it without being asked, add --yes')
}

/**
 * Splits a name such as `shop/data` into application and volume. Two kinds of name contain a slash but
 * are not split: the path of a bind mount, which starts with a slash, and `REPOSITORY_NAME`
 * (`backups/restic`).
 */
function splitVolumeName(typed: string): { owner?: string; volume: string } {
  const [, owner = '', volume = ''] = /^([^/]+)\/(.+)$/.exec(typed) ?? []
  const isQualified = APPLICATION_NAME.test(owner) && typed !== REPOSITORY_NAME
  return isQualified ? { owner, volume: normalizePath(volume) } : { volume: normalizePath(typed) }
}

function selectDestinations({ hosts }: ApplicationSpec, { host }: VolumesOptions): string[] {
  const all = hosts.map(({ destination }) => destination)
  if (host === undefined) return all
  const chosen = findHost(all, host)
  if (chosen === undefined) throw new UsageError(`--host: ${host} is not one of ${all.join(', ')}`)
  return [chosen]
}
