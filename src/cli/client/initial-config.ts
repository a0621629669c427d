/**
 * Generates an application's initial `muster.yaml`. In a terminal, it asks the user for whatever can't
 * be detected from the repository.
 */
import { appendFileSync, existsSync, writeFileSync } from 'node:fs'
import { basename, posix, resolve } from 'node:path'
import { readSavedVariables } from '../options/application-files.ts'
import {
  APPLICATION_FILE,
  DraftConfig,
  toHostLabel,
  toSshDestination,
  type Project,
  proposeApplication,
  type Question,
  type Site,
  SOURCE_KINDS,
  VARIABLES_FILE,
  splitAnswer,
} from '../../application/index.ts'
import {
  isDomainWithPath,
  joinNames,
  formatEnvLine,
  respellDomain,
  writeFileAtomic,
  printableLines,
  run,
  shell,
  splitDomain,
  commandSucceeds,
  systemRandom,
  UsageError,
  syncDirectory,
} from '../../base/tools/index.ts'
import {
  DeployRefusedError,
  createDockerReader,
  exportCommit,
  resolveSshHostname,
  manualDirectory,
  openProject,
  remarkText,
  Session,
  surveyCluster,
} from '../../deploy/index.ts'
import { APPLICATION_NAME } from '../../replicas/applications/schema.ts'
import { toChoice } from '../options/to-choice.ts'
import { ask, hasTerminal } from '../output/ask.ts'
import { print, printMessage } from '../output/output.ts'

export interface InitialConfigOptions {
  readonly hosts?: readonly string[]
  readonly domain?: string
  readonly from?: string
  readonly dryRun?: boolean
  readonly dirty?: boolean
}

/**
 * A round of questions. The first round only asks for settings that have no safe default. The user can
 * then review the environment variables, or all settings.
 */
type Round = 'first' | 'variables' | 'all'

const EXAMPLE = { hosts: 'root@203.0.113.10', domain: 'shop.example.org' }
const INVALID_DOMAIN_MESSAGE = `is not a single domain, such as ${EXAMPLE.domain}. You can add more to ${APPLICATION_FILE} later. If you have no domain, enter "none"`

/**
 * Generates `muster.yaml`, and saves its secrets in `.env.muster`. With `dryRun`, it only prints the
 * proposed file.
 * @returns undefined if the user doesn't want to deploy now. `isFirst` is false if the application
 *   already exists on the hosts
 * @throws UsageError
 */
export async function generateInitialConfig(
  options: InitialConfigOptions,
): Promise<{ isFirst: boolean } | undefined> {
  const kind = options.from === undefined ? undefined : toChoice('--from', options.from, SOURCE_KINDS)
  printMessage(`There is no ${APPLICATION_FILE} here yet, so Muster will propose one.`)
  using session = new Session()
  const project = await exportProjectFiles(`${session.directory}/code`, options.dirty === true)
  const localMachine = await inspectLocalMachine()
  const askIn = createRoundPrompter()
  const { site, isInUse } = await chooseNameHostsAndDomain(options)
  for (let round: Round = 'first'; ;) {
    const draft = new DraftConfig(site, {
      ...localMachine,
      ask: askIn(round),
      asksAll: round !== 'first',
    })
    await proposeApplication(project, draft, kind)
    const secrets = await chooseSecretsToSave(draft, isInUse)
    for (const [path, text] of Object.entries(draft.files))
      printMessage(printableLines(`\n# ${path}\n${localMachine.files.readText(path) || text}`))
    if (options.dryRun) {
      print(printableLines(draft.text().trimEnd()))
      return undefined
    }
    printMessage(printableLines(`\n# ${APPLICATION_FILE}\n${draft.text()}`))
    const answer = hasTerminal() ? await ask(buildFinalQuestion(draft)) : 'deploy'
    if (answer === 'variables' || answer === 'all') {
      round = answer
      continue
    }
    await writeDraft(draft, secrets, localMachine.files)
    return answer === 'deploy' ? { isFirst: !isInUse } : undefined
  }
}

/**
 * Exports exactly the files that the deploy will send, and tells the user about uncommitted changes
 * that will be left out.
 */
async function exportProjectFiles(directory: string, isDirty: boolean): Promise<Project> {
  const { changed } = await exportCommit(directory, isDirty).catch((failure: unknown) => {
    if (!(failure instanceof DeployRefusedError)) throw failure
    const wording = {
      application: '',
      file: APPLICATION_FILE,
      fileOption: '',
      manual: manualDirectory(),
    }
    throw new UsageError(failure.refusals.map(refusal => remarkText(refusal, wording)).join('\n'))
  })
  const unsent = changed.filter(path => !/^\.(env|gitignore)/.test(path))
  if (!isDirty && unsent.length > 0)
    printMessage(
      printableLines(
        `Muster reads and deploys the last commit, so it ignores your changes to ${joinNames(unsent.length > 5 ? [...unsent.slice(0, 5), 'others'] : unsent)}. To include them, commit them or add --dirty.`,
      ),
    )
  return openProject(directory)
}

/**
 * Returns a function that creates the prompt function for a `Round` of questions. Later rounds offer
 * the earlier answers as defaults. The `variables` round only asks about environment variables, and
 * reuses the earlier answers for all other questions.
 */
function createRoundPrompter() {
  const answers = new Map<string, string>()
  const askIn = (round: Round) => async (question: Question) => {
    const earlier = answers.get(question.text) ?? question.default
    if (round === 'variables' && !question.isAboutVariables) return earlier
    const answer = await ask({ ...question, default: earlier })
    answers.set(question.text, answer)
    return answer
  }
  return (round: Round) => (hasTerminal() ? askIn(round) : undefined)
}

async function inspectLocalMachine() {
  const files = openProject('.')
  const tracked = (await run(['git', 'ls-files', '-z'])).split('\0').filter(Boolean)
  return {
    files,
    docker: (await commandSucceeds(['docker', '--version']))
      ? createDockerReader('.', printMessage)
      : undefined,
    isTracked: (path: string) =>
      tracked.some(file => `${file}/`.startsWith(posix.join('/', path, '/').slice(1))),
    saved: Object.keys(readSavedVariables()),
    exported: Object.keys(process.env),
    nodeMajor: String(Number.parseInt(process.versions.node, 10)),
    random: systemRandom,
  }
}

function buildFinalQuestion({ open }: DraftConfig): Question {
  return {
    text:
      open.size === 0
        ? `Deploy with this ${APPLICATION_FILE}? Afterwards, Muster looks for files that the application has written, and offers to keep them.`
        : `The lines marked OPEN must be resolved before a deploy. What do you want to do?`,
    choices: {
      ...(open.size === 0 && { deploy: 'Yes, deploy' }),
      variables: 'Add or change environment variables first',
      all: 'Review all settings first, such as the commands and the database',
      write: `Only write ${APPLICATION_FILE}, so that I can edit it`,
    },
    default: open.size === 0 ? 'deploy' : 'write',
  }
}

/**
 * Returns the names and values of the generated secrets that should be added to `.env.muster`. If the
 * application already exists on the hosts, the user is asked first, because a new key could lock the
 * application out of its data.
 */
async function chooseSecretsToSave(draft: DraftConfig, isInUse: boolean): Promise<[string, string][]> {
  const { saved, exported } = draft.client
  const names = Object.keys(draft.secrets).filter(name => draft.text().includes(`\${${name}}`))
  for (const name of names.filter(each => exported.includes(each)))
    draft.notes.add(`The value of ${name} comes from your shell.`)
  const lacking = names.filter(name => !saved.includes(name))
  const question = {
    text: `${draft.site.name} could lose access to its data if it already uses ${joinNames(lacking)} and the values change. Which values should it use?`,
    choices: {
      old: `The current ones, which I will copy into ${VARIABLES_FILE}`,
      new: 'New random ones',
    },
    default: 'old',
  }
  if (isInUse && lacking.length > 0 && (await draft.ask(question)) === 'old') return []
  if (isInUse && !hasTerminal())
    draft.open.add(
      `These hosts already have an application called ${draft.site.name}. If this is a different application, change its name.`,
    )
  return Object.entries(draft.secrets).filter(([name]) => lacking.includes(name))
}

/**
 * Determines the application's name, hosts and domain. `isInUse` is true if the hosts already have an
 * application with that name.
 */
async function chooseNameHostsAndDomain(
  options: InitialConfigOptions,
): Promise<{ site: Site; isInUse: boolean }> {
  const { hosts, domain: enteredDomain } = await askForHostsAndDomain(options)
  const domain = enteredDomain.replace('*.', '')
  const survey = async (name: string) =>
    options.dryRun ? { isDeployed: false, balancers: undefined } : await surveyCluster(name, hosts)
  let name =
    basename(resolve('.'))
      .toLowerCase()
      .replace(/[^a-z0-9]+/g, '-')
      .replace(/^[^a-z]+/, '')
      .slice(0, 24)
      .replace(/-$/, '')
      .replace(/^site$/, 'my-site') || 'app'
  const { isDeployed, balancers } = await survey(name)
  let isInUse = isDeployed
  while (isInUse && hasTerminal()) {
    const answer = await ask({
      text: `These hosts already have an application called ${name}. Type that name to replace it and use its data, or type another name for the new application.`,
      default: '',
      check: text =>
        APPLICATION_NAME.test(text) && text !== 'site'
          ? undefined
          : 'Enter up to 24 lowercase letters, digits and hyphens',
    })
    if (answer === name) break
    name = answer
    isInUse = (await survey(name)).isDeployed
  }
  const { host, isHttps } = splitDomain(domain)
  const [first = ''] = hosts
  const hostname = host === '*' ? ((await resolveSshHostname(first)) ?? toHostLabel(first)) : host
  const origin = `${isHttps ? 'https' : 'http'}://${hostname}`
  const hasSubdomains = domain !== enteredDomain
  return { site: { name, hosts, balancers, domain, hostname, origin, hasSubdomains }, isInUse }
}

async function askForHostsAndDomain(
  options: InitialConfigOptions,
): Promise<{ hosts: string[]; domain: string }> {
  const answerTo = async (example: string, text: string, check: NonNullable<Question['check']>) => {
    if (options.dryRun) return example
    if (hasTerminal()) return ask({ text, default: '', check })
    throw new UsageError(
      shell`nothing was written. Specify the hosts and the domain, for example: muster deploy --hosts ${EXAMPLE.hosts} --domain ${EXAMPLE.domain}`,
    )
  }
  const hosts = splitAnswer(
    options.hosts?.join(' ') ||
      (await answerTo(
        EXAMPLE.hosts,
        'Which servers should run the application? Enter them as you would for ssh, for example: root@203.0.113.10 root@203.0.113.11',
        text => (splitAnswer(text).length > 0 ? undefined : 'Name at least one'),
      )),
  )
  const wrong = hosts.find(host => host.startsWith('-'))
  if (wrong !== undefined) throw new UsageError(`${wrong} is not a valid host. Nothing was written`)
  const answer =
    options.domain ??
    (await answerTo(
      EXAMPLE.domain,
      'Which domain should the application use? Muster gets a certificate for that domain. Press Enter to use plain HTTP without a domain.',
      text => (parseDomainAnswer(text) ? undefined : `That ${INVALID_DOMAIN_MESSAGE}`),
    ))
  const domain = parseDomainAnswer(answer)
  if (domain === undefined) throw new UsageError(`"${answer}" ${INVALID_DOMAIN_MESSAGE}`)
  return { hosts: hosts.map(toSshDestination), domain }
}

/**
 * Normalizes a domain that the user entered. Returns `*` for an empty answer or `none`, and undefined
 * if the answer isn't a single domain.
 */
function parseDomainAnswer(answer: string): string | undefined {
  const domain = respellDomain(answer.trim().toLowerCase()).replace(/\/$|^none$/, '') || '*'
  return isDomainWithPath(domain) && splitDomain(domain).path === '' ? domain : undefined
}

/**
 * Saves the secrets in `.env.muster`, makes git ignore that file, and creates `muster.yaml` and the
 * draft's other files unless they exist.
 */
async function writeDraft(
  draft: DraftConfig,
  secrets: readonly [string, string][],
  project: Project,
): Promise<void> {
  const withLines = (path: string, text: string) => {
    if (project.isLink(path)) throw new UsageError(`${path} is a symbolic link, so nothing was written`)
    return /[^\n]$/.test(project.readText(path)) ? `\n${text}` : text
  }
  const mustIgnore =
    Object.keys(draft.secrets).length > 0 &&
    !(await commandSucceeds(['git', 'check-ignore', '-q', VARIABLES_FILE]))
  if (mustIgnore)
    appendFileSync('.gitignore', withLines('.gitignore', `${VARIABLES_FILE}\n`), { flush: true })
  if (secrets.length > 0) {
    const lines = withLines(VARIABLES_FILE, secrets.map(secret => formatEnvLine(...secret)).join(''))
    // Write the whole file, because it may not be in UTF-8 yet.
    await writeFileAtomic(VARIABLES_FILE, project.readExactly(VARIABLES_FILE) + lines, 0o600)
    await syncDirectory('.') // The generated secrets exist nowhere else.
  }
  const files = Object.entries({ [APPLICATION_FILE]: draft.text(), ...draft.files }).filter(
    ([path]) => !existsSync(path),
  )
  for (const [path, text] of files) writeFileSync(path, text, { flag: 'wx' })
  const changed = [...files.map(([path]) => path), ...(mustIgnore ? ['.gitignore'] : [])]
  const secretsNote =
    secrets.length > 0
      ? ` The secrets are in ${VARIABLES_FILE}, which git ignores, so back up that file separately.`
      : ''
  printMessage(printableLines(`Commit ${joinNames(changed)}.${secretsNote}\n`))
}
