/** Proposes an application's first file from what its folder has. */
import { posix } from 'node:path'
import { joinNames, parseEnvFile, shell } from '../../base/tools/index.ts'
import { isWithin } from '../../host/supervisor/index.ts'
import { textsIn } from '../file/file.ts'
import type { Project } from './project.ts'
import { addCompose, COMPOSE_FILES, composeServicesOf, isApplication } from './compose.ts'
import { Draft, type Service, type Answers } from './draft.ts'
import { type Framework, FRAMEWORKS, type Plan } from './frameworks.ts'
import { go, html, node, php, python, ruby } from './languages.ts'
import { type Needs, needsOf } from './needs.ts'

export const SOURCE_KINDS = ['compose', 'dockerfile', 'code'] as const
export type SourceKind = (typeof SOURCE_KINDS)[number]

/** A folder with one application. */
interface Part {
  readonly project: Project
  readonly framework: Pick<Framework, 'name' | 'language' | 'plan' | 'isBackend'>
}

const NOT_A_PART =
  /^(\.|(node_modules|vendor|docs?|examples?|tests?|e2e|scripts|public|static|templates|dist|build)$)/
/** The paths of a backend, and what shows them in its code. */
const API_PATHS = {
  '/api': /["'`]\/?api\b/,
  '/graphql': /["'`]\/graphql\b/,
  '/socket.io': /["']socket\.io["']|socketio/,
  '/uploads': /["'`]\/uploads\b/,
}
/** With this, gunicorn and uvicorn believe that a request came by HTTPS, whatever their command is. */
const TRUSTS_PROXY = { FORWARDED_ALLOW_IPS: '*' }
const BUILD_VARIABLE = /\benv\.((?:VITE|REACT_APP|NEXT_PUBLIC|PUBLIC)_(?!URL\b)\w+)(.*)/
/** Matches the command of a server for development. */
const DEVELOPMENT = /\b(run\W+dev|(yarn|pnpm|next|nuxt|astro)\W+dev|runserver|nodemon|--reload)\b/

/**
 * Returns undefined if no file tells how to start.
 * @param kinds the kinds of files that may be used. A Compose file counts before a Dockerfile, and that before the code
 * @throws UsageError if a file cannot be read
 */
export function propose(
  project: Project,
  site: Answers,
  kinds: readonly SourceKind[] = SOURCE_KINDS,
): Draft | undefined {
  const draft = new Draft(site)
  const parts = partsOf(project, site)
  const compose = project.first(...COMPOSE_FILES)
  // A file for development, or one that does not build this code, is used only if there is no other way.
  const isWanted = (kind: SourceKind, isForDevelopment: boolean) =>
    kinds.includes(kind) && (!isForDevelopment || parts.length === 0 || kinds.length === 1)
  const services = compose === undefined ? [] : Object.values(composeServicesOf(project, compose))
  const mountsCode = services.some(
    ({ build, volumes }) => build && textsIn(volumes).some(volume => /^\.\/?(src|app)?:/.test(volume)),
  )
  const lastCommand = [...project.text('Dockerfile').matchAll(/^CMD\b.*/gim)].at(-1)?.[0] ?? ''
  const isDevelopment = DEVELOPMENT.test(
    [...services.flatMap(({ command }) => textsIn(command)), lastCommand].join(' '),
  )
  if (
    compose &&
    services.some(isApplication) &&
    isWanted('compose', mountsCode || isDevelopment || !services.some(({ build }) => build))
  ) {
    addCompose(project, compose, draft)
    draft.sources.add(compose)
    return draft
  }
  if (project.has('Dockerfile') && isWanted('dockerfile', DEVELOPMENT.test(lastCommand)))
    addImage(
      project,
      parts.find(part => part.project.path === '.'),
      draft,
    )
  else if (kinds.includes('code') && parts.length > 0) addParts(parts, draft)
  else return undefined
  for (const [file, origin] of [
    [compose, 'compose'],
    [project.first('Dockerfile'), 'dockerfile'],
  ])
    if (file && !draft.sources.has(file))
      draft.notes.add(
        `${file} is not used. To start from it, delete this file, and run: ${shell`muster deploy --from ${origin}`}`,
      )
  return draft
}

/** Returns the application in the root, or else those in the folders below it. */
function partsOf(root: Project, site: Answers): Part[] {
  const fitting = (project: Project) =>
    FRAMEWORKS.filter(
      ({ language, libraries, plan }) =>
        language.isUsed(project) &&
        (libraries?.some(name => language.libraries(project).includes(name)) ?? true) &&
        plan(project, new Draft(site)) !== undefined,
    )
  const [own, ...others] = fitting(root)
  const folders = [...root.list(), ...root.list('apps').map(name => `apps/${name}`)].filter(
    name => !NOT_A_PART.test(name),
  )
  const below = folders
    .flatMap(name =>
      fitting(root.in(name))
        .slice(0, 1)
        .map(framework => ({ project: root.in(name), framework })),
    )
    .filter(({ framework }) => framework.language !== html && framework.name !== 'PHP')
  const procfile = procfileOf(root)
  if (own === undefined && Object.keys(procfile).length > 0) {
    const language = [python, ruby, go, php, node].find(each => each.isUsed(root)) ?? html
    return [
      {
        project: root,
        framework: { name: 'Procfile', language, plan: () => ({ web: { ready: { tcp: true } } }) },
      },
    ]
  }
  // A root that only calls the scripts of its folders is no application.
  if (own === undefined || (own.name === 'Node' && below.length > 0 && !procfile['web'])) return below
  const ownPart = { project: root, framework: own }
  const servesFiles =
    root.search(
      /express\.static|@fastify\/static|koa-static|serveStatic|StaticFiles|static_folder|go:embed/,
    ).length > 0
  const sites = [...others.map(framework => ({ project: root, framework })), ...below].filter(
    ({ framework }) => !framework.isBackend && framework.language === node,
  )
  const [frontend] = sites
  const hasApi = root.search(/["'`]\/api\b/).length > 0
  if (!own.isBackend || frontend === undefined || !hasApi) return [ownPart]
  return servesFiles && frontend.project === root ? [ownPart] : [frontend, ownPart]
}

/** A site gets the domain, and a backend beside it gets `/api`. */
function addParts(parts: readonly Part[], draft: Draft): void {
  const isFrontend = ({ framework }: Part) => framework.language === node && !framework.isBackend
  const [web, ...rest] = parts.toSorted((a, b) => Number(isFrontend(b)) - Number(isFrontend(a))) as [
    Part,
    ...Part[],
  ]
  const api = rest.find(part => !isFrontend(part))
  addProcesses('web', [draft.site.domain], web, draft)
  if (api !== undefined) {
    const paths = Object.entries(API_PATHS).flatMap(([path, mark]) =>
      api.project.search(mark).length > 0 ? path : [],
    )
    addProcesses(
      'api',
      (paths.length > 0 ? paths : ['/api']).map(path => draft.site.domain + path),
      api,
      draft,
    )
    draft.comment('api', 'domains', 'It gets the whole path.')
    leadToBackend(web.project, draft)
    if (paths.length === 0)
      draft.problems.add(
        `Muster has not found the paths that the folder ${api.project.path} answers. Write them into the domains of api`,
      )
  }
  const left = rest.filter(part => part !== api).map(({ project }) => project.path)
  if (left.length > 0)
    draft.problems.add(
      `Muster has found more applications, in ${joinNames(left)}. Check that this file has the right ones`,
    )
}

/** In development, a site calls its backend at localhost. A variable of its build replaces that. */
function leadToBackend(site: Project, draft: Draft): void {
  const examples = parseEnvFile(site.text('.env.example', '.env.development', '.env'))
  const known = parseEnvFile(site.text('.env.production'))
  const pairs = site.search(BUILD_VARIABLE).flatMap(({ match: [, name = '', rest] }) => {
    const path = /\/\/(?:localhost|127\.0\.0\.1):\d+([\w/-]*)/.exec(`${rest} ${examples[name]}`)?.[1]
    return path === undefined || name in known ? [] : [[name, draft.site.origin + path]]
  })
  const web = draft.services['web'] as Service
  if (pairs.length > 0) web['env'] = { ...(web['env'] as object), ...Object.fromEntries(pairs) }
}

function addProcesses(
  name: string,
  domains: string[],
  { project, framework }: Part,
  draft: Draft,
): void {
  const { language } = framework
  const plan = framework.plan(project, draft) as Plan
  const libraries = language.libraries(project)
  draft.sources.add(framework.name)
  const problems = (plan.problems ?? []).filter(problem => problem !== false)
  for (const problem of problems) draft.problems.add(problem)
  draft.awaitsCode ||= problems.length > 0
  for (const each of [
    ...language.packages(project),
    ...libraries.flatMap(
      library => (Object.hasOwn(language.native, library) && language.native[library]) || [],
    ),
  ])
    draft.packages.add(each)
  const steps = [language.install(project, plan.libraries ?? []), ...(plan.build ?? [])].filter(Boolean)
  const common = {
    cwd: project.path === '.' ? undefined : project.path,
    build: steps.join(' && ') || undefined,
  }
  if ('static' in plan.web)
    return addSite(name, domains[0] ?? '', { ...common, ...plan.web }, project, draft)
  const web: Service = (draft.services[name] = { ...common })
  const { web: command, release = plan.migration, ...others } = procfileOf(project)
  if (project.has('Procfile')) draft.sources.add('Procfile')
  const needs = needsOf(project, libraries, plan, draft)
  const env = envOf({
    ...language.env,
    ...(language === python && command && TRUSTS_PROXY),
    ...needs.env,
  })
  const start = 'php' in plan.web || command === undefined ? plan.web : { ...plan.web, command }
  // Only an application that makes its own server can have a port in its code.
  const port = framework.isBackend && language !== python ? needs.port : undefined
  Object.assign(web, { command: undefined, ...start, port, pre_deploy: release, domains })
  if (port !== undefined)
    draft.comment(
      name,
      'port',
      'The code names this port. If it reads the variable PORT instead, remove this line, and deploys need no pause.',
    )
  if (needs.data !== undefined) {
    web['data'] = needs.data.paths.length > 0 ? needs.data.paths : true
    draft.comment(name, 'data', needs.data.reason)
    web['public_data'] = plan.publicData ?? uploadsIn(plan.web['php'], needs.data.paths)
    draft.comment(name, 'public_data', 'Each visitor can download these files.')
    web['executable_data'] = plan.executableData
  } else limitReplicas(name, needs, draft)
  web['env'] = env
  const hasWeb = (web['command'] ?? web['php']) !== undefined
  if (!hasWeb) delete draft.services[name]
  // All processes of an application run in one build.
  const shared = hasWeb ? { cwd: common.cwd } : common
  const workers = Object.keys(others).length > 0 ? others : (plan.workers ?? {})
  addWorkers(
    project,
    workers,
    line => ({ ...shared, command: line, data: needs.data && true, env }),
    draft,
  )
  if (plan.files === undefined) return
  const { path, ...files } = plan.files
  draft.services['files'] = { ...shared, ...files, domains: [draft.site.domain + path] }
}

function uploadsIn(root: unknown, data: readonly string[]): string[] | undefined {
  const isUploads = /(^|[/_-])(uploads?|media|images?|img|photos|pictures|avatars)$/
  const paths = data.filter(
    path => typeof root === 'string' && isWithin(root, path) && isUploads.test(path),
  )
  return paths.length > 0 ? paths : undefined
}

/** The variables of a static site count only in its build. */
function addSite(name: string, domain: string, site: Service, project: Project, draft: Draft): void {
  draft.services[name] = { ...site, domains: [domain] }
  const read = project.search(BUILD_VARIABLE).map(({ match }) => match[1] ?? '')
  if (read.length > 0)
    draft.notes.add(
      `The build of ${name} reads ${joinNames([...new Set(read)])}. Check that env has those that it needs.`,
    )
  const base = /^\s*base:\s*["'](\/[\w./-]+?)\/?["']/m.exec(
    project.text(...project.list().filter(file => /^(vite|astro)\.config\./.test(file))),
  )?.[1]
  if (base === undefined) return
  draft.services[name] = { ...site, domains: [domain, domain + base] }
  draft.comment(name, 'domains', `Its pages look for their files in ${base}.`)
}

/** The framework only says what the application needs. The Dockerfile says how it starts. */
function addImage(project: Project, part: Part | undefined, draft: Draft): void {
  const text = project.text('Dockerfile')
  const last = (pattern: RegExp) => [...text.matchAll(pattern)].at(-1)?.[1]
  const plan = part?.framework.plan(project, draft) ?? { web: {} }
  const build = { dockerfile: 'Dockerfile' }
  const web: Service = (draft.services['web'] = { build })
  const needs: Partial<Needs> =
    'static' in plan.web
      ? {}
      : needsOf(project, part?.framework.language.libraries(project) ?? [], plan, draft)
  const exposed =
    last(/^\s*EXPOSE\s+(\d+)/gim) ??
    last(/^\s*(?:ENV|ARG)\s+PORT[= ]"?(\d+)/gim) ??
    last(/^CMD.*(?:--port\W+|0\.0\.0\.0:)(\d+)/gim)
  const port = Number(
    exposed ?? needs.port ?? (/^FROM\s+(nginx|httpd|caddy|php:\S*apache)/im.test(text) ? 80 : 8080),
  )
  if (exposed === undefined)
    draft.comment(
      'web',
      'port',
      'The Dockerfile has no EXPOSE. The container must listen here, and gets this number as PORT.',
    )
  const declared = [...text.matchAll(/^\s*VOLUME\s+(.*)/gim)].flatMap(
    ([, list = '']) => list.match(/\/[\w./-]+/g) ?? [],
  )
  const isInVariable = Object.values(needs.env ?? {}).some(value => value.includes('${DATA_DIR}'))
  const dataDir = declared[0] ?? '/data'
  const ofCode = (needs.data?.paths ?? []).map(path =>
    posix.extname(path) ? posix.dirname(path) : path,
  )
  const workdir = last(/^\s*WORKDIR\s+(\/\S*)/gim) ?? '/'
  const outside = ofCode
    .map(path => posix.join(workdir, path))
    .filter(path => !declared.some(folder => `${path}/`.startsWith(posix.join(folder, '/'))))
  const isCode = (path: string) => posix.relative(workdir, path) === ''
  if (outside.some(isCode))
    draft.problems.add(
      'The database is a file beside the code, so each deploy would lose it. Move it into a folder, and name that in "volumes"',
    )
  const folders = new Set([
    ...declared,
    ...(isInVariable ? [dataDir] : []),
    ...outside.filter(path => !isCode(path)),
  ])
  const volumes =
    folders.size > 0
      ? [...folders].map(folder => `${folder.replace(/\W+/g, '-').replace(/^-|-$/g, '')}:${folder}`)
      : undefined
  const entries = Object.entries(needs.env ?? {}).map(([name, value]) => [
    name,
    value.replace('${DATA_DIR}', dataDir),
  ])
  const env = envOf({
    ...(part?.framework.language === python && TRUSTS_PROXY),
    ...Object.fromEntries(entries),
  })
  const { web: command, release, ...others } = procfileOf(project)
  // A container's command has no shell.
  const inShell = (line: string | undefined) =>
    line && /[$&|;<>]/.test(line) ? ['sh', '-c', line] : line
  const hasCommand = /^\s*(CMD|ENTRYPOINT)\b/im.test(text)
  const migration =
    release ??
    (/^\s*ENTRYPOINT\b|^\s*CMD.*migrat/im.test(text) || part?.framework.language === node
      ? undefined
      : plan.migration)
  if (migration === undefined && plan.migration)
    draft.notes.add(`If the image does not migrate by itself, add: pre_deploy: ${plan.migration}`)
  Object.assign(web, {
    command: hasCommand ? undefined : inShell(command),
    port,
    pre_deploy: inShell(migration),
    domains: [draft.site.domain],
    ready: { tcp: true },
    volumes,
  })
  if (volumes === undefined) limitReplicas('web', needs, draft)
  else
    draft.comment('web', 'volumes', 'This data is on one host. So one replica runs, and stays there.')
  web['env'] = env
  addWorkers(
    project,
    others,
    line => ({
      build: { ...build },
      // Without a CMD, the entrypoint is the web server itself, and would get the command as its arguments.
      [hasCommand && !/^\s*CMD\b/im.test(text) ? 'entrypoint' : 'command']: inShell(line),
      volumes: volumes && [...volumes],
      data: volumes && true,
      env,
    }),
    draft,
  )
  draft.sources.add('Dockerfile')
}

function limitReplicas(name: string, { single }: Partial<Needs>, draft: Draft): void {
  if (single === undefined) return
  Object.assign(draft.services[name] ?? {}, { scale: 1 })
  draft.comment(name, 'scale', single)
}

/** Adds one replica of each worker, and the jobs of `app.json`, as Dokku has them. */
function addWorkers(
  project: Project,
  workers: NonNullable<Plan['workers']>,
  serviceOf: (command: string) => Service,
  draft: Draft,
): void {
  for (const [name, command] of Object.entries(workers)) {
    if (!command) continue
    const { env, ...service } = serviceOf(command)
    draft.services[name] = { ...service, scale: service['data'] ? undefined : 1, env }
  }
  const { cron } = project.json<{ cron: { command: string; schedule: string }[] }>('app.json')
  for (const [index, { command, schedule }] of (Array.isArray(cron) ? cron : []).entries()) {
    const { env, ...service } = serviceOf(command)
    draft.services[index === 0 ? 'job' : `job-${index + 1}`] = { ...service, schedule, env }
  }
}

function envOf(env: Record<string, string>): Record<string, string> | undefined {
  return Object.keys(env).length > 0 ? env : undefined
}

function procfileOf(project: Project): Record<string, string> {
  const lines = [...project.text('Procfile').matchAll(/^([A-Za-z0-9][\w-]*):\s*(.*\S)/gm)]
  return Object.fromEntries(lines.map(([, name, command]) => [name, command]))
}
