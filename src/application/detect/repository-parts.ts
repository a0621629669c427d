/**
 * Finds the applications (called parts) in a repository, and creates services that run them as
 * processes.
 */
import { posix } from 'node:path'
import { isDomainWithPath, messageOf, shell, UsageError } from '../../base/tools/index.ts'
import { collectStrings } from '../file/file.ts'
import { RUNTIME_NAMES } from '../file/runtimes.ts'
import { type DraftConfig, type Service, unlessEmpty, splitAnswer } from './draft.ts'
import { detectApp, createUnrecognizedApp } from './frameworks.ts'
import {
  html,
  type Language,
  node,
  php,
  python,
  scriptCommand,
  listWorkspaceBuilds,
  findWorkspaceRoot,
} from './languages.ts'
import {
  readDeclaredVariables,
  limitReplicasIfStateful,
  askMigrationCommand,
  resolveDatabaseEnvAndData,
} from './needs.ts'
import { proposeBuildEnv } from './build-env.ts'
import type { DetectedApp } from './plan.ts'
import type { Project } from './project.ts'
import { buildProductionEnv } from './variables.ts'
import { listVersionDeclarations, chooseRuntimeVersion } from './versions.ts'

const MANIFEST =
  /^([\w.-]+\/){0,2}(package\.json|requirements\.txt|pyproject\.toml|Pipfile|go\.mod|pom\.xml|composer\.json|Gemfile)$/
const UNKNOWN_MANIFEST =
  /^([\w.-]+\/){0,2}(Cargo\.toml|(build|settings)\.gradle(\.kts)?|mix\.exs|hugo\.\w+|[^/]+\.(csproj|sln))$/
/**
 * For each runtime, a pattern for the commands that it provides. A script that calls one of them needs
 * that runtime.
 */
const RUNTIME_COMMANDS = {
  node: 'node|npm|npx|pnpm|yarn',
  bun: 'bunx?',
  python: 'python3?|pip',
  ruby: 'ruby|bundle',
  go: 'go',
  java: 'java|mvnw?|gradlew?',
}
const ROLES = {
  site: 'serves the domain',
  paths: 'serves some paths of the domain, such as /api',
  build: 'is only built, and another part serves its files',
  worker: 'runs in the background, and gets no requests',
  none: 'is left out',
}
const BUILD_ENV_COMMENT =
  'The build only gets these variables from env. Changing another one needs no build.'
export const DATA_COMMENT =
  'This data survives deploys and is backed up. It ties the service to one host.'
type Role = keyof typeof ROLES
/**
 * `READS_PORT` matches code that reads its port from the `PORT` environment variable. `FIXED_PORT`
 * matches a hardcoded port number.
 */
const READS_PORT = /\benv\.PORT\b|["']PORT["']|\bPORT\b.*\}\s*=\s*process\.env/
const FIXED_PORT = /(?:\blisten\(|\bport(?:: number)?\s*:?[=:]|"(?:0\.0\.0\.0)?:)\s*(\d{4,5})\b/i

/**
 * Returns the applications in the repository's root and its subdirectories. If nothing is recognized,
 * returns one placeholder, so that the user is asked for the build and start commands.
 */
export function detectRepositoryParts(root: Project, { site, notes }: DraftConfig): DetectedApp[] {
  const unknown = root.findPaths(UNKNOWN_MANIFEST).map(path => posix.dirname(path))
  const first = unknown.includes('.')
    ? (detectApp(root, site, row => row.language !== node && row.language !== html) ??
      createUnrecognizedApp(root))
    : detectApp(root, site)
  const all = [...new Set([...root.findPaths(MANIFEST).map(path => posix.dirname(path)), ...unknown])]
    .filter(
      directory => !/^\.$|(^|\/)(public|static|assets|templates|themes|wp-content)\//.test(directory),
    )
    .flatMap(directory => {
      try {
        return (
          detectApp(root.forDirectory(directory), site) ??
          createUnrecognizedApp(root.forDirectory(directory))
        )
      } catch (failure) {
        notes.add(`Left out: ${messageOf(failure)}`)
        return []
      }
    })
  const below = all.filter(part => !isLibrary(part, first))
  const rootPart = first && {
    ...first,
    libraries: [first, ...all.filter(part => !below.includes(part))].flatMap(part => part.libraries),
  }
  if (rootPart === undefined) return below.length > 0 ? below : [createUnrecognizedApp(root)]
  // A root package whose scripts only delegate to its subdirectories is not an application.
  if (
    rootPart.isGeneric &&
    rootPart.language === node &&
    below.length > 0 &&
    !root.has('Procfile') &&
    !/^(node|tsx|bun) /.test(root.manifest.scripts?.['start'] ?? '')
  )
    return below
  // The root directory may contain a frontend's sources as well as the server.
  const hasPages =
    rootPart.language === node
      ? rootPart.isBackend
      : !rootPart.plan.buildsPages && root.manifest.scripts?.['build']
  const pages = hasPages
    ? detectApp(
        root,
        site,
        row => row.language === node && (rootPart.language !== node || !row.isBackend),
      )
    : undefined
  return [rootPart, ...(pages ? [pages] : []), ...below]
}

/**
 * Returns true if a part isn't a separate application, either because the root's build already includes
 * it or because it has nothing to run.
 */
function isLibrary(
  { project, language, isGeneric, plan }: DetectedApp,
  rootPart: DetectedApp | undefined,
): boolean {
  if (language !== node)
    return (
      language === rootPart?.language &&
      ((isGeneric === true && !project.has('requirements.txt')) || project.has('pom.xml'))
    )
  const scripts = Object.keys(project.manifest.scripts ?? {})
  if (findWorkspaceRoot(project) === undefined)
    return isGeneric === true && !plan.web['command'] && scripts.every(name => name === 'test')
  return (
    !('static' in plan.web) &&
    !scripts.some(name => /^(start|serve|prod|preview|worker)/.test(name)) &&
    (isGeneric === true || !plan.web['command'])
  )
}

export async function addDetectedApps(
  parts: readonly DetectedApp[],
  draft: DraftConfig,
): Promise<void> {
  const roles = await askRoles(parts, draft)
  const used = parts.filter(part => roles.get(part) !== 'none')
  // All services are built together, so track the steps that were already added. A shared step, such as
  // installing a workspace, then runs only once.
  const done = new Set<string>()
  const helpers = used.filter(part => roles.get(part) === 'build')
  // Sort a workspace's static sites last. The first service builds the whole workspace, and therefore
  // gets the environment variables of all the others. If that service were a static site, the server's
  // secrets would be copied to every host.
  const isLate = ({ project, plan }: DetectedApp) =>
    Number('static' in plan.web && !!findWorkspaceRoot(project))
  const running = used.filter(part => !helpers.includes(part)).sort((a, b) => isLate(a) - isLate(b))
  const envOfPages = async (part: DetectedApp) =>
    buildProductionEnv(
      describePart(part),
      readDeclaredVariables(part, draft).declared,
      {},
      draft,
      () => true,
    )
  const shared: Record<string, string> = {}
  for (const part of helpers.filter(({ project }) => project.path !== running[0]?.project.path))
    Object.assign(shared, await envOfPages(part))
  let builder: Service | undefined
  for (const part of running) {
    const { project, plan } = part
    const role = roles.get(part)
    const service: Service = { cwd: project.path === '.' ? undefined : project.path }
    const name = draft.addService(
      role === 'site'
        ? 'web'
        : role === 'paths' && part.isBackend
          ? 'api'
          : posix.basename(project.path),
      service,
    )
    const isFirst = part === running[0]
    service['build'] = await askBuildCommand(name, part, isFirst ? helpers : [], done, draft)
    service['build_env'] = undefined // keeps the setting's place in the file
    Object.assign(service, await askStartSettings(name, part, draft))
    const domains =
      role === 'worker'
        ? undefined
        : role === 'site'
          ? [draft.site.domain]
          : await askDomains(name, '/api', draft)
    if ('static' in service) {
      const base = role === 'site' && plan.basePath ? [draft.site.domain + plan.basePath] : []
      Object.assign(service, {
        domains: [...(domains ?? []), ...base],
        env: unlessEmpty(await envOfPages(part)),
      })
    } else await configureProcessService(name, part, domains, isFirst ? shared : {}, draft)
    // The service that builds a workspace needs the environment variables of all the workspace's parts.
    if (findWorkspaceRoot(project) !== undefined && (builder ??= service) !== service)
      builder['env'] = unlessEmpty({ ...(service['env'] as object), ...(builder['env'] as object) })
  }
  for (const [name, service] of Object.entries(draft.services)) {
    if ('static' in service) continue // its variables are only for the build
    service['build_env'] = proposeBuildEnv(service, used)
    draft.comment(name, 'build_env', BUILD_ENV_COMMENT)
  }
  addRuntimes(used, draft)
}

function describePart({ project, name }: DetectedApp): string {
  return `${project.path === '.' ? 'the top directory' : `${project.path}/`} (${name})`
}

async function askRoles(
  parts: readonly DetectedApp[],
  draft: DraftConfig,
): Promise<Map<DetectedApp, Role>> {
  const roles = proposeRoles(parts)
  const lines = [...roles].map(([part, role]) => `\n  ${describePart(part)} ${ROLES[role]}`)
  const question = {
    text: `This repository has several parts. Muster suggests these roles:${lines.join('')}\nIs that right?`,
    choices: { yes: 'Yes', no: 'No, let me choose for each part' },
    default: 'yes',
  }
  const isUnclear = parts.filter(part => roles.get(part) !== 'none' || canRun(part)).length > 1
  if (parts.length > 1 && (await draft.ask(question, isUnclear)) === 'no') {
    const choices: Partial<typeof ROLES> = { ...ROLES }
    for (const [part, proposed] of roles) {
      const text = `Complete the sentence: ${describePart(part)} …`
      const role = await draft.ask({ text, choices, default: proposed in choices ? proposed : 'none' })
      roles.set(part, role as Role)
      if (role === 'site') delete choices.site
    }
  }
  for (const [part, role] of roles)
    if (role === 'none') draft.notes.add(`Left out: ${describePart(part)}.`)
  return roles
}

/**
 * Proposes a role for each part. One part becomes the public site. If that part is a frontend, a
 * backend is also made public, as its API.
 */
function proposeRoles(parts: readonly DetectedApp[]): Map<DetectedApp, Role> {
  const root = parts.find(({ project }) => project.path === '.')
  const frontend = parts.find(part => part.language === node && !part.isBackend)
  const site = root ?? frontend ?? parts.find(canRun) ?? parts[0]
  const api = site === frontend ? parts.find(part => part.isBackend && canRun(part)) : undefined
  // A server in the root directory usually serves the frontend that a subdirectory builds.
  const isBuilt = ({ project, language, plan, isGeneric }: DetectedApp) =>
    site === root &&
    site !== frontend &&
    language === node &&
    project.manifest.scripts?.['build'] !== undefined &&
    ('static' in plan.web || isGeneric || project.path === '.')
  const roleOf = (part: DetectedApp) =>
    part === site ? 'site' : part === api ? 'paths' : isBuilt(part) ? 'build' : 'none'
  return new Map(parts.map(part => [part, roleOf(part)]))
}

/**
 * Returns true if a part looks like something that can be started. A manifest alone isn't enough,
 * because directories of scripts and tests have manifests too.
 */
function canRun({ isGeneric, language, plan, project }: DetectedApp): boolean {
  return !isGeneric || (language === node && plan.web['command'] !== '') || project.has('Procfile')
}

function addRuntimes(parts: readonly DetectedApp[], draft: DraftConfig): void {
  for (const { project, language, libraries } of parts) {
    const native = libraries.flatMap(
      name => (Object.hasOwn(language.native, name) && language.native[name]) || [],
    )
    for (const name of [...language.packages(project), ...native]) draft.packages.add(name)
  }
  const directories = parts.map(({ project }) => project)
  const commands = collectStrings([
    Object.values(draft.services).map(({ build, command, pre_deploy }) => [build, command, pre_deploy]),
    directories.map(({ manifest: { scripts = {} } }) => [scripts['start'], scripts['build']]),
  ]).join(' ')
  const declared = listVersionDeclarations(directories).filter(({ from }) =>
    /mise|tool-versions/.test(from),
  )
  for (const name of RUNTIME_NAMES) {
    const isOwn = parts.some(
      ({ language, libraries }) =>
        language.runtime === name || (name === 'node' && libraries.includes('execjs')),
    )
    if (
      !isOwn &&
      !new RegExp(`(^|[ (]|\\./)(${RUNTIME_COMMANDS[name]}) `).test(commands) &&
      !declared.some(({ language }) => language === name)
    )
      continue
    draft.runtimes[name] = chooseRuntimeVersion(name, directories, draft.client.nodeMajor)
  }
}

/**
 * Returns a service's build command, and adds the Debian packages that it needs to the draft. Asks the
 * user if the build is unclear.
 * @param helpers The parts that aren't run, but are built together with this service.
 * @param done The build steps that other services already run. This service's steps are added to the
 *   set.
 */
async function askBuildCommand(
  service: string,
  part: DetectedApp,
  helpers: readonly DetectedApp[],
  done: Set<string>,
  draft: DraftConfig,
): Promise<string | undefined> {
  const steps = [...helpers, part].flatMap(listBuildSteps).flatMap(([directory, all]) => {
    const commands = all.filter(command => command && !done.has(`${directory} ${command}`))
    for (const command of commands) done.add(`${directory} ${command}`)
    const path = posix.relative(`/${part.project.path}`, `/${directory}`)
    return path === '' || commands.length === 0
      ? commands
      : `(${[shell`cd ${path}`, ...commands].join(' && ')})`
  })
  const reason = part.plan.unknown?.build
  const build = await draft.ask(
    {
      text: `${reason || ''} Which command builds ${service} on the host?`.trim(),
      default: steps.join(' && '),
    },
    !!reason,
  )
  draft.comment(service, 'build', part.plan.buildComment)
  const packages = await draft.ask(
    {
      text: `Which other Debian packages does ${service} need on the hosts? Press Enter for none.`,
      default: /(^|[ (])make\b/.test(build) ? 'make' : '',
      check: text =>
        /^[a-z0-9+.,\s-]*$/.test(text)
          ? undefined
          : 'Enter the package names that you would pass to apt',
    },
    part.language === html && part.isGeneric === true,
  )
  const declared = part.project
    .readText('Aptfile')
    .split('\n')
    .map(line => line.replace(/#.*/, '').trim().toLowerCase())
    .filter(line => /^[a-z0-9][a-z0-9+.-]+$/.test(line))
  for (const name of [...declared, ...splitAnswer(packages)]) draft.packages.add(name)
  return build || undefined
}

/** Returns a part's build commands, grouped by the directory in which they run. */
function listBuildSteps({
  project,
  language,
  plan,
}: DetectedApp): [string, readonly (string | false | undefined)[]][] {
  const workspace = language === node ? findWorkspaceRoot(project) : undefined
  if (workspace === undefined)
    return [
      [
        project.path,
        [language.install(project, plan.libraries ?? []), plan.generate, ...(plan.build ?? [])],
      ],
    ]
  return [
    [workspace.path, [node.install(workspace, [])]],
    [project.path, [plan.generate]],
    ...listWorkspaceBuilds(project).map((each): [string, string[]] => [
      each.path,
      [scriptCommand(each, 'build')],
    ]),
  ]
}

/**
 * Determines how a service is started, and asks the user if that is unclear.
 * @returns the `command`, `static` or `php` setting and its related settings, or an empty object if the
 *   Procfile only has workers.
 */
async function askStartSettings(
  service: string,
  { project, plan, language }: DetectedApp,
  draft: DraftConfig,
): Promise<Service> {
  const { web: declared, release: _, ...workers } = readProcfile(project, language)
  const reason = plan.unknown?.command || ''
  const askDirectory = async (key: string, isRequired: boolean) => {
    const text = `${key in plan.web ? reason : ''} Which directory of ${service} should be served? Anyone can download its files.`
    const question = { text: text.trim(), default: String(plan.web[key] ?? 'public') }
    return { [key]: await draft.ask(question, isRequired) }
  }
  const server = ['static', 'php'].find(key => key in plan.web)
  if (server !== undefined) {
    if (declared)
      draft.notes.add(
        'The "web" command of the Procfile is left out, because Muster serves these files itself.',
      )
    return { ...plan.web, ...(await askDirectory(server, reason !== '')) }
  }
  const isUnknown = declared === undefined && reason !== ''
  if (isUnknown && Object.keys(workers).length > 0) return {}
  const text = `${reason} Which command starts ${service}? It must listen on all addresses (0.0.0.0), and you can write $PORT for its port. For a static site, leave this empty.`
  const command = await draft.ask(
    { text: text.trim(), default: declared ?? String(plan.web['command'] ?? '') },
    isUnknown,
  )
  return /^(none)?$/.test(command) ? askDirectory('static', true) : { ...plan.web, command }
}

/**
 * Asks which domains or path prefixes a service should get. Returns the entries for `domains`, or
 * undefined if the answer is empty.
 */
export async function askDomains(
  service: string,
  defaultAnswer: string,
  draft: DraftConfig,
): Promise<string[] | undefined> {
  const entriesOf = (answer: string) =>
    splitAnswer(answer).map(word =>
      word.startsWith('/') ? draft.site.domain + word.replace(/\/$/, '') : word,
    )
  const answer = await draft.ask({
    text: `Which requests should go to the service "${service}"? Enter path prefixes or a separate domain, for example: /api /uploads admin.example.org`,
    default: defaultAnswer,
    check: text =>
      entriesOf(text).every(isDomainWithPath) ? undefined : 'Enter domains, or paths that begin with /',
  })
  return unlessEmpty(entriesOf(answer))
}

async function configureProcessService(
  name: string,
  part: DetectedApp,
  domains: string[] | undefined,
  buildEnv: object,
  draft: DraftConfig,
): Promise<void> {
  const { project, plan, language } = part
  const service = draft.services[name] as Service
  if (plan.problem) await draft.warn(plan.problem)
  const needs = await resolveDatabaseEnvAndData(
    name,
    { ...part, plan: { ...plan, env: { ...language.env, ...plan.env } } },
    draft,
  )
  const { web, release = plan.migration } = readProcfile(project, language)
  const port =
    domains && service['command']
      ? await askPort(
          name,
          part,
          String(service['command']),
          needs.portVariable ?? (web && 'PORT'),
          draft,
        )
      : 'PORT'
  if (/^\d+$/.test(port)) {
    service['port'] = Number(port)
    draft.comment(
      name,
      'port',
      'For zero-downtime deploys, make the application listen on the port in $PORT, and delete this line.',
    )
  } else if (port !== 'PORT' && port !== 'none') {
    service['command'] = `env ${port}=$PORT ${String(service['command'])}`
  }
  service['pre_deploy'] = await askMigrationCommand(name, part, needs.database, release, draft)
  const isWorker = domains === undefined || port === 'none'
  Object.assign(service, isWorker ? { ready: undefined } : { domains }, {
    data: needs.data && (unlessEmpty(needs.data) ?? true),
  })
  await plan.finish?.(service, needs, draft)
  if (language === php && /postgres|mysql/.test(needs.database))
    draft.packages.add(needs.database === 'mysql' ? 'php-mysql' : 'php-pgsql')
  const data = service['data'] && true
  if (data) {
    draft.comment(name, 'data', DATA_COMMENT)
    service['public_data'] = plan.publicData
    draft.comment(name, 'public_data', 'Anyone can download these files.')
    service['executable_data'] = plan.executableData
  } else if (isWorker) service['scale'] = 1
  else limitReplicasIfStateful(name, part, needs.database, draft)
  // `FORWARDED_ALLOW_IPS` makes gunicorn and uvicorn trust the load balancer's header that says a
  // request arrived over HTTPS.
  const env = (service['env'] = unlessEmpty({
    ...buildEnv,
    ...(language === python && { FORWARDED_ALLOW_IPS: '*' }),
    ...needs.env,
  }))
  const { cwd, build, pre_deploy, hosts } = service
  const hasWeb = (service['command'] ?? service['php']) !== undefined
  if (!hasWeb) delete draft.services[name]
  addWorkers(
    part,
    language,
    (command, index) => ({
      cwd,
      ...(!hasWeb && index === 0 && { build, pre_deploy }),
      command,
      hosts: hosts && structuredClone(hosts),
      data: hasWeb || index > 0 ? data : service['data'],
      env,
    }),
    draft,
  )
  if (plan.files === undefined) return
  const { path, ...files } = plan.files
  draft.addService('files', { cwd, ...files, domains: [draft.site.domain + path] })
}

/**
 * Determines how a service gets its port, and asks the user if the code doesn't show it.
 * @returns a port number, the name of the environment variable that sets the port, or `none` if the
 *   service isn't a web server.
 */
function askPort(
  service: string,
  { project, plan }: DetectedApp,
  command: string,
  variable: string | undefined,
  draft: DraftConfig,
): Promise<string> | string {
  if (/\$\{?PORT\b/.test(command) || (!plan.choosesPort && command === plan.web['command']))
    return 'PORT'
  const known = variable ?? (project.searchSourceFiles(READS_PORT).length > 0 ? 'PORT' : undefined)
  return draft.ask(
    {
      text: `Muster found no sign that ${service} reads the PORT environment variable. On which port does it listen? Enter the number, the environment variable that sets it, or "none" if it isn't a web server.`,
      default: known ?? project.searchSourceFiles(FIXED_PORT)[0]?.match[1] ?? 'PORT',
      check: text =>
        /^(\d{2,5}|[A-Za-z_]\w*)$/.test(text.trim())
          ? undefined
          : 'Enter a port such as 3000, an environment variable such as PORT, or "none"',
    },
    known === undefined,
  )
}

/**
 * Adds a single-replica service for each worker. Also adds a scheduled job for each `cron` entry in
 * `app.json` (Dokku's format).
 */
export function addWorkers(
  { project, plan }: DetectedApp,
  language: Language | undefined,
  serviceOf: (command: string, index: number) => Service,
  draft: DraftConfig,
): void {
  const { web: _, release: __, ...declared } = readProcfile(project, language)
  const workers = Object.entries(unlessEmpty(declared) ?? plan.workers ?? {}).flatMap(
    ([name, command]) => (command ? { name, command, schedule: undefined } : []),
  )
  const { cron, scripts } = project.readJson<{
    cron: { command: string; schedule: string }[]
    scripts: object
  }>('app.json')
  const jobs = (Array.isArray(cron) ? cron : []).map(job => ({ ...job, name: 'job' }))
  for (const [index, { name, command, schedule }] of [...workers, ...jobs].entries()) {
    const { env, ...service } = serviceOf(command, index)
    draft.addService(name, {
      ...service,
      schedule,
      scale: service['data'] || schedule ? undefined : 1,
      env,
    })
  }
  for (const name of Object.keys(scripts ?? {}))
    draft.notes.add(`The script ${name} in app.json is left out. Run it with: muster run`)
}

/**
 * Returns the commands in the project's Procfile, keyed by process type.
 * @param language Used to rewrite each command so that it finds the programs that the build installed.
 *   Omit it for an image.
 */
export function readProcfile(project: Project, language?: Language): Record<string, string> {
  const lines = project.readExactly('Procfile').split('\n')
  const commands = lines.flatMap((line, index) => {
    const [, name, command = ''] = /^([a-z0-9][\w-]*)\s*:\s*(.*)/i.exec(line.trim()) ?? []
    if (name === undefined && !/^\s*(#|$)/.test(line))
      throw new UsageError(`Procfile:${index + 1}: this line is not NAME: COMMAND`)
    return name && command ? [[name.toLowerCase(), language?.inProcfile?.(command) ?? command]] : []
  })
  return Object.fromEntries(commands)
}
