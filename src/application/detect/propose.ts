/** Proposes an application's first file, from what its repository declares and what the user answers (docs/decisions/0077). */
import { messageOf, UsageError } from '../../base/tools/index.ts'
import { APPLICATION_FILE, readApplication } from '../file/file.ts'
import { withSecrets } from '../release/secrets.ts'
import { addCompose, composeSourcesOf, DEVELOPMENT } from './compose.ts'
import type { Draft } from './draft.ts'
import { unknownPart } from './frameworks.ts'
import { addImage, uncheckedText } from './image.ts'
import { html } from './languages.ts'
import { addParts, partsOf } from './parts.ts'
import type { Part } from './plan.ts'
import { instructionsIn, type Project } from './project.ts'

export const SOURCE_KINDS = ['compose', 'dockerfile', 'code'] as const
export type SourceKind = (typeof SOURCE_KINDS)[number]

const OF_OTHER_TOOLS =
  /^(\.envrc.*|(fly|netlify|nixpacks)\.toml|(vercel|railpack|railway)\.json|render\.yaml|Caddyfile|Staticfile)$/

/** One way to run a repository. */
interface Source {
  readonly kind: SourceKind
  readonly label: string
  readonly isForDevelopment: boolean
  /** True for a Compose file that builds the code. */
  readonly builds?: boolean
  readonly add: () => Promise<void>
}

/**
 * Fills a draft. Each folder gets one, also if it tells nothing.
 * @param kind the only kind of source that may be used
 * @throws UsageError if a file cannot be read, or if there is no source of that kind
 */
export async function propose(project: Project, draft: Draft, kind?: SourceKind): Promise<void> {
  const parts = partsOf(project, draft)
  const hasCode = parts.some(part => part.language !== html || !part.isGeneric)
  const all = await sourcesOf(project, parts, kind, draft)
  const isUsable = (source: Source) =>
    source.kind === 'code' ? hasCode || all.length === 1 : !hasCode || draft.laptop.docker !== undefined
  const rankOf = ({ label, isForDevelopment }: Source) =>
    isForDevelopment ? 2 : Number(!label.includes('prod'))
  const sources = all
    .filter(source => (kind === undefined ? isUsable(source) : source.kind === kind))
    .sort((a, b) => rankOf(a) - rankOf(b))
  const [best, ...others] = sources
  if (best === undefined)
    throw new UsageError('--from: this folder has no such file with an application')
  const choices = Object.fromEntries(
    sources.map(({ label, isForDevelopment }) => [
      label,
      isForDevelopment ? `${label} (seems to be for development)` : label,
    ]),
  )
  const label =
    others.length === 0
      ? best.label
      : await draft.ask({ text: 'What should Muster deploy?', choices, default: best.label })
  const chosen = sources.find(source => source.label === label) ?? best
  if (others.length === 0 && best.isForDevelopment)
    await draft.warn(`${label} seems to be for development.`)
  for (const source of all.filter(
    each =>
      each !== chosen &&
      (each.kind === chosen.kind || each.kind === 'compose' || chosen.kind === 'code'),
  ))
    draft.notes.add(`Not used: ${source.label}.`)
  for (const name of project.list().filter(each => OF_OTHER_TOOLS.test(each)))
    draft.notes.add(`Not used: ${name}.`)
  for (const name of chosen.kind === 'code' ? project.find(/(^|\/)cron(tab|jobs)$/) : [])
    await draft.warn(`The jobs in ${name} do not run. Each needs a service with a "schedule".`)
  await chosen.add()
  for (const part of parts) if (chosen.builds && part.plan.check) await draft.warn(uncheckedText(part))
  if (draft.site.hasSubdomains) await addSubdomains(project, draft)
  checkFile(draft)
}

async function addSubdomains(project: Project, draft: Draft): Promise<void> {
  const { domain, hostname, origin } = draft.site
  for (const { domains } of Object.values(draft.services))
    if (Array.isArray(domains))
      for (const own of domains.filter(each => `${each}/`.startsWith(`${domain}/`)))
        domains.push(own.replace(hostname, '*.$&'))
  if (!origin.startsWith('https')) return
  const hook = await draft.ask({
    text: `The certificate for *.${hostname} needs a TXT record in DNS. Which script of this repository sets it, as for lego's provider exec?`,
    default: 'dns-hook.sh',
    check: path => (project.text(path) === '' ? 'There is no such file' : undefined),
  })
  draft.dnsHook = hook.includes('/') ? hook : `./${hook}`
}

/** Marks what a deploy would refuse, and each variable that it would take from the shell. */
function checkFile(draft: Draft): void {
  const variables = new Proxy(draft.secrets, {
    get(secrets, name: string) {
      if (name && !(name in secrets)) draft.open.add(`This file would take ${name} from your shell.`)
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

async function sourcesOf(
  project: Project,
  parts: readonly Part[],
  kind: SourceKind | undefined,
  draft: Draft,
): Promise<Source[]> {
  const server = parts.find(({ plan }) => !('static' in plan.web)) ?? unknownPart(project)
  const dockerfiles = project.list().filter(name => /^Dockerfile([.-](?!.*ignore)[\w.-]+)?$/.test(name))
  const composed = await composeSourcesOf(project, kind, draft)
  return [
    ...composed.map(source => ({
      ...source,
      kind: 'compose' as const,
      add: () => addCompose(project, source.files, draft),
    })),
    ...dockerfiles.map(name => ({
      kind: 'dockerfile' as const,
      label: name,
      isForDevelopment:
        /dev|test/.test(name) ||
        DEVELOPMENT.test(instructionsIn(project.text(name), 'CMD').at(-1) ?? ''),
      add: () => addImage(server, name, draft),
    })),
    {
      kind: 'code',
      label: `The code, without Docker: ${[...new Set(parts.map(({ name }) => name))].join(', ')}`,
      isForDevelopment: false,
      add: () => addParts(parts, draft),
    },
  ]
}
