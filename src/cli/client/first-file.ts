/** Writes an application's first file, after two questions. */
import { appendFileSync, existsSync, writeFileSync } from 'node:fs'
import { basename, resolve } from 'node:path'
import { createInterface } from 'node:readline/promises'
import {
  type Answers,
  APPLICATION_FILE,
  type Draft,
  labelOf,
  type Project,
  propose,
  SOURCE_KINDS,
  type SourceKind,
  VARIABLES_FILE,
} from '../../application/index.ts'
import {
  isDomainWithPath,
  joinNames,
  parseEnvFile,
  printableLines,
  splitDomain,
  succeeds,
  systemRandom,
  UsageError,
} from '../../base/tools/index.ts'
import { hostnameOf, manualFolder, projectIn } from '../../deploy/index.ts'
import { toChoice } from '../options/to-choice.ts'
import { print, printMessage } from '../output/output.ts'

export interface FirstFileOptions {
  readonly hosts?: readonly string[]
  readonly domain?: string
  readonly from?: string
  readonly dryRun?: boolean
}

const EXAMPLE = { hosts: ['root@203.0.113.10'], domain: 'shop.example.org' }

/**
 * Writes `muster.yaml`, and its secrets into `.env.muster`. With `dryRun`, it only prints the file.
 * @returns true if a deploy can follow
 * @throws UsageError if an answer is missing, or if the user must change something first
 */
export async function writeFirstFile(options: FirstFileOptions): Promise<boolean> {
  const project = projectIn('.')
  const kinds =
    options.from === undefined
      ? await usableKinds(project)
      : [toChoice('--from', options.from, SOURCE_KINDS)]
  const example = propose(project, await siteOf(EXAMPLE), kinds)
  if (example === undefined)
    throw new UsageError(
      `there is no ${APPLICATION_FILE} here, and Muster has found no ${options.from ?? 'framework, Procfile, Dockerfile or Compose file'} that tells how to start. ${manualFolder()}/frameworks/README.md lists what it knows, and shows a file to begin with`,
    )
  printMessage(
    `There is no ${APPLICATION_FILE} here. Muster writes one for ${joinNames([...example.sources])}.`,
  )
  const draft = propose(project, await siteOf(await answersOf(options)), kinds) as Draft
  if (options.dryRun) {
    print(printableLines(draft.text().trimEnd()))
    return false
  }
  if (!draft.awaitsCode) await write(draft, project)
  if (draft.problems.size === 0) return true
  const steps = [...draft.problems].map(problem => `- ${problem}`).join('\n')
  throw new UsageError(
    `nothing was deployed yet. Do this first, commit it, and run ${draft.awaitsCode ? 'this command' : 'muster deploy'} again:\n${steps}`,
  )
}

/** Docker builds on this computer. Without it, the code is the better way, if Muster knows it. */
async function usableKinds(project: Project): Promise<readonly SourceKind[]> {
  const site = { ...EXAMPLE, name: 'app', hostname: '', origin: '', random: systemRandom }
  return !(await succeeds(['docker', '--version'])) && propose(project, site, ['code'])
    ? ['code']
    : SOURCE_KINDS
}

async function answersOf({ hosts = [], domain, dryRun }: FirstFileOptions): Promise<typeof EXAMPLE> {
  const split = (text: string) => text.split(/[\s,]+/).filter(Boolean)
  const answers = { hosts: split(hosts.join(' ')), domain }
  if (dryRun)
    return {
      hosts: hosts.length > 0 ? answers.hosts : EXAMPLE.hosts,
      domain: domainOf(domain ?? EXAMPLE.domain),
    }
  if (process.stdin.isTTY) {
    const lines = createInterface({ input: process.stdin, output: process.stderr })
    try {
      if (hosts.length === 0)
        answers.hosts = split(
          await lines.question('The hosts, as for ssh (root@203.0.113.10 root@203.0.113.11): '),
        )
      if (answers.hosts.length > 0)
        answers.domain ??= await lines.question('The domain (none: plain HTTP, under any name): ')
    } finally {
      lines.close()
    }
  }
  if (answers.hosts.length === 0 || answers.domain === undefined)
    throw new UsageError(
      'nothing was written. Name the hosts and the domain, as in: muster deploy --hosts root@203.0.113.10 --domain shop.example.org',
    )
  const wrong = answers.hosts.find(host => host.startsWith('-'))
  if (wrong !== undefined) throw new UsageError(`${wrong} is no host. Nothing was written`)
  return { hosts: answers.hosts, domain: domainOf(answers.domain) }
}

function domainOf(answer: string): string {
  const domain =
    answer
      .trim()
      .toLowerCase()
      .replace(/^https:\/\/|\/$|^none$/g, '') || '*'
  if (!isDomainWithPath(domain) || splitDomain(domain).path !== '')
    throw new UsageError(
      `"${answer}" is no domain, such as shop.example.org. If you have none, say: none`,
    )
  return domain
}

async function siteOf({ hosts, domain }: typeof EXAMPLE): Promise<Answers> {
  const folder = basename(resolve('.'))
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, '-')
  const name =
    folder
      .replace(/^[^a-z]+/, '')
      .slice(0, 24)
      .replace(/-$/, '')
      .replace(/^site$/, 'my-site') || 'app'
  const { host, isHttps } = splitDomain(domain)
  const [first = ''] = hosts
  const hostname = host === '*' ? ((await hostnameOf(first)) ?? labelOf(first)) : host
  return {
    name,
    hosts,
    domain,
    hostname,
    origin: `${isHttps ? 'https' : 'http'}://${hostname}`,
    random: systemRandom,
  }
}

async function write(draft: Draft, project: Project): Promise<void> {
  const known = parseEnvFile(project.text(VARIABLES_FILE))
  const secrets = Object.entries(draft.secrets).filter(([name]) => !(name in known))
  const append = (path: string, text: string, mode: number) => {
    if (project.isLink(path)) throw new UsageError(`${path} is a symbolic link, so nothing was written`)
    appendFileSync(path, /[^\n]$/.test(project.text(path)) ? `\n${text}` : text, { mode })
  }
  const mustIgnore =
    secrets.length > 0 && !(await succeeds(['git', 'check-ignore', '-q', VARIABLES_FILE]))
  if (mustIgnore) append('.gitignore', `${VARIABLES_FILE}\n`, 0o644)
  if (secrets.length > 0) {
    append(
      VARIABLES_FILE,
      secrets
        .map(
          ([name, value]) =>
            `${name}=${/^[\w:/+=.-]*$/.test(value) ? value : value.includes("'") ? `"${value}"` : `'${value}'`}\n`,
        )
        .join(''),
      0o600,
    )
  }
  writeFileSync(APPLICATION_FILE, draft.text(), { flag: 'wx' })
  const ofSecrets = existsSync(VARIABLES_FILE)
    ? ` Its secrets are in ${VARIABLES_FILE}, which git ignores: keep a copy.`
    : ''
  printMessage(
    `\n${printableLines(draft.text())}\nWrote ${APPLICATION_FILE}. Commit it${mustIgnore ? ', and .gitignore' : ''}.${ofSecrets}\n`,
  )
}
