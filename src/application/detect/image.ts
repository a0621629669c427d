/**
 * Creates services from a Dockerfile. The detected framework is only used to determine what the
 * application needs.
 */
import { posix } from 'node:path'
import { isWithin } from '../../host/volumes/index.ts'
import { type DraftConfig, type ImageConfig, type Service, unlessEmpty } from './draft.ts'
import type { DetectedApp } from './plan.ts'
import { python } from './languages.ts'
import { limitReplicasIfStateful, askMigrationCommand, resolveDatabaseEnvAndData } from './needs.ts'
import { addWorkers, DATA_COMMENT, readProcfile } from './repository-parts.ts'
import { extractInstructions } from './project.ts'

interface Image {
  readonly ports: readonly number[]
  readonly volumes: readonly string[]
  /** Undefined if Docker couldn't inspect the image. */
  readonly config: ImageConfig | undefined
}

/**
 * Uses Docker to determine the ports, volumes and configuration of a Dockerfile's image. Only the
 * instructions that set metadata are built, so none of the repository's commands run. If that fails,
 * falls back to the literal ports and paths in the last stage, which serve as defaults for questions.
 */
export async function inspectDockerfile(
  dockerfile: string,
  target: string | undefined,
  { client }: DraftConfig,
): Promise<Image> {
  const stages = extractStageMetadata(dockerfile, target)
  const config = await client.docker?.image(stages.join(''))
  const written = (key: string, pattern: RegExp) =>
    extractInstructions(stages.at(-1) ?? '', key)
      .join(' ')
      .match(pattern) ?? []
  const ports = config ? Object.keys(config.ExposedPorts ?? {}) : written('EXPOSE', /\d+(\/udp)?/g)
  return {
    ports: ports.filter(port => !port.endsWith('udp')).map(port => Number.parseInt(port, 10)),
    volumes: (config ? Object.keys(config.Volumes ?? {}) : written('VOLUME', /\/[\w./-]+/g)).filter(
      path => path !== '/tmp',
    ),
    config,
  }
}

/** Returns the metadata instructions of each build stage, up to and including `target`. */
function extractStageMetadata(dockerfile: string, target?: string): string[] {
  const lines = extractInstructions(dockerfile, 'FROM|ARG|ENV|EXPOSE|WORKDIR|VOLUME|CMD|ENTRYPOINT')
  const all = lines.join('\n').split(/^(?=\s*FROM)/im)
  return all.slice(
    0,
    all.findIndex(stage => target && /^.* AS +(\S+)/i.exec(stage)?.[1] === target) + 1 || undefined,
  )
}

export async function addDockerfileService(
  part: DetectedApp,
  dockerfile: string,
  draft: DraftConfig,
): Promise<void> {
  const { project, plan } = part
  const text = project.root.readText(dockerfile)
  const { ports, volumes: declared, config } = await inspectDockerfile(text, undefined, draft)
  const web: Service = { build: { dockerfile } }
  draft.addService('web', web)
  const port = await draft.ask(
    {
      text: "The Dockerfile doesn't EXPOSE exactly one port. On which port does the container serve HTTP? Muster also passes that number to the container as $PORT.",
      default: String(ports.find(each => each !== 443) ?? 8080),
      check: answer => (/^\d{1,5}$/.test(answer) ? undefined : 'Write a number'),
    },
    ports.length !== 1,
  )
  const imageEnv = Object.fromEntries((config?.Env ?? []).map(pair => pair.split(/=(.*)/s)))
  const needs = await resolveDatabaseEnvAndData('web', part, draft, imageEnv)
  const dataDir = declared[0] ?? '/data'
  const texts = Object.entries({
    ...(part.language === python && { FORWARDED_ALLOW_IPS: '*' }),
    ...needs.env,
  })
  const env = unlessEmpty(
    Object.fromEntries(texts.map(([name, value]) => [name, value.replace('${DATA_DIR}', dataDir)])),
  )
  const volumeDirectories = [
    ...declared,
    ...(texts.some(([, value]) => value.includes('${DATA_DIR}')) ? [dataDir] : []),
  ]
  const directories = await chooseVolumeDirectories(
    needs.data ?? [],
    volumeDirectories,
    config,
    text,
    draft,
  )
  const volumes = unlessEmpty(
    directories.map(directory => `${draft.chooseVolumeName(directory)}:${directory}`),
  )
  const { web: command, release } = readProcfile(project)
  // Don't propose a migration command if the image has an entrypoint, because such images often run
  // their own migrations.
  const likely = /^\s*ENTRYPOINT\b|^\s*CMD.*migrat/im.test(text)
    ? undefined
    : [plan.check, plan.migration].filter(Boolean).join(' && ')
  const migration = await askMigrationCommand('web', part, needs.database, release ?? likely, draft)
  draft.comment(
    'web',
    'pre_deploy',
    plan.check && "This command first checks the framework's settings, and fails if they are unsafe.",
  )
  if (plan.check && !migration?.includes(plan.check)) await draft.warn(debugModeWarning(part))
  const hasOnlyEntrypoint = /^\s*ENTRYPOINT\b/im.test(text) && !/^\s*CMD\b/im.test(text)
  Object.assign(web, {
    command: /^\s*(CMD|ENTRYPOINT)\b/im.test(text) ? undefined : wrapInShellIfNeeded(command),
    port: Number(port),
    pre_deploy: wrapInShellIfNeeded(migration),
    domains: [draft.site.domain],
    ready: { tcp: true },
    volumes,
  })
  draft.comment('web', 'volumes', DATA_COMMENT)
  if (volumes === undefined) limitReplicasIfStateful('web', part, needs.database, draft)
  web['env'] = env
  const workerOf = (line: string) => ({
    build: { dockerfile },
    // If the image has an ENTRYPOINT but no CMD, the entrypoint starts the web server, and would
    // receive the worker's command as its arguments. In that case, replace the entrypoint instead of
    // the command.
    [hasOnlyEntrypoint ? 'entrypoint' : 'command']: wrapInShellIfNeeded(line),
    volumes: volumes && [...volumes],
    data: volumes && true,
    env,
  })
  addWorkers(part, undefined, workerOf, draft)
}

/**
 * Returns the directories in the container that need a volume.
 * @param paths The application's data paths, which may be relative to the image's working directory.
 * @param known The directories that get a volume in any case.
 */
async function chooseVolumeDirectories(
  paths: readonly string[],
  known: readonly string[],
  config: ImageConfig | undefined,
  dockerfile: string,
  draft: DraftConfig,
): Promise<string[]> {
  const written = [...dockerfile.matchAll(/^\s*WORKDIR\s+(\/\S*)/gim)].at(-1)?.[1]
  const workdir = config?.WorkingDir || written || '/'
  const directories = new Set(known)
  for (const path of paths) {
    const directory = posix.resolve('/', workdir, posix.extname(path) ? posix.dirname(path) : path)
    if (known.some(own => isWithin(own, directory))) continue
    if (isWithin(directory, workdir))
      await draft.warn(
        `${path} is in the same directory as the code in the image, so it cannot be stored in a volume. Move it into a directory of its own, or deploy with --from code.`,
      )
    else directories.add(directory)
  }
  return [...directories]
}

export function debugModeWarning({ name, plan }: DetectedApp): string {
  return `DEBUG may be on in this ${name} image. To check its settings at every deploy, use this pre_deploy command: ${plan.check}`
}

/**
 * Wraps a command in `sh -c` if it uses shell syntax, because a container runs its command without a
 * shell.
 */
function wrapInShellIfNeeded(line: string | undefined): string | string[] | undefined {
  return line && /[$&|;<>]/.test(line) ? ['sh', '-c', line] : line
}
