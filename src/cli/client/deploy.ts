/** The options and the output of `muster deploy`, `rollback` and `restore`. */
import { ifKnown, parseDuration, readTextFile, shell, UsageError } from '../../base/tools/index.ts'
import {
  ConnectionError,
  Deployment,
  DeployRefusedError,
  executeIntent,
  findDataWithoutBackup,
  type Goal,
  type Intent,
  type Note,
  type Outcome,
  type Plan,
  createPlan,
  readWebServerFiles,
  type Refusal,
  releaseText,
  type Remark,
  remarkText,
  type Restore,
  type Step,
  stepText,
  CleanupError,
  RolledBackError,
  withoutInput,
} from '../../deploy/index.ts'
import { shortIdOf } from '../../replicas/backups/index.ts'
import { timeText } from '../../replicas/cron/sentences.ts'
import { CANARY_MS_MAX } from '../../replicas/rollout/client.ts'
import {
  type ApplicationSpec,
  findHost,
  toHostLabel,
  VARIABLES_FILE,
  withSecrets,
} from '../../application/index.ts'
import { EMPTY_RELEASE, releaseNameOf } from '../../replicas/applications/schema.ts'
import { fileOption, listOption, option } from '../options/command-spec.ts'
import { toInteger } from '../options/to-integer.ts'
import { getInvokingUserName } from '../options/user-name.ts'
import { volumesText } from '../output/data-text.ts'
import { errorText, EXIT, chooseExitCode } from '../output/exit.ts'
import {
  resolveOutputFormat,
  createInterruptSignal,
  type OutputOptions,
  print,
  printJson,
  printJsonError,
} from '../output/output.ts'
import {
  resolveApplicationFiles,
  loadApplication,
  readInterpolationVariables,
} from '../options/application-files.ts'
import { listRereadVariables } from './reread-values.ts'
import { Terminal } from '../output/terminal.ts'
import {
  askForConsent,
  canResolveByPrompting,
  findConsentImpliedByYes,
  offerToPinHosts,
} from './consent.ts'
import { canOfferToKeepFiles, isAboutWrittenFiles, offerToKeepFiles } from './keep-files-prompt.ts'

export const IGNORE_ERRORS = option(
  '--ignore-errors',
  'switch even if the new servers answer requests with errors',
)

export const ACCEPT = listOption(
  '--accept <TOKEN>',
  'confirm a change without a prompt, using the token that Muster printed when it refused the change',
)

/** The options that `muster deploy` and `rollback` share. */
export const DEPLOY_OPTIONS = [
  fileOption(),
  option('--dry-run', 'print the plan, and change nothing'),
  listOption('--skip <HOST>', 'continue without a host that is down'),
  option(
    '--canary-time <TIME>',
    'duration of the canary check on the first host (default: 3s to 10s, depending on traffic)',
  ),
  option('--parallelism <COUNT>', 'after the first host, switch this many hosts at a time'),
  ACCEPT,
  option('--verbose', 'print each step, and the full output of apt and the builds'),
]

interface DeployOptions extends OutputOptions {
  readonly file?: string
  readonly dryRun?: boolean
  /**
   * The release to roll back to, given as a prefix of its ID or commit. `true` means the release before
   * the active one.
   */
  readonly rollbackTo?: string | true
  readonly skip?: readonly string[]
  readonly remove?: boolean
  readonly restore?: Restore
  readonly yes?: boolean
  /**
   * True if this command just generated `muster.yaml`. The application is then simply named after the
   * directory, so its name may clash with an existing application's.
   */
  readonly isFirst?: boolean
  /**
   * True if the previous attempt found files that the application wrote outside its volumes, and this
   * attempt applies the user's decision about keeping them. The command then doesn't ask about such
   * files again.
   */
  readonly isKeeping?: boolean
  readonly dirty?: boolean
  readonly clean?: boolean
  readonly force?: boolean
  readonly accept?: readonly string[]
  readonly imports?: Readonly<Record<string, string>>
  readonly canaryTime?: string
  readonly parallelism?: string
  readonly ignoreErrors?: boolean
  readonly verbose?: boolean
}

/**
 * Runs a deploy, rollback, restore or removal. Prints the progress and the result, and sets the exit
 * status.
 * @throws UsageError or ConfigError, before connecting to any host
 */
export async function deploy(options: DeployOptions, file = loadApplication(options)): Promise<void> {
  const next = await attemptDeploy(options, file)
  if (next === undefined) return
  await deploy({ ...options, ...next, accept: [...(options.accept ?? []), ...(next.accept ?? [])] })
}

/**
 * Makes one attempt at the deploy.
 * @returns the options to change for another attempt, if the operator's answer to a prompt calls for
 *   one. Undefined if the command is finished
 */
async function attemptDeploy(
  options: DeployOptions,
  file: ApplicationSpec,
): Promise<DeployOptions | undefined> {
  const { rollbackTo, remove, restore, imports, clean: isClean = false, isFirst = false } = options
  const declared = { ...file, serverFiles: readWebServerFiles() }
  const { application, unset } =
    rollbackTo || remove || restore
      ? { application: declared, unset: [] }
      : withSecrets(declared, readInterpolationVariables(), path => readTextFile(path))
  const common = buildCommonIntent(application, options)
  const pace = parseRolloutOptions(options)
  const signal = createInterruptSignal()
  process.umask(0o022) // the file modes in a release must not depend on the user's umask
  using terminal = new Terminal(application, options)
  using deployment = new Deployment(application.name, pace, terminal, signal)
  const readIntent = async (): Promise<Intent> => {
    if (remove) return { ...common, kind: 'remove' }
    if (restore) return { ...common, kind: 'restore', ...restore }
    if (rollbackTo)
      return { ...common, kind: 'rollback', to: rollbackTo === true ? undefined : rollbackTo }
    const code = await deployment.readSource(
      application,
      [...resolveApplicationFiles(options), VARIABLES_FILE],
      options.dirty === true,
    )
    const reread = listRereadVariables(declared, application.secrets)
    return { ...common, ...code, kind: 'deploy', unset, reread, isClean, isFirst, imports }
  }
  let result: Awaited<ReturnType<typeof executeIntent>>
  let intent: Intent
  try {
    intent = await readIntent()
    if (options.dryRun) {
      printPlan(createPlan(intent, await deployment.observe(intent)), options, terminal)
      return undefined
    }
    result = await executeIntent(intent, deployment)
  } catch (failure) {
    printReplacedVolumes(deployment, terminal)
    if (failure instanceof RolledBackError && failure.cause instanceof DeployRefusedError)
      for (const refusal of failure.cause.refusals) terminal.remark(refusal)
    if (failure instanceof DeployRefusedError) {
      const accept = await handleRefusals(failure.refusals, deployment.begun, options, file, terminal)
      return accept && { accept }
    }
    printFailure(failure, signal.aborted, deployment.begun, terminal)
    if (resolveOutputFormat(options) === 'json') printJsonError(failure)
    if (isFirst && !signal.aborted && deployment.begun.at(-1)?.kind === 'build')
      printFirstDeployAdvice(terminal)
    return undefined
  }
  const end = await reportOutcome(result.outcome, result.goal, deployment, options, terminal)
  if (isFirst && !signal.aborted && result.outcome === 'failed') printFirstDeployAdvice(terminal)
  const unprotected = end.isActive ? await checkForDataOutsideVolumes(intent, deployment, terminal) : []
  const written = unprotected.filter(isAboutWrittenFiles)
  const shouldOfferToKeep =
    !options.isKeeping && !imports && !signal.aborted && canOfferToKeepFiles(written, file)
  for (const note of unprotected)
    if (shouldOfferToKeep) terminal.printRefusalForPrompt(note)
    else terminal.remark(note)
  terminal.clearProgress()
  printJsonResult(
    { ...end.data, ...(unprotected.length > 0 && { notes: unprotected }) },
    options,
    terminal,
  )
  if (resolveOutputFormat(options) === 'text') for (const address of end.data.addresses) print(address)
  for (const note of result.outcome === 'complete' ? deployment.notes : [])
    if (note.code === 'hosts-overridden') await offerToPinHosts([note.service], note.to, file)
  if (!shouldOfferToKeep) return undefined
  const accept = await offerToKeepFiles(written, file)
  if (accept !== undefined) return { accept, isKeeping: true, isFirst: false, clean: false }
  terminal.say('These files are still outside the volumes. To move them later, run: muster deploy')
  return undefined
}

/**
 * Returns the warnings about data that the deployed release has written outside its volumes. Never
 * rejects.
 */
async function checkForDataOutsideVolumes(
  intent: Intent,
  deployment: Deployment,
  terminal: Terminal,
): Promise<Note[]> {
  if (intent.kind !== 'deploy') return []
  const warn = (problem: string) =>
    terminal.say(`warning: could not check for data outside the volumes: ${problem}`)
  try {
    const facts = await deployment.observe(intent)
    for (const { host, problem } of facts.failures) warn(`${host}: ${problem}`)
    return findDataWithoutBackup(intent, facts)
  } catch (failure) {
    warn(errorText(failure))
    return []
  }
}

/**
 * Prints the reasons why the deploy was refused. In a terminal, also asks the operator whether to
 * continue anyway.
 * @returns the `--accept` tokens with which to try again, or undefined if the command should stop
 */
async function handleRefusals(
  refusals: readonly Refusal[],
  steps: readonly Step[],
  options: DeployOptions,
  file: ApplicationSpec,
  terminal: Terminal,
): Promise<string[] | undefined> {
  const show = (refusal: Refusal) => terminal.printRefusalForPrompt(refusal)
  const implied = options.yes && !options.dryRun ? findConsentImpliedByYes(refusals) : []
  if (implied.length === refusals.length) {
    refusals.forEach(show)
    return implied
  }
  if (options.dryRun || !canResolveByPrompting(refusals)) {
    printRefusals(refusals, steps, options, terminal)
    return undefined
  }
  const written = refusals.filter(isAboutWrittenFiles)
  const setAside = canOfferToKeepFiles(written, file)
    ? await offerToKeepFiles(written, file)
    : undefined
  if (setAside !== undefined) return setAside
  const tokens = await askForConsent(refusals, file, show)
  if (tokens === undefined) printRefusals([], steps, options, terminal)
  return tokens
}

function buildCommonIntent(application: ApplicationSpec, options: DeployOptions) {
  const { force: isForced = false, accept: accepted = [] } = options
  const skipped = resolveSkippedHosts(application, options)
  if (options.clean && (skipped.length > 0 || options.remove))
    throw new UsageError(
      '--clean cannot be combined with --remove or --skip. A skipped host would stay compromised, so if a host is down, remove it from "hosts"',
    )
  const user = process.env['GITHUB_ACTOR'] || process.env['GITLAB_USER_LOGIN'] || getInvokingUserName()
  return { application, user, skipped, isForced, accepted }
}

function parseRolloutOptions({ canaryTime, parallelism, ignoreErrors }: DeployOptions) {
  const ms = canaryTime === undefined ? undefined : canaryTime === '0' ? 0 : parseDuration(canaryTime)
  if (canaryTime !== undefined && (ms === undefined || ms > CANARY_MS_MAX))
    throw new UsageError(`--canary-time: "${canaryTime}" is not a duration of at most 1h, such as 30s`)
  return {
    watchFor: ms === undefined ? undefined : Math.round(ms),
    atOnce: toInteger('parallelism', parallelism, 1, 100),
    ignoresErrors: ignoreErrors === true,
  }
}

/**
 * Resolves the `--skip` arguments to host labels. Throws a UsageError if a host is unknown, or if no
 * hosts would remain.
 */
function resolveSkippedHosts(application: ApplicationSpec, { skip = [] }: DeployOptions): string[] {
  const all = application.hosts.map(({ destination }) => destination)
  const skipped = skip.map(name => {
    const found = findHost(all, name)
    if (found === undefined) throw new UsageError(`--skip: ${name} is not one of ${all.join(', ')}`)
    return toHostLabel(found)
  })
  if (new Set(skipped).size === all.length) throw new UsageError('--skip leaves no hosts to deploy to')
  return skipped
}

/**
 * Prints the plan for a dry run.
 * @throws DeployRefusedError if a real run would be refused
 */
function printPlan(
  { steps, refusals, notes, later, goal }: Plan,
  options: DeployOptions,
  terminal: Terminal,
): void {
  if (refusals.length > 0) throw new DeployRefusedError(...refusals)
  for (const note of notes) terminal.remark(note)
  for (const step of steps) terminal.say(stepText(step), 'host' in step ? step.host : undefined)
  if (steps.length === 0) terminal.say('nothing to do')
  for (const unknown of later) terminal.remark(unknown)
  terminal.say(`this was a dry run${ifKnown` with commit ${goal?.commit}`}; nothing has changed`)
  printJsonResult({ outcome: 'planned', commit: goal?.commit, steps, notes, later }, options, terminal)
}

function printRefusals(
  refusals: readonly Refusal[],
  steps: readonly Step[],
  options: DeployOptions,
  terminal: Terminal,
): void {
  for (const refusal of refusals) terminal.remark(refusal)
  terminal.say(describeStateAfterStop(steps, terminal))
  printJsonResult({ outcome: 'refused', steps, refusals }, options, terminal)
  const isFailure = refusals.some(({ code }) =>
    ['unreachable', 'no-effect', 'data-changed'].includes(code),
  )
  process.exitCode = isFailure ? EXIT.failed : EXIT.usage
}

function printFailure(
  failure: unknown,
  isInterrupted: boolean,
  steps: readonly Step[],
  terminal: Terminal,
): void {
  terminal.say(isInterrupted ? 'interrupted' : `muster: ${errorText(failure)}`)
  terminal.say(
    (failure instanceof RolledBackError
      ? 'The previous release was started again.'
      : failure instanceof CleanupError
        ? 'The hosts have switched, but the cleanup is not finished. Run this command again.'
        : describeStateAfterStop(steps, terminal)) +
      (isLostConnection(failure) ? ' Run this command again to continue where it stopped.' : ''),
  )
  if (terminal.logPath !== undefined && steps.length > 0)
    terminal.say(`Full output: ${terminal.logPath}`)
  process.exitCode = chooseExitCode((failure as Error).cause ?? failure)
}

/**
 * Prints advice for a first deploy whose build failed. The generated `muster.yaml` only contains what
 * Muster could detect in the repository, so it may lack setup steps that the application only describes
 * in its README.
 */
function printFirstDeployAdvice(terminal: Terminal): void {
  const { file, manual } = terminal.wording
  terminal.say(
    `The proposed ${file} may lack a setup step from the application's README, such as a migration (pre_deploy), an environment variable (env) or a system package (packages). Edit the file, and run muster deploy again. For common causes, see ${manual}/frameworks/README.md#if-the-first-deploy-fails`,
  )
}

/**
 * Describes the state that the application is left in when the command ends early.
 * @param steps the steps that the command had already started
 */
function describeStateAfterStop(
  steps: readonly Step[],
  { wording: { application } }: Terminal,
): string {
  const stop = steps.find(step => step.kind === 'stop')
  if (stop !== undefined)
    return `${application} may be stopped${stop.isClean ? ', and its cleanup has not finished' : ''}. Run this command again.`
  if (steps.some(step => step.kind === 'stage' && step.fences.length > 0))
    return `No data was replaced, but ${application} may be stopped. Run this command again.`
  // A host's agent may be down after a failed upgrade, and the error says whether it is.
  if (steps.some(step => step.kind === 'install' && step.isUpgrade))
    return 'No host switched to the new release. Any host on which Muster was upgraded keeps the new version.'
  return steps.length === 0
    ? 'Nothing was changed.'
    : 'No host switched to the new release, so everything runs as before.'
}

/** Prints which volumes had their contents replaced, and how to get the previous contents back. */
function printReplacedVolumes({ swapped }: Deployment, terminal: Terminal): void {
  for (const { volume, to, source, replacedId } of swapped) {
    const isUndone =
      replacedId &&
      swapped.some(each => each.source.kind === 'snapshot' && each.source.id === replacedId)
    if (source.kind === 'in-place' || isUndone) continue
    const { fileOption } = terminal.wording
    const id = replacedId && shortIdOf({ id: replacedId })
    const contents =
      source.kind === 'snapshot' ? `the data from ${timeText(source.atMs)}` : 'the new data'
    const back =
      id && `. To restore its previous contents: ${shell`muster restore --snapshot ${id}`}${fileOption}`
    terminal.say(`the volume ${volume} now holds ${contents}${back ?? ''}`, to)
    if (id && source.kind === 'snapshot')
      terminal.say(
        `To export the data that was written after the restored snapshot was taken: ${shell`muster volumes export ${volume} DIRECTORY --snapshot ${id}`}${fileOption}`,
        to,
      )
  }
}

function isLostConnection(failure: unknown): boolean {
  return (
    failure instanceof ConnectionError || (failure instanceof Error && isLostConnection(failure.cause))
  )
}

/**
 * Prints which release is running now, checks that the site works, and sets the exit status.
 * @returns whether the new release is active, and the `data` to print for `-o json`
 */
async function reportOutcome(
  outcome: Outcome,
  goal: Goal,
  deployment: Deployment,
  options: DeployOptions,
  terminal: Terminal,
) {
  const { id, commit, access } = goal
  const sentence = describeOutcome(outcome, goal, deployment, options, terminal)
  printReplacedVolumes(deployment, terminal)
  terminal.say(sentence)
  const isActive = outcome !== 'failed' && outcome !== 'unknown'
  // Even if the application was already removed, delete its old releases, because the earlier removal
  // may have been interrupted.
  if (options.remove && outcome === 'unchanged') await deployment.pruneReleases()
  const kept = options.remove && isActive ? await deployment.listVolumes() : undefined
  if (kept?.volumes.length) terminal.say(volumesText(kept))
  const { addresses = [], works = true } =
    isActive && access ? await deployment.checkSite(access, outcome === 'unchanged') : {}
  const hasRun = findPreviousRelease(goal) !== undefined
  if (works && hasRun && outcome === 'complete') await deployment.awaitTransfers()
  // Count last, because the old release's replicas keep their memory until their transfers have ended.
  const hasReplicas = isActive && (await deployment.checkReplicas())
  if (!works || !hasReplicas || outcome === 'incomplete') process.exitCode = EXIT.failed
  const release = releaseNameOf(id)
  return { isActive, data: { outcome, release, commit, addresses, steps: deployment.begun, ...kept } }
}

function describeOutcome(
  outcome: Outcome,
  goal: Goal,
  { begun, swapped }: Deployment,
  { remove }: DeployOptions,
  { wording: { application, fileOption } }: Terminal,
): string {
  const previous = findPreviousRelease(goal)
  const runs = `${application} runs ${releaseText({ release: goal.id, commit: goal.commit })}`
  const before = `${application} ${previous ? `runs ${releaseText(previous)}` : 'is not running'}`
  const keepsDatabases =
    swapped.length > 0 && begun.some(step => step.kind === 'swap' && step.input.offer.databases)
  const sentences: Record<Outcome, string> = {
    unchanged: remove
      ? `${application} was already removed`
      : `${describeUnchangedRelease(begun)}: ${before}`,
    complete: remove
      ? `${application} was removed. Its data remains on the hosts. To find or delete its volumes: muster volumes${fileOption}`
      : runs,
    incomplete: `${runs}, but not on all hosts. To see the release on each host: muster status${fileOption}`,
    failed: previous
      ? `${before}, ${swapped.length > 0 ? 'on that data' : 'as before'}${keepsDatabases ? '. Its databases keep their new images and settings, because they may already have accepted writes' : ''}`
      : before,
    unknown: `the result of this deploy is unknown. Within a minute, the hosts will automatically settle on the same release. To see which one: muster status${fileOption}`,
  }
  return sentences[outcome]
}

function describeUnchangedRelease(steps: readonly Step[]): string {
  if (steps.some(({ kind }) => kind === 'backups')) return 'only the backups have changed'
  if (steps.some(({ kind }) => kind === 'public-ips')) return 'the release has not changed'
  return 'nothing to do'
}

/** Returns the release that ran before this deploy, or undefined if the application wasn't running. */
function findPreviousRelease({ former }: Goal): Goal['former'] {
  return former?.release.startsWith(EMPTY_RELEASE) ? undefined : former
}

/**
 * Prints the result if the output format is JSON. Each refusal and note gets an extra `text` field with
 * its human-readable message.
 */
function printJsonResult(
  { steps = [], refusals, notes, later, ...others }: Partial<Plan> & Record<string, unknown>,
  options: DeployOptions,
  terminal: Terminal,
): void {
  const { wording } = terminal
  const withText = (all?: readonly Remark[]) =>
    all?.map(each => ({ ...each, text: remarkText(each, wording) }))
  const remarks = { refusals: withText(refusals), notes: withText(notes), later: withText(later) }
  if (resolveOutputFormat(options) === 'json')
    printJson({
      application: wording.application,
      ...others,
      steps: steps.map(withoutInput),
      ...remarks,
    })
}
