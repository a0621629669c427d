/**
 * Proposes an application's first `muster.yaml`, based on what its repository declares and on the
 * user's answers (docs/decisions/0077).
 */
import { DockerfileParser } from 'dockerfile-ast'
import { messageOf, UsageError } from '../../base/tools/index.ts'
import { APPLICATION_FILE, readApplication } from '../file/file.ts'
import { withSecrets } from '../release/secrets.ts'
import { addComposeServices, findComposeSources, DEV_SERVER_COMMAND } from './compose.ts'
import type { DraftConfig } from './draft.ts'
import { createUnrecognizedApp } from './frameworks.ts'
import { addDockerfileService, debugModeWarning } from './image.ts'
import { html } from './languages.ts'
import { addDetectedApps, detectRepositoryParts } from './repository-parts.ts'
import type { DetectedApp } from './plan.ts'
import { extractInstructions, type Project } from './project.ts'

export const SOURCE_KINDS = ['compose', 'dockerfile', 'code'] as const
export type SourceKind = (typeof SOURCE_KINDS)[number]

const FOR_DEVELOPMENT = 'seems to be for development'
const OTHER_TOOLS_CONFIG_FILE =
  /^(\.envrc.*|(fly|netlify|nixpacks)\.toml|(vercel|railpack|railway)\.json|render\.yaml|Caddyfile|Staticfile)$/

/** One way to run a repository: with a Compose file, with a Dockerfile, or directly from its code. */
interface Source {
  readonly kind: SourceKind
  readonly label: string
  /**
   * The reason why this source is unlikely to work in production, or undefined if no problem was found.
   */
  readonly flaw: string | undefined
  /** True if the source is a Compose file that builds an image from the repository's code. */
  readonly builds?: boolean
  readonly add: () => Promise<void>
}

/**
 * Chooses how to run the repository, and adds the resulting services to `draft`. This produces a draft
 * even for a directory in which nothing is recognized.
 * @param kind If given, only sources of this kind are considered.
 * @throws UsageError if a file cannot be read, or if there is no source of that kind.
 */
export async function proposeApplication(
  project: Project,
  draft: DraftConfig,
  kind?: SourceKind,
): Promise<void> {
  const parts = detectRepositoryParts(project, draft)
  const hasCode = parts.some(part => part.language !== html || !part.isGeneric)
  const needsCompose = kind ? kind === 'compose' : !hasCode && !project.has('Dockerfile')
  const all = await listWaysToRun(project, parts, needsCompose, draft)
  const isUsable = (source: Source) =>
    source.kind === 'code' ? hasCode || all.length === 1 : !hasCode || draft.client.docker !== undefined
  const isKnown = parts.some(part => !part.isGeneric)
  // The lowest rank is preferred. Most Compose files are written for development, so a Compose file
  // only ranks first if its name contains "prod".
  const ranks = { dockerfile: 1, code: isKnown ? 2 : 4, compose: 3 }
  const rankOf = (source: Source) =>
    source.flaw ? 5 : source.label.includes('prod') ? 0 : ranks[source.kind]
  const sources = all
    .filter(source => (kind === undefined ? isUsable(source) : source.kind === kind))
    .sort((a, b) => rankOf(a) - rankOf(b))
  const [best, ...others] = sources
  if (best === undefined)
    throw new UsageError('--from: this repository does not describe an application in that format')
  const choices = Object.fromEntries(
    sources.map(({ label, flaw }) => [label, flaw ? `${label} (${flaw})` : label]),
  )
  const text = 'This repository can be run in several ways. Which one should Muster deploy?'
  const label =
    others.length === 0 ? best.label : await draft.ask({ text, choices, default: best.label })
  const chosen = sources.find(source => source.label === label) ?? best
  if (others.length === 0 && best.flaw) await draft.warn(`${label} ${best.flaw}.`)
  for (const source of all.filter(
    each =>
      each !== chosen &&
      (each.kind === chosen.kind || each.kind === 'compose' || chosen.kind === 'code'),
  ))
    draft.notes.add(`Not used: ${source.label}.`)
  for (const name of project.list().filter(each => OTHER_TOOLS_CONFIG_FILE.test(each)))
    draft.notes.add(`Not used: ${name}.`)
  for (const name of chosen.kind === 'code' ? project.findPaths(/(^|\/)cron(tab|jobs)$/) : [])
    if (project.readText(name))
      draft.notes.add(
        `The cron jobs in ${name} won't run until you add a service with a "schedule" for each.`,
      )
  await chosen.add()
  for (const part of parts)
    if (chosen.builds && part.plan.check) await draft.warn(debugModeWarning(part))
  for (const [name, { command }] of Object.entries(draft.services))
    if (chosen.kind === 'code' && /\bpm2\b/.test(String(command)))
      await draft.warn(
        `${name} starts pm2, but Muster supervises its processes itself. Change its command to start your script with node, as described in the guide "Coming from pm2".`,
      )
  if (draft.site.hasSubdomains) await addSubdomains(project, draft)
  recordDraftProblems(draft)
}

async function addSubdomains(project: Project, draft: DraftConfig): Promise<void> {
  const { domain, hostname, origin } = draft.site
  for (const { domains } of Object.values(draft.services))
    if (Array.isArray(domains))
      for (const siteDomain of domains.filter(each => `${each}/`.startsWith(`${domain}/`)))
        domains.push(siteDomain.replace(hostname, '*.$&'))
  if (!origin.startsWith('https')) return
  const hook = await draft.ask({
    text: `A certificate for *.${hostname} needs a TXT record in DNS. Which script in this repository sets that record? Muster calls the script the same way as the "exec" provider in lego does.`,
    default: 'dns-hook.sh',
    check: path => (project.readText(path) === '' ? 'There is no such file' : undefined),
  })
  draft.dnsHook = hook.includes('/') ? hook : `./${hook}`
}

/**
 * Validates the draft as a deploy would, and records the problems in `draft.open`. An environment
 * variable that would be read from the user's shell also counts as a problem.
 */
function recordDraftProblems(draft: DraftConfig): void {
  const variables = new Proxy(draft.secrets, {
    get(secrets, name: string) {
      if (name && !(name in secrets))
        draft.open.add(`This file would read ${name} from your shell's environment.`)
      return secrets[name]
    },
  })
  try {
    withSecrets(
      readApplication([{ path: APPLICATION_FILE, text: draft.text() }], variables),
      variables,
      () => '',
    )
  } catch (failure) {
    draft.open.add(messageOf(failure).replace(/muster\.yaml[:\d]*/g, ''))
  }
}

async function listWaysToRun(
  project: Project,
  parts: readonly DetectedApp[],
  needsCompose: boolean,
  draft: DraftConfig,
): Promise<Source[]> {
  const server = parts.find(({ plan }) => !('static' in plan.web)) ?? createUnrecognizedApp(project)
  const dockerfiles = project.list().filter(name => /^Dockerfile([.-](?!.*ignore)[\w.-]+)?$/.test(name))
  const composed = await findComposeSources(project, needsCompose, draft)
  return [
    ...composed.map(source => ({
      ...source,
      kind: 'compose' as const,
      flaw: source.isForDevelopment ? FOR_DEVELOPMENT : undefined,
      add: () => addComposeServices(project, source.files, draft),
    })),
    ...dockerfiles.map(name => ({
      kind: 'dockerfile' as const,
      label: name,
      flaw: findDockerfileProblem(project, name),
      add: () => addDockerfileService(server, name, draft),
    })),
    {
      kind: 'code',
      label: `The code, without Docker: ${[...new Set(parts.map(({ name }) => name))].join(', ')}`,
      flaw: undefined,
      add: () => addDetectedApps(parts, draft),
    },
  ]
}

/**
 * Returns the reason why a Dockerfile is unlikely to work in production, or undefined if no problem is
 * found.
 */
function findDockerfileProblem(project: Project, dockerfile: string): string | undefined {
  const text = project.readText(dockerfile)
  if (
    /dev|test/.test(dockerfile) ||
    DEV_SERVER_COMMAND.test(extractInstructions(text, 'CMD').at(-1) ?? '')
  )
    return FOR_DEVELOPMENT
  const copies = DockerfileParser.parse(text)
    .getCOPYs()
    .filter(copy => copy.getFromFlag() === null)
  const missing = copies
    .flatMap(copy =>
      (copy.getOpeningBracket() ? copy.getJSONStrings() : copy.getArguments()).slice(0, -1),
    )
    // If a source path contains a wildcard or a variable, only check that the directories before it
    // exist.
    .map(source => source.getValue().replace(/"|[^/"]*[*?[$<].*/g, ''))
    .find(path => !project.has(path))
  return missing && `copies ${missing}, which a deploy doesn't send`
}
