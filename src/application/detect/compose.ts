/**
 * Converts the output of `docker compose config` to Muster services. Every Compose key is either
 * supported or reported to the user as left out.
 */
import { posix } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { joinNames, messageOf, shellQuote, UsageError } from '../../base/tools/index.ts'
import { isWithin, parseMount } from '../../host/volumes/index.ts'
import { collectStrings } from '../file/file.ts'
import {
  listServiceAliases,
  buildServiceEnvs,
  buildComposeEnvFile,
  resolveComposeSecret,
  buildSecretsPattern,
} from './compose-env.ts'
import { copyComposeFile } from './compose-input.ts'
import {
  findKnownBackingService,
  type ComposeService,
  type ComposeModel,
  type Mount,
  unescapeDollars,
} from './compose-model.ts'
import { type Docker, type DraftConfig, type Service, unlessEmpty, splitAnswer } from './draft.ts'
import { inspectDockerfile } from './image.ts'
import { askDomains } from './repository-parts.ts'
import type { Project } from './project.ts'
import { toProductionValue } from './variables.ts'

/** Matches commands that start a development server. */
export const DEV_SERVER_COMMAND =
  /\b(run\W+dev|(yarn|pnpm|next|nuxt|astro)\W+dev|ng\W+serve|runserver|nodemon)\b|--reload\b/
const DEV_TOOL_IMAGES =
  /adminer|pgadmin|phpmyadmin|mailhog|mailpit|mailcatcher|maildev|mongo-express|redis-?(commander|insight)/
/** Matches the images of proxies and related tools whose job Muster does itself. */
const PROXY_IMAGES =
  /(^|\/)(traefik|nginx-proxy|acme-companion|certbot|caddy-docker-proxy|watchtower)(:|$)/
const NON_HTTP_PORTS = [22, 25, 53, 443, 465, 587, 993, 1433, 2222, 8443, 9092, 9229, 9230, 25565]
/**
 * Matches the Compose keys that aren't reported as left out, either because other functions convert
 * them or because Muster doesn't need them.
 */
const HANDLED_KEYS =
  /^(x-.*|environment|env_file|ports|expose|volumes|secrets|configs|depends_on|container_name|hostname|networks|tty|stdin_open|logging|develop)$/
/**
 * Matches unsupported Compose keys that a service can work without, so they get a note instead of a
 * warning.
 */
const HARMLESS_KEYS =
  /^(init|platform|shm_size|tmpfs|ulimits|read_only|cap_drop|security_opt|mem_reservation|healthcheck\..*|build\.cache.*|deploy\..*)$/

/** A Compose service that is being converted, together with the context needed to convert it. */
interface ServiceConversion {
  readonly name: string
  readonly keys: ComposeService
  readonly project: Project
  readonly draft: DraftConfig
}

/**
 * Returns each combination of Compose files that defines an application.
 * @param hasNoOtherSource True if the repository has nothing else that could be deployed. Files that only
 *   define databases or development tools are then returned too.
 */
export async function findComposeSources(
  project: Project,
  hasNoOtherSource: boolean,
  draft: DraftConfig,
) {
  const all = project
    .list()
    .filter(name => /^(docker-)?compose([.-][\w.-]+)?\.ya?ml$/.test(name) && !project.isLink(name))
  const base = all.find(name => /compose\.ya?ml$/.test(name))
  const sources = []
  for (const name of all.toSorted((a, b) => a.length - b.length))
    try {
      const read = async (files: string[]) =>
        Object.values((await readRawModel(files, project, draft)).services ?? {})
      const isStandalone =
        name === base ||
        (!name.includes('override') &&
          (await read([name]).catch(() => [{} as ComposeService])).every(
            ({ image, build }) => image ?? build,
          ))
      const files = isStandalone || base === undefined ? [name] : [base, name]
      const services = (await read(files)).filter(keys => keys['profiles'] === undefined)
      const builds = services.some(({ build }) => build)
      const label =
        files.join(' with ') + (builds ? '' : ' (runs published images instead of this code)')
      const isForDevelopment =
        /dev|local|test|\bci\b/.test(name) || services.some(keys => isDevelopmentService(keys, project))
      if (
        hasNoOtherSource ||
        services.some(keys => !findKnownBackingService(keys) && !DEV_TOOL_IMAGES.test(keys.image ?? ''))
      )
        sources.push({ files, label, builds, isForDevelopment })
      else draft.notes.add(`${name} is not used, because it defines no application.`)
    } catch (cause) {
      if (hasNoOtherSource && name === (base ?? all[0])) throw cause
      draft.notes.add(`${name} is not used, because ${messageOf(cause)}`)
    }
  // Compose always merges the override file into the base file. The base file alone is therefore only
  // offered if the override file is meant for development.
  const isMerged = sources.some(
    ({ files, isForDevelopment }) => files[1]?.includes('override') && !isForDevelopment,
  )
  return sources.filter(({ files }) => !isMerged || files.join() !== base)
}

function isDevelopmentService(
  { image = '', build, command, volumes = [] }: ComposeService,
  project: Project,
): boolean {
  return (
    DEV_TOOL_IMAGES.test(image) ||
    (build !== undefined && volumes.some(mount => mountsSourceCode(mount, project))) ||
    build?.target?.startsWith('dev') === true ||
    DEV_SERVER_COMMAND.test(collectStrings(command).join(' '))
  )
}

function mountsSourceCode({ source = '' }: Mount, project: Project): boolean {
  return (
    source.startsWith('.') &&
    (/^\.$|\/(src|app)$/.test(source) ||
      project
        .forDirectory(source)
        .findFirstExisting('Dockerfile', 'package.json', 'requirements.txt') !== undefined)
  )
}

function resolveDockerfilePath({
  context = '.',
  dockerfile = 'Dockerfile',
}: NonNullable<ComposeService['build']>): string {
  return posix.join(context, dockerfile)
}

/**
 * Returns the Compose model without interpolating variables. Its keys are reliable, but its values may
 * still contain variables.
 */
async function readRawModel(
  files: readonly string[],
  project: Project,
  { client }: DraftConfig,
): Promise<ComposeModel> {
  if (client.docker === undefined)
    throw new UsageError(`only Docker can read ${files[0]}, and it is not installed on your machine`)
  return (await client.docker.compose(
    files.map(file => copyComposeFile(project, file)),
  )) as ComposeModel
}

/**
 * Converts the services in the Compose files and adds them to the draft.
 * @throws UsageError
 */
export async function addComposeServices(
  project: Project,
  files: readonly string[],
  draft: DraftConfig,
): Promise<void> {
  const rawModel = await readRawModel(files, project, draft)
  const names = await chooseServices(rawModel.services ?? {}, draft)
  const only = ({ services = {} }: ComposeModel) =>
    Object.fromEntries(Object.entries(services).filter(([name]) => names.includes(name)))
  const required =
    collectStrings(rawModel)
      .join()
      .match(/(?<=\$\{)\w+(?=:?\?)/g) ?? []
  const envFile = await buildComposeEnvFile(
    project,
    { ...rawModel, services: only(rawModel) },
    required,
    draft,
  )
  // Remove `env_file` from the copies that Compose gets. Otherwise, Compose would fail if the
  // repository only has an example of that file, and a malicious repository could make it read any file
  // on the user's machine.
  const copies = files.map(file => copyComposeFile(project, file, 'env_file'))
  const model = (await (draft.client.docker as Docker).compose(copies, envFile)) as ComposeModel
  const services = only(model)
  const envs = await buildServiceEnvs(project, services, rawModel, draft)
  const readings = Object.entries(services).map(([name, keys]) => ({ name, keys, project, draft }))
  for (const reading of readings)
    draft.services[reading.name] = {
      ...(await convertSettings(reading, envs[reading.name] ?? {})),
      ...(await convertVolumesAndSecrets(reading, model)),
    }
  for (const [name, volume] of Object.entries(model.volumes ?? {}))
    if (volume?.external || volume?.driver_opts)
      await draft.warn(`The volume ${name} will start empty on the host.`)
  const shared = Object.values(services).flatMap(({ volumes = [] }) =>
    volumes.flatMap(({ type, source = '' }) =>
      type === 'bind' && !draft.client.isTracked(source) ? source : [],
    ),
  )
  for (const path of new Set(shared))
    if (shared.some(other => other !== path && isWithin(other, path)))
      await draft.warn(
        `${path} is inside another mounted directory, but the two become separate volumes, so they won't share any files.`,
      )
  await convertOneOffServices(readings)
  await configureNetworking(
    readings.filter(({ name }) => name in draft.services),
    draft,
  )
}

async function chooseServices(
  services: Record<string, ComposeService>,
  draft: DraftConfig,
): Promise<string[]> {
  const names = Object.keys(services).filter(name => services[name]?.['profiles'] === undefined)
  const isNeedless = ({ image = '', ports, deploy }: ComposeService = {}) =>
    deploy?.replicas === 0 ||
    DEV_TOOL_IMAGES.test(image) ||
    PROXY_IMAGES.test(image) ||
    (/^(caddy|nginx)/.test(image) && /\b443\b/.test(JSON.stringify(ports ?? [])))
  const likely = names.filter(name => !isNeedless(services[name]))
  const answer = await draft.ask(
    {
      text: 'Which services should run? Proxies are deselected because Muster replaces them. Development tools are deselected because they should not be public.',
      choices: Object.fromEntries(
        names.map(name => [name, `${name} (${services[name]?.image ?? 'built'})`]),
      ),
      isMany: true,
      default: (unlessEmpty(likely) ?? names).join(' '),
    },
    likely.length < names.length,
  )
  for (const name of Object.keys(services).filter(each => !splitAnswer(answer).includes(each)))
    draft.notes.add(`${name} is left out${names.includes(name) ? '' : ', because it has a profile'}.`)
  return splitAnswer(answer)
}

async function convertSettings(
  reading: ServiceConversion,
  env: Record<string, string>,
): Promise<Service> {
  const { name, keys, draft } = reading
  const {
    image,
    build,
    command,
    entrypoint,
    healthcheck = {},
    deploy = {},
    labels = {},
    user,
    working_dir,
    mem_limit,
    cpus,
    pids_limit,
    pull_policy,
    restart,
    stop_grace_period,
    stop_signal,
    links,
    ...others
  } = keys
  const { test, disable, interval, timeout, retries, start_period, ...ofCheck } = healthcheck
  const { replicas = 1, resources: { limits, ...ofResources } = {}, ...ofDeploy } = deploy
  const { context = '.', dockerfile: _, target, args = {}, ...ofBuild } = build ?? {}
  const keysOf = (prefix: string, all: object) =>
    Object.entries(all).flatMap(([key, value]) =>
      value === null || isDeepStrictEqual(value, {}) ? [] : prefix + key,
    )
  const unread = [
    ...keysOf('', others),
    ...keysOf('healthcheck.', ofCheck),
    ...keysOf('deploy.', { ...ofDeploy, ...ofResources }),
    ...keysOf('build.', ofBuild),
    ...Object.values(keys.networks ?? {}).flatMap(network =>
      keysOf('networks.', { ...network, aliases: null }),
    ),
  ]
  if (collectStrings(links).some(link => link.includes(':'))) unread.push('links')
  await reportUnsupportedKeys(unread, reading)
  if (listServiceAliases(name, keys).length > 0)
    draft.notes.add(
      `The other services must use the name ${name}, because they can't reach it as ${joinNames([...new Set(listServiceAliases(name, keys))])}.`,
    )
  const secrets = buildSecretsPattern(draft)
  const hasSecret = (words: unknown) => collectStrings(words).join().search(secrets) !== -1
  if (hasSecret([args, labels]))
    await draft.warn(
      `Secrets are not passed to the build or labels of ${name}, because anyone with the image could read them.`,
    )
  if (
    /-[\w-]*(pass(word)?|secret|token|key)[= ](?![$/"'-])/.test(
      collectStrings([command, entrypoint]).join(' ').replaceAll('_password', ''),
    )
  )
    await draft.warn(
      `The command of ${name} seems to contain a secret, which is visible to anyone who can read the repository.`,
    )
  // Secrets can only be passed through `env`, so a command that contains one must run in a shell that
  // expands the variable.
  const commandOf = (words: string[] | null | undefined) =>
    words && hasSecret(words)
      ? ['sh', '-c', `exec ${toShellLine(words, secrets)} "$@"`, 'sh']
      : words?.map(unescapeDollars)
  for (const [, variable = ''] of collectStrings([command, entrypoint, test]).join().matchAll(secrets))
    env[variable] = `\${${variable}}`
  if (hasSecret(command) && command?.[0]?.startsWith('-'))
    await draft.warn(
      `The command of ${name} contains a secret, so it has to run in a shell. Add the name of the program to run after "exec".`,
    )
  const mapOf = (entries: [string, string | null][]) =>
    unlessEmpty(
      Object.fromEntries(
        entries.map(([key, text]) => [
          key,
          toProductionValue(key, unescapeDollars(text ?? ''), draft.site),
        ]),
      ),
    )
  return {
    // If a service has `build`, Compose only uses `image` as the name of the built image.
    image: build ? undefined : image,
    build: build && {
      dockerfile: resolveDockerfilePath(build),
      context: context === '.' ? undefined : posix.normalize(context),
      target,
      args: mapOf(Object.entries(args)),
    },
    entrypoint: commandOf(entrypoint),
    command: commandOf(command),
    cwd: working_dir,
    user,
    env: unlessEmpty(env),
    labels: mapOf(Object.entries(labels).filter(([key]) => !/^(traefik|caddy)/.test(key))),
    healthcheck:
      disable || !test || test[0] === 'NONE'
        ? undefined
        : {
            test:
              test[0] === 'CMD' && hasSecret(test)
                ? toShellLine(test.slice(1), secrets)
                : test.map(unescapeDollars),
            interval,
            timeout,
            retries,
            start_period,
          },
    mem_limit: Number(mem_limit ?? limits?.memory) || undefined,
    cpus: Number(cpus ?? limits?.cpus) || undefined,
    pids_limit: Number(pids_limit) > 0 ? pids_limit : undefined,
    pull_policy: pull_policy === 'always' ? pull_policy : undefined,
    restart: String(restart).startsWith('on-failure') ? { when: 'on-failure' } : undefined,
    stop: (stop_grace_period ?? stop_signal) && { timeout: stop_grace_period, signal: stop_signal },
    scale: replicas > 1 ? { per_host: replicas } : undefined,
  }
}

async function reportUnsupportedKeys(
  unread: readonly string[],
  { name, draft }: ServiceConversion,
): Promise<void> {
  for (const key of unread.filter(each => !HANDLED_KEYS.test(each)))
    if (HARMLESS_KEYS.test(key)) draft.notes.add(`The ${key} setting of ${name} is left out.`)
    else
      await draft.warn(
        `The ${key} setting of ${name} is left out, because Muster has no equivalent. The service may not work without it.`,
      )
}

/** Quotes a command for the shell, so that only its references to secrets are expanded. */
function toShellLine(words: readonly string[], secrets: RegExp): string {
  const quotePiece = (piece: string, index: number) =>
    index % 2 === 0 ? piece && shellQuote(unescapeDollars(piece)) : `"$${piece}"`
  return words.map(word => word.split(secrets).map(quotePiece).join('') || "''").join(' ')
}

/** Converts a service's mounts, secrets and configs to the `volumes` and `secrets` settings. */
async function convertVolumesAndSecrets(
  reading: ServiceConversion,
  model: ComposeModel,
): Promise<Service> {
  const { name, keys, project, draft } = reading
  const volumes: string[] = []
  const secrets: Record<string, string> = {}
  for (const mount of keys.volumes ?? []) volumes.push(...(await convertMount(mount, reading)))
  for (const { source, target = source } of keys.secrets ?? [])
    secrets[target.replace('/run/secrets/', '')] = await resolveComposeSecret(
      source,
      model,
      project,
      draft,
    )
  for (const { source, target = `/${source}` } of keys.configs ?? []) {
    const { file = '', content } = model.configs?.[source] ?? {}
    if (content === undefined)
      volumes.push(
        ...(await convertMount({ type: 'bind', source: file, target, read_only: true }, reading)),
      )
    else secrets[target] = content.replace(buildSecretsPattern(draft), '${$1}')
  }
  // Compose also preserves the volumes that the image declares. Give each of them a name, so that it is
  // backed up.
  const { volumes: imageVolumes, config } = await inspectServiceImage(reading)
  const { directory } = findKnownBackingService(keys) ?? {}
  const lacksVolume =
    imageVolumes.length === 0 && volumes.every(volume => parseMount(volume).isReadOnly)
  const directories = lacksVolume && directory !== undefined ? [directory] : [...imageVolumes]
  if (config === undefined && directory?.endsWith('postgresql/data')) directories.push(directory)
  const targets = volumes.map(volume => parseMount(volume).target)
  for (const path of [...new Set(directories)].filter(
    each => !targets.some(target => isWithin(each, target) && isWithin(target, each)),
  ))
    volumes.push(`${draft.chooseVolumeName(name + path)}:${path}`)
  return { volumes: unlessEmpty(volumes), secrets: unlessEmpty(secrets) }
}

function inspectServiceImage({ keys: { image, build }, project, draft }: ServiceConversion) {
  return inspectDockerfile(
    build ? project.readText(resolveDockerfilePath(build)) : `FROM ${image}`,
    build?.target,
    draft,
  )
}

async function convertMount(
  mount: Mount,
  { name, keys, project, draft }: ServiceConversion,
): Promise<string[]> {
  const { type, source, target, read_only: isReadOnly } = mount
  const mode = isReadOnly ? ':ro' : ''
  // Drop an anonymous volume at a directory such as `node_modules`. Such a volume usually only exists
  // so that a bind mount of the code doesn't hide the directory.
  if (source === undefined)
    return type === 'tmpfs' || /\/(node_modules|vendor|\.?venv|\.next)\/?$/.test(target)
      ? []
      : [`${draft.chooseVolumeName(name + target)}:${target}`]
  if (type === 'volume') return [`${draft.chooseVolumeName(source)}:${target}${mode}`]
  if (/^\/etc\/(timezone|localtime)$/.test(source)) return [`${source}:${target}:ro`]
  const isInside = source.startsWith('.')
  const isInRepository = isInside && draft.client.isTracked(source)
  const isFile =
    posix.extname(target) !== '' && !target.endsWith('.d') && project.list(source).length === 0
  const problem = findMountProblem(source, target, isFile && !isInRepository)
  if (problem) return draft.warn(`${name} does not get ${source}: ${problem}.`).then(() => [])
  const hasFiles =
    isInRepository &&
    (project.list(source).length === 0 ||
      project.list(source).some(file => !/^(\.|readme)/i.test(file)))
  const isSettings = hasFiles && (isReadOnly || isFile || /^\/(etc|docker-entrypoint)/.test(target))
  const isData = /(^|[/_.-])(data|db|uploads?|media|storage|logs?|lib)([/_-]|$)/.test(target)
  const likely = isSettings || (hasFiles && !isData) ? 'code' : 'volume'
  const isInImage = keys.build && mountsSourceCode(mount, project)
  const choices = {
    volume: 'A volume for data, which starts empty and is backed up',
    ...(isInRepository && { code: 'The files from the repository, read-only' }),
    ...(!isInside && { host: 'The same path on the server' }),
    none: 'Nothing, because the image already has these files',
  }
  const answer = await draft.ask(
    {
      text: `${name} mounts ${source} from your machine, but the service will run on a server. What should ${target} contain on the server?`,
      choices,
      default: isInImage ? 'none' : likely,
    },
    !isInside || (hasFiles ? !isSettings : isReadOnly === true),
  )
  if (answer === 'code') return [`${source}:${target}:ro`]
  if (answer === 'host') return [`${source}:${target}${mode}`]
  if (answer === 'none') {
    draft.notes.add(`${name} does not mount ${source}.`)
    return []
  }
  draft.notes.add(`${source} becomes a volume, which starts empty on the host.`)
  return [`${draft.chooseVolumeName(source)}:${target}${mode}`]
}

/** Returns the reason why a bind mount has to be left out, or undefined if it can be converted. */
function findMountProblem(
  source: string,
  target: string,
  isUntrackedFile: boolean,
): string | undefined {
  if (source.endsWith('.sock')) return 'it could give the service root access to the host'
  if (/\.(db|sqlite3?)$/.test(target))
    return 'a volume cannot be a single file. Move the file into a directory, and mount that directory'
  return isUntrackedFile ? 'the file is not tracked by git' : undefined
}

/**
 * Converts each service that must finish before another one starts into the `pre_deploy` command of
 * that other service. Warns about one-off services that can't be converted.
 */
async function convertOneOffServices(readings: readonly ServiceConversion[]): Promise<void> {
  for (const {
    name,
    keys: { restart, ports },
    draft,
  } of readings) {
    const waiting = readings.filter(
      ({ keys }) => keys.depends_on?.[name]?.condition === 'service_completed_successfully',
    )
    const job = draft.services[name] as Service
    const isAlike = (other: Service = {}) =>
      collectStrings(job['volumes']).every(volume =>
        collectStrings(other['volumes']).includes(volume),
      ) &&
      Object.entries(job['env'] ?? {}).every(
        ([key, text]) => ((other['env'] as Service | undefined)?.[key] ?? text) === text,
      ) &&
      ['image', 'build', 'entrypoint', 'pre_deploy', 'user', 'cwd', 'secrets'].every(key =>
        isDeepStrictEqual(other[key], job[key]),
      )
    const dependent = job['command']
      ? waiting.map(other => draft.services[other.name]).find(isAlike)
      : undefined
    if (dependent !== undefined) {
      Object.assign(dependent, {
        pre_deploy: job['command'],
        env: unlessEmpty({ ...(job['env'] as object), ...(dependent['env'] as object) }),
      })
      delete draft.services[name]
      draft.notes.add(`${name} becomes a pre_deploy command.`)
    } else if (waiting.length > 0 || (restart === 'no' && !ports))
      await draft.warn(
        `${name} runs only once in Compose, but Muster would restart it whenever it exits. Remove the service, and run its command with pre_deploy or muster run.`,
      )
  }
}

/**
 * Sets up the services' domains, ports and networking. Only the services that the user chooses become
 * public, whereas Compose would expose every published port, including a database's.
 */
async function configureNetworking(
  readings: readonly ServiceConversion[],
  draft: DraftConfig,
): Promise<void> {
  const candidates = await listWebEndpoints(
    readings.filter(({ keys }) => !findKnownBackingService(keys)),
  )
  const answer = await draft.ask(
    {
      text: `Which service should handle requests for your domain? ${candidates.length > 1 ? `The candidates in the Compose file are ${joinNames(candidates)}. ` : ''}Enter SERVICE:PORT, or "none".`,
      default: candidates[0] ?? 'none',
      check: text =>
        text === 'none' ||
        readings.some(({ name }) => text !== name && text.replace(/:\d+$/, '') === name)
          ? undefined
          : 'Enter a value such as web:3000',
    },
    candidates.length !== 1 ||
      readings.some(
        ({ keys }) => !findKnownBackingService(keys) && keys.ports?.some(({ host_ip }) => host_ip),
      ),
  )
  for (const { name, keys } of readings) {
    const service = draft.services[name] as Service
    const endpoint = [answer, ...candidates].find(each => each.startsWith(`${name}:`))
    const domains =
      endpoint === answer ? [draft.site.domain] : endpoint && (await askDomains(name, '', draft))
    service['port'] = domains ? Number(endpoint?.split(':')[1]) : findKnownBackingService(keys)?.port
    if (domains)
      Object.assign(service, { domains }, !service['healthcheck'] && { ready: { tcp: true } })
    if (domains && Object.keys(keys.labels ?? {}).some(key => /auth|(allow|white)list/i.test(key)))
      await draft.warn(
        `${name} would be open to everyone, because Muster does not read the proxy label that protects it. Set basic_auth or ip_allow_list for the service.`,
      )
    const others = (keys.ports ?? [])
      .filter(
        ({ target }) =>
          `${name}:${target}` !== endpoint && target !== 443 && !findKnownBackingService(keys),
      )
      .map(
        ({ target, published = target, protocol }) =>
          `${published}:${target}${protocol === 'udp' ? '/udp' : ''}`,
      )
    if (others.length > 0)
      draft.notes.add(
        `These ports of ${name} are not published: ${others.join(', ')}. To open them, use "ports" and "public_ports".`,
      )
  }
  const services = Object.values(draft.services)
  if (services.length === 1) return
  if (services.every(({ domains }) => domains))
    for (const service of services) service['networks'] = ['default']
  if (draft.site.hosts.length === 1) return
  for (const service of services) service['hosts'] = draft.site.hosts.slice(0, 1)
  draft.comment(
    readings[0]?.name ?? '',
    'hosts',
    'As in Compose, all services run on one host, where they reach each other by name.',
  )
}

/** Returns each `SERVICE:PORT` that might serve requests from browsers, with the most likely first. */
async function listWebEndpoints(readings: readonly ServiceConversion[]): Promise<string[]> {
  const all: { entrance: string; rank: number }[] = []
  const add = (name: string, port: number, rank: number) => {
    if (!NON_HTTP_PORTS.includes(port))
      all.push({
        entrance: `${name}:${port}`,
        rank: rank + Number(/front|client|web|nginx|proxy/.test(name)),
      })
  }
  for (const { name, keys } of readings) {
    for (const { target, published, protocol, host_ip } of keys.ports ?? [])
      if (protocol !== 'udp')
        add(name, target, Number(host_ip !== '127.0.0.1') * 4 + Number(published === '80') * 2)
    for (const [key, port] of Object.entries(keys.labels ?? {}))
      if (key.endsWith('loadbalancer.server.port')) add(name, Number(port), 6)
  }
  for (const reading of all.length > 0 ? [] : readings)
    for (const port of reading.keys.expose ?? (await inspectServiceImage(reading)).ports)
      add(reading.name, Number.parseInt(String(port), 10), 0)
  return [...new Set(all.sort((a, b) => b.rank - a.rank).map(({ entrance: endpoint }) => endpoint))]
}
