/**
 * Offers to keep the files that an application wrote outside its volumes, and records the user's
 * decision in `muster.yaml`.
 */
import { existsSync } from 'node:fs'
import { posix } from 'node:path'
import { isMap } from 'yaml'
import { findBaseFile, readYamlDocument, writeYamlDocument } from '../options/application-files.ts'
import { type ApplicationSpec, toHostLabel, splitAnswer } from '../../application/index.ts'
import { formatBytes, joinNames } from '../../base/tools/index.ts'
import { type Remark, writtenPathText } from '../../deploy/index.ts'
import {
  compareImportance,
  listParentDirectories,
  isWithin,
  type WrittenPath,
} from '../../host/volumes/index.ts'
import { suggestDataSettings, PROCESSES } from '../../replicas/applications/index.ts'
import { ask, hasTerminal } from '../output/ask.ts'
import { printMessage } from '../output/output.ts'

/**
 * A report of the files written outside the volumes by one replica, or by all the processes on one
 * host.
 */
type WrittenFilesReport = Extract<Remark, { code: 'written-files' | 'written-files-found' }>
type Service = ApplicationSpec['services'][number]

const PATHS_SHOWN_MAX = 12
/**
 * Matches a path that is safe to write into `muster.yaml`. An application chooses its own file names,
 * and a compromised application must not be able to inject anything into that file.
 */
const PLAIN_PATH = /^(?!.*\.\.)[\w~./@+-]*\w$/

const CODE = /\.([cm]?[jt]sx?|py|rb|php|sh|jar)$/
const UPLOADS = /(^|\/)(uploads?|media|images?|avatars)(\/|$)/
const IMAGE = /\.(avif|gif|jpe?g|png|svg|webp)$/i

export function isAboutWrittenFiles<T extends Remark>(remark: T): remark is T & WrittenFilesReport {
  return remark.code === 'written-files' || remark.code === 'written-files-found'
}

/**
 * Returns true if a terminal is available, and all the reported files can be kept by editing
 * `muster.yaml`.
 */
export function canOfferToKeepFiles(
  found: readonly WrittenFilesReport[],
  application: ApplicationSpec,
): boolean {
  const canKeep = ({ host, paths, advice }: WrittenFilesReport) => {
    const service = application.services.find(({ name }) => name === advice?.service)
    if (service === undefined || advice?.loose.length !== 0) return false
    const hosts = service.hosts.map(toHostLabel)
    // Keeping the files pins the service to the host that reported them, so the service stops running
    // on any other host. Only offer that if the reporting host already runs the service, and if the
    // service has no volumes on other hosts.
    const mayPin =
      hosts.includes(host) && (hosts.length === 1 || !(service.data || service.settings.volumes))
    return mayPin && paths.every(({ path }) => PLAIN_PATH.test(path))
  }
  return (
    hasTerminal() && application.secondFile === undefined && found.length > 0 && found.every(canKeep)
  )
}

/**
 * Asks which of each service's files to keep, and updates `muster.yaml`. Call it only if
 * `canOfferToKeepFiles` returned true. Files are only kept from one host per service.
 * @returns the `--accept` tokens that let the next attempt continue without the files on the other
 *   hosts, or undefined if `muster.yaml` is unchanged
 * @throws UsageError after Ctrl-C
 */
export async function offerToKeepFiles(
  found: readonly WrittenFilesReport[],
  application: ApplicationSpec,
): Promise<string[] | undefined> {
  const file = findBaseFile()
  const document = readYamlDocument(file)
  const tokens: string[] = []
  for (const [name, serviceReports] of Map.groupBy(found, ({ advice }) => advice?.service)) {
    const settings = document.getIn(['services', name])
    const service = application.services.find(each => each.name === name)
    if (!isMap(settings) || service === undefined) return undefined
    const answer = await askWhichFilesToKeep(service, serviceReports)
    if (answer === undefined) return undefined
    const changes = await buildSettingChanges(
      application,
      service,
      serviceReports[0]?.replica ?? PROCESSES,
      answer,
    )
    for (const [key, list] of Object.entries(changes))
      settings.set(key, document.createNode([...new Set(list)], { flow: true }))
    if (answer.kept.length === 0) continue
    settings.delete('scale')
    tokens.push(...serviceReports.flatMap(({ host, token }) => (host === answer.host ? [] : token)))
  }
  writeYamlDocument(file, document)
  printMessage(`Your answer is now in ${file}, so remember to commit that file.`)
  return tokens
}

interface Answer {
  /** The host whose files are kept. */
  readonly host: string
  readonly kept: readonly WrittenPath[]
  readonly ephemeral: readonly WrittenPath[]
}

async function askWhichFilesToKeep(
  service: Service,
  found: readonly WrittenFilesReport[],
): Promise<Answer | undefined> {
  const { name, hosts } = service
  const sorted = found.flatMap(({ paths }) => paths).sort(compareImportance)
  const paths = [...Map.groupBy(sorted, ({ path }) => path).values()].flatMap(same => same.slice(0, 1))
  const labels = paths.map(formatPathWithSize)
  const more = labels.length > PATHS_SHOWN_MAX ? [`and ${labels.length - PATHS_SHOWN_MAX} more`] : []
  const risk = findRiskOfKeepingFiles(service, found)
  const choice = await ask({
    text: [
      `${name} has written these files on ${joinNames([...new Set(found.map(({ host }) => host))])}. The next release would start without them:`,
      ...[...labels.slice(0, PATHS_SHOWN_MAX), ...more].map(label => `  ${label}`),
      ...(risk ? [risk] : []),
      `Should Muster keep them? If so, Muster briefly stops the application and moves the files into a volume. Later deploys don't overwrite kept files.${hosts.length > 1 ? ` ${name} then runs on one host only.` : ''}`,
    ].join('\n'),
    choices: {
      all: 'Yes, keep all of them',
      some: 'Let me choose which to keep',
      discard: "No, these aren't data, and any deploy may delete them",
      none: 'Not now',
    },
    default: risk ? 'none' : more.length > 0 ? 'some' : 'all',
  })
  if (choice === 'none') return undefined
  const all = paths.map(({ path }) => path).join(' ')
  const chosen =
    choice !== 'some'
      ? choice === 'all'
        ? all
        : ''
      : await ask({
          text: 'Select the files to keep. Any deploy may DELETE the others, so deselect only what the application recreates by itself.',
          choices: Object.fromEntries(paths.map(({ path }, index) => [path, labels[index] ?? path])),
          isMany: true,
          default: all,
        })
  const kept = paths.filter(({ path }) => splitAnswer(chosen).includes(path))
  const holders = found.filter(each =>
    each.paths.some(({ path }) => splitAnswer(chosen).includes(path)),
  )
  const host = await askForHost(name, holders)
  return { host, kept, ephemeral: paths.filter(path => !kept.includes(path)) }
}

/**
 * Returns a warning if keeping the files isn't a safe default, or undefined if it is. The list of files
 * can't be trusted, because it comes from a host or an application that may be compromised.
 */
export function findRiskOfKeepingFiles(
  { name, hosts }: Pick<Service, 'name' | 'hosts'>,
  found: readonly Pick<WrittenFilesReport, 'host' | 'paths'>[],
): string | undefined {
  const isOwnCode = ({ path }: WrittenPath) =>
    CODE.test(path) && (existsSync(path) || /(^|\/)(dist|build)\//.test(path))
  const code = found.flatMap(({ paths }) => paths).find(isOwnCode)
  if (code !== undefined)
    return `${code.path} is part of your code. If you keep it, no deploy will replace it, even if an intruder changed it.`
  if (new Set(found.map(({ paths }) => paths.map(formatPathWithSize).join())).size > 1)
    return 'The replicas have different files, and Muster can keep the files of only one replica.'
  const [first = ''] = hosts.map(toHostLabel)
  return found.some(({ host }) => host === first)
    ? undefined
    : `If you keep them, ${found[0]?.host} will handle all requests for ${name}, and will also receive the credentials for any off-site backups.`
}

function formatPathWithSize(path: WrittenPath): string {
  return writtenPathText(path) + (path.bytes ? `, ${formatBytes(path.bytes)}` : '')
}

async function askForHost(service: string, holders: readonly WrittenFilesReport[]): Promise<string> {
  const labels = holders.map(({ host, paths }) => [
    host,
    `${host}: ${paths.slice(0, 3).map(formatPathWithSize).join('; ')}`,
  ])
  const choices: Record<string, string> = Object.fromEntries(labels)
  const first = holders[0]?.host ?? ''
  if (Object.keys(choices).length < 2) return first
  return await ask({
    text: `The application has written files on several hosts, and Muster can't merge them. Which host has the files that ${service} should keep? The other copies are saved as snapshots, which "muster backup --list" shows.`,
    choices,
    default: first,
  })
}

/**
 * Returns the full new value of each service setting that the user's answer changes. It may also ask
 * which of the kept directories to serve publicly.
 */
async function buildSettingChanges(
  { services }: ApplicationSpec,
  service: Service,
  replica: string,
  { host, kept, ephemeral }: Answer,
): Promise<Record<string, readonly string[]>> {
  const advise = (paths: readonly WrittenPath[]) =>
    suggestDataSettings(services, [service.name], replica, paths)
  const keep = advise(kept)?.keep ?? []
  const added = keep.filter(path => !Array.isArray(service.data) || !service.data.includes(path))
  // A kept directory often holds both uploads, which may be served publicly, and a database, which must
  // stay private. So also offer to serve only the subdirectory that holds the reported example file,
  // such as `data/uploads` for the file `data/uploads/a.jpg` in the kept directory `data`.
  const inside = kept.flatMap(({ path, example }) =>
    listParentDirectories(example).filter(
      each => posix.dirname(each) === path && PLAIN_PATH.test(each),
    ),
  )
  const candidates = [
    ...added,
    ...inside.map(path => posix.relative(service.settings.cwd ?? '.', path)),
  ]
  const examples = kept.map(({ example }) => posix.relative(service.settings.cwd ?? '.', example))
  const served = await askWhichDirectoriesArePublic(service.php, candidates, examples)
  return {
    ...(kept.length > 0 && { [replica === PROCESSES ? 'data' : 'volumes']: keep, hosts: [host] }),
    ...(served.length > 0 && { public_data: [...(service.publicData ?? []), ...served] }),
    ...(ephemeral.length > 0 && { ephemeral: advise(ephemeral)?.ephemeral ?? [] }),
  }
}

/**
 * Asks which of the directories that are kept as data should be publicly downloadable. By default,
 * Apache refuses to serve files from data directories.
 * @param root the directory that a `php` service serves. Nothing is asked for other services
 * @param examples one file from each path that is kept as data
 */
async function askWhichDirectoriesArePublic(
  root: string | undefined,
  candidates: readonly string[],
  examples: readonly string[],
): Promise<string[]> {
  if (root === undefined) return []
  const directories = candidates.filter(
    path => isWithin(root, path) && !path.startsWith('~') && !posix.basename(path).includes('.'),
  )
  if (directories.length === 0) return []
  // A name such as "uploads" isn't enough to publish a directory by default, because it may hold
  // private documents.
  const images = examples.filter(path => IMAGE.test(path))
  const likely = directories.filter(
    path => UPLOADS.test(path) && images.some(image => isWithin(path, image)),
  )
  const answer = await ask({
    text: 'Which of these directories contain files that anyone may download by URL, such as uploaded images? Never select a directory that contains a database or passwords. Links to files in the other directories will get a 403 error.',
    choices: Object.fromEntries(directories.map(path => [path, path])),
    isMany: true,
    default: likely.join(' '),
  })
  return splitAnswer(answer)
}
