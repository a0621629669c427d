/** The commands `plan`, `apply` and `rollback`. */
import {
  type ApplyReport,
  apiRequest,
  type GenerationReport,
  type PlanReport,
} from '../../api/index.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { waitForCertificates } from '../client/certificate-wait.ts'
import { EXIT } from '../output/exit.ts'
import {
  formatOf,
  interruptSignal,
  print,
  printJson,
  printMessage,
  usesColour,
} from '../output/output.ts'
import { printReleaseLeftOut, runRelease } from './release.ts'
import { waitAndReport } from './restart.ts'
import { formatTable, printable, printableLines } from '../output/table.ts'
import { UsageError } from '../output/usage-error.ts'
import { userName } from '../options/user-name.ts'

export interface PlanOptions extends ApiOptions {
  readonly diff?: boolean
  readonly detailedExitcode?: boolean
}

export interface ApplyOptions extends PlanOptions {
  readonly dryRun?: boolean
  readonly plan?: string
  readonly reload?: boolean
  readonly release?: boolean
  /** False with `--no-wait`. */
  readonly wait?: boolean
}

export interface RollbackOptions extends ApplyOptions {
  readonly list?: boolean
}

export async function runPlan(options: PlanOptions): Promise<void> {
  const plan = await apiRequest(socketOf(options), 'GET /v1/plan')
  if (formatOf(options) === 'json') printJson(plan)
  else await printPlan(plan, options)
  const hasChanges = plan.method !== 'nothing' || plan.services.length + plan.settings.length > 0
  if (plan.refusal !== undefined) process.exitCode = EXIT.usage
  else if (options.detailedExitcode === true && hasChanges) process.exitCode = EXIT.changes
}

export async function runApply(options: ApplyOptions): Promise<void> {
  if (options.plan === '')
    throw new UsageError(
      '--plan: the id is empty; muster plan prints it. Without --plan, the current plan is applied',
    )
  const query = { ...queryOf(options), reload: options.reload, plan: options.plan }
  if (options.release === true && options.dryRun !== true && !(await runReleases(options))) return
  const result = await apiRequest(socketOf(options), 'POST /v1/apply', query)
  await printResult(result, options)
  const { newInstances = [], releases = [] } = result.plan
  if (result.isApplied && options.release !== true)
    for (const name of releases) printReleaseLeftOut(name)
  if (!result.isApplied || options.wait === false) return
  if (newInstances.length > 0) await waitAndReport({ ...options, output: 'text' }, newInstances)
  if (!hasBalancer(result.plan)) return
  const hasCertificates = await waitForCertificates(socketOf(options))
  // A name that has failed earlier must not make each later change fail.
  const isAboutNames = result.plan.settings.some(({ path }) => /^acme\.|\.tls(?:\.hosts|$)/.test(path))
  if (isAboutNames && !hasCertificates) process.exitCode = EXIT.failed
}

/** Runs the command `release` of the services that the plan replaces. @returns false if one fails */
async function runReleases(options: ApplyOptions): Promise<boolean> {
  const socket = socketOf(options)
  const { id, refusal, releases = [] } = await apiRequest(socket, 'GET /v1/plan')
  // No migration must run for a plan that cannot be applied.
  if (refusal !== undefined || (options.plan ?? id) !== id)
    throw new UsageError(
      'no release was run, because the plan is refused or out of date. To see it: muster plan',
    )
  if (releases.length === 0)
    printMessage('no release runs: no service that has one gets a new instance')
  const signal = interruptSignal()
  for (const service of releases)
    if (!(await runRelease({ socket, service }, signal, 'POST /v1/planned-release'))) return false
  return true
}

/** @param generation number of an earlier configuration; default: the previous one */
export async function runRollback(options: RollbackOptions, generation?: string): Promise<void> {
  if (options.list === true) return listGenerations(options)
  if (generation !== undefined && !/^\d{1,15}$/.test(generation))
    throw new UsageError(
      `"${printable(generation)}" is not the number of a generation; muster rollback --list shows them`,
    )
  const query = { ...queryOf(options), to: generation === undefined ? undefined : Number(generation) }
  const result = await apiRequest(socketOf(options), 'POST /v1/rollback', query)
  await printResult(result, options)
  if (formatOf(options) === 'json' || !result.isApplied) return
  const { generation: restored } = result.plan
  printMessage(
    `Generation ${restored} stays in force, even after a restart, until you run muster apply`,
  )
}

function planText(plan: PlanReport): string {
  const {
    method,
    reasons,
    commands,
    settings,
    services,
    restart,
    refusal,
    warning,
    releases = [],
  } = plan
  const parts: string[] = []
  if (refusal !== undefined) parts.push(refusalText(method, refusal))
  else if (hasBalancer(plan)) parts.push(METHOD_TEXTS[method](plan.id))
  else if (settings.length + services.length + restart.length === 0)
    parts.push('this host already has this configuration')
  if (warning !== undefined) parts.push(`warning: ${printable(warning)}`)
  if (reasons.length > 0) parts.push(reasons.map(reason => `  because ${printable(reason)}`).join('\n'))
  if (settings.length > 0) parts.push(`settings\n${indent(formatTable(settings.map(settingRow)))}`)
  if (commands.length > 0)
    parts.push(`commands for HAProxy's socket, in order\n${indent(commands.map(printable).join('\n'))}`)
  if (services.length > 0)
    parts.push(`services of this host\n${indent(services.map(printable).join('\n'))}`)
  if (releases.length > 0)
    parts.push(printable(`to run the release of ${releases.join(', ')} first: muster apply --release`))
  if (restart.length > 0) parts.push(restartText(restart))
  return parts.join('\n\n')
}

/** Without a balancer, a plan has no id. */
function hasBalancer({ id }: PlanReport): boolean {
  return id !== ''
}

function restartText(settings: readonly string[]): string {
  const how = 'systemctl restart muster, or muster handover and a new start'
  return printable(`needs a restart of the agent (${how}): ${settings.join(', ')}`)
}

function refusalText(method: PlanReport['method'], error: string): string {
  const consequence =
    method === 'reload'
      ? 'HAProxy would refuse its new file, and nothing would change'
      : 'HAProxy refuses its present file, so that its next start or reload would fail'
  return `${consequence}:\n${indent(printableLines(error))}`
}

const METHOD_TEXTS: Readonly<Record<PlanReport['method'], (id: string) => string>> = {
  nothing: () => 'HAProxy already has this configuration',
  runtime: id => `plan ${id}: without a reload, over HAProxy's socket`,
  reload: id => `plan ${id}: a hitless reload`,
  file: id => `plan ${id}: only HAProxy's file is written; the process already has these values`,
}

function settingRow({ path, from, to, where }: PlanReport['settings'][number]): string[] {
  return [path, `${valueText(from)} → ${valueText(to)}`, where === undefined ? '' : `(${where})`]
}

function valueText(value: unknown): string {
  return value === undefined ? 'default' : JSON.stringify(value)
}

function indent(text: string): string {
  return text.replaceAll(/^/gm, '  ')
}

async function printPlan(plan: PlanReport, { diff }: PlanOptions): Promise<void> {
  print(planText(plan))
  if (diff === true && plan.before !== plan.after) print(`\n${await diffText(plan)}`)
}

async function printResult(result: ApplyReport, options: PlanOptions) {
  const { plan, isApplied, receipt } = result
  if (!isApplied && plan.refusal !== undefined) process.exitCode = EXIT.usage
  if (formatOf(options) === 'json') return printJson(result)
  if (!isApplied) return printPlan(plan, options)
  if (plan.restart.length > 0) printMessage(restartText(plan.restart))
  if (plan.services.length > 0)
    printMessage(printable(`services of this host: ${plan.services.join('; ')}`))
  if (receipt === undefined) {
    if (hasBalancer(plan) && plan.settings.length > 0) print('applied; HAProxy needed no change')
    else if (hasBalancer(plan)) print('HAProxy already had this configuration; nothing was changed')
    else if (plan.services.length === 0) print('No service has changed')
    return
  }
  const { id, method, reasons, commands, tookMs } = receipt
  print(`applied ${APPLIED_TEXTS[method]} in ${Math.round(tookMs)} ms, receipt ${id}`)
  for (const reason of reasons) print(`  because ${printable(reason)}`)
  for (const command of commands) print(`  ${printable(command)}`)
}

const APPLIED_TEXTS = {
  runtime: "over HAProxy's socket, without a reload",
  reload: 'by a hitless reload',
  file: "to HAProxy's file only",
} as const

/** Formats the change of HAProxy's file like `diff -u`, with colours on a terminal. */
async function diffText({ before, after }: PlanReport): Promise<string> {
  const { createTwoFilesPatch } = await import('diff')
  const patch = createTwoFilesPatch('haproxy.cfg', 'haproxy.cfg (planned)', before, after)
  const text = printableLines(patch).replace(/^=+\n/, '').trimEnd() // `diff -u` prints no `===`
  if (!usesColour()) return text
  return text
    .replaceAll(/^\+.*$/gm, line => `\u001b[32m${line}\u001b[0m`)
    .replaceAll(/^-.*$/gm, line => `\u001b[31m${line}\u001b[0m`)
}

async function listGenerations(options: ApiOptions): Promise<void> {
  const result = await apiRequest(socketOf(options), 'GET /v1/generations')
  if (formatOf(options) === 'json') return printJson(result)
  if (result.generations.length === 0)
    return printMessage('this node has no earlier configuration of a balancer')
  print(
    formatTable([
      ['GENERATION', 'SINCE', 'BY', 'DIGEST', ''],
      ...result.generations.map(generationRow),
    ]),
  )
}

function generationRow({ number, at, actor, digest, isCurrent }: GenerationReport): string[] {
  return [String(number), at, actor, digest, isCurrent ? 'in force' : '']
}

function queryOf({ dryRun }: ApplyOptions) {
  return { user: userName(), 'dry-run': dryRun }
}
