/** Prints the output of `muster plan` and `muster apply`. */
import { printable, printableLines } from '../../base/tools/index.ts'
import type { ApplyReport, PlanReport } from '../../cluster/api/index.ts'
import {
  resolveOutputFormat,
  type OutputOptions,
  print,
  printJson,
  printMessage,
  usesColor,
} from './output.ts'
import { formatTable } from './table.ts'

/** The options that decide how a plan is printed. */
export interface PlanTextOptions extends OutputOptions {
  readonly diff?: boolean
}

/** Prints a plan as text. With `--diff`, it also prints the changes to HAProxy's configuration file. */
export async function printPlan(plan: PlanReport, { diff }: PlanTextOptions): Promise<void> {
  print(planText(plan))
  if (diff === true && plan.before !== plan.after) print(`\n${await diffText(plan)}`)
}

/** Prints the changes that `muster apply` made. */
export function printApplyResult(result: ApplyReport, options: OutputOptions): void {
  const { plan, receipt } = result
  if (resolveOutputFormat(options) === 'json') return printJson(result)
  if (plan.warning !== undefined) printMessage(`warning: ${printable(plan.warning)}`)
  if (plan.restart.length > 0) printMessage(formatRestartNotice(plan.restart))
  if (plan.services.length > 0)
    printMessage(printable(`services on this host: ${plan.services.join('; ')}`))
  if (receipt === undefined) {
    if (isPlanForBalancer(plan) && plan.settings.length > 0) print('applied; HAProxy needed no change')
    else if (isPlanForBalancer(plan))
      print('HAProxy already had this configuration; nothing was changed')
    else if (plan.services.length === 0)
      print(plan.settings.length > 0 ? 'applied; no service needs a restart' : 'No service has changed')
    return
  }
  const { id, method, reasons, commands, tookMs } = receipt
  print(`applied ${APPLIED_TEXTS[method]} in ${Math.round(tookMs)} ms, receipt ${id}`)
  for (const reason of reasons) print(`  because ${printable(reason)}`)
  for (const command of commands) print(`  ${printable(command)}`)
}

const APPLIED_TEXTS = {
  runtime: "over HAProxy's socket, without a reload",
  reload: 'with a hitless reload',
  file: "to HAProxy's configuration file only",
} as const

function planText(plan: PlanReport): string {
  const { method, reasons, commands, settings, services, restart, refusal, warning } = plan
  const parts: string[] = []
  if (refusal !== undefined) parts.push(refusalText(method, refusal))
  else if (isPlanForBalancer(plan))
    parts.push(
      method === 'nothing' && settings.length > 0
        ? 'HAProxy needs no change'
        : METHOD_TEXTS[method](plan.id),
    )
  else if (settings.length + services.length + restart.length === 0)
    parts.push('this host already has this configuration')
  if (warning !== undefined) parts.push(`warning: ${printable(warning)}`)
  if (reasons.length > 0) parts.push(reasons.map(reason => `  because ${printable(reason)}`).join('\n'))
  if (settings.length > 0)
    parts.push(`settings\n${indent(formatTable(settings.map(formatSettingRow)))}`)
  if (refusal === undefined)
    parts.push(...describeVirtualIpChanges(settings), ...describeCertificateChanges(settings))
  if (commands.length > 0)
    parts.push(`commands for HAProxy's socket, in order\n${indent(commands.map(printable).join('\n'))}`)
  if (services.length > 0)
    parts.push(`services on this host\n${indent(services.map(printable).join('\n'))}`)
  if (restart.length > 0) parts.push(formatRestartNotice(restart))
  return parts.join('\n\n')
}

/** Returns true if the plan is for a load balancer. Plans for other hosts have an empty ID. */
export function isPlanForBalancer({ id }: PlanReport): boolean {
  return id !== ''
}

/**
 * Describes the effects of changes to `balancer.address` and `balancer.failover`. These settings do not
 * affect HAProxy, so the rest of the plan does not show their effects.
 */
function describeVirtualIpChanges(settings: PlanReport['settings']): string[] {
  const change = settings.find(({ path }) => path === 'balancer.address')
  if (change === undefined && !settings.some(({ path }) => path.startsWith('balancer.failover.')))
    return []
  const toStringList = (value: unknown) => [value ?? []].flat().map(String)
  const before = toStringList(change?.from)
  const after = toStringList(change?.to)
  const lines = [
    ...after
      .filter(ip => !before.includes(ip))
      .map(
        ip =>
          `${ip}: this load balancer becomes active if no other one holds the address, and is a standby otherwise`,
      ),
    ...before
      .filter(ip => !after.includes(ip))
      .map(
        ip =>
          `${ip}: this load balancer releases the address. Clients can only reach the address while another load balancer holds it`,
      ),
    'all load balancers need the same balancer.address and balancer.failover',
  ]
  return [`virtual IPs\n${indent(lines.map(printable).join('\n'))}`]
}

function describeCertificateChanges(settings: PlanReport['settings']): string[] {
  if (!settings.some(({ path }) => path === 'acme.directory')) return []
  const lines = [
    'all certificates for tls.hosts will be ordered again from the new certificate authority. The old certificates stay in use until the new ones are issued',
    'all load balancers need the same acme.directory',
  ]
  return [`certificates\n${indent(lines.join('\n'))}`]
}

function formatRestartNotice(settings: readonly string[]): string {
  const how = 'run systemctl restart muster, or run muster handover and start the agent again'
  return printable(`needs an agent restart (${how}): ${settings.join(', ')}`)
}

function refusalText(method: PlanReport['method'], error: string): string {
  const consequence =
    method === 'reload'
      ? 'HAProxy would reject the new configuration, so nothing would change'
      : "HAProxy's current configuration is invalid. Its next start or reload will fail"
  return `${consequence}:\n${indent(printableLines(error))}`
}

const METHOD_TEXTS: Readonly<Record<PlanReport['method'], (id: string) => string>> = {
  nothing: () => 'HAProxy already has this configuration',
  runtime: id => `plan ${id}: without a reload, over HAProxy's socket`,
  reload: id => `plan ${id}: a hitless reload`,
  file: id =>
    `plan ${id}: only HAProxy's configuration file changes, because the running process already has these values`,
}

function formatSettingRow({ path, from, to, where }: PlanReport['settings'][number]): string[] {
  return [path, `${valueText(from)} → ${valueText(to)}`, where === undefined ? '' : `(${where})`]
}

function valueText(value: unknown): string {
  return value === undefined ? 'default' : JSON.stringify(value)
}

function indent(text: string): string {
  return text.replaceAll(/^/gm, '  ')
}

/**
 * Formats the changes to HAProxy's configuration file like `diff -u`, in color if the output is a
 * terminal.
 */
async function diffText({ before, after }: PlanReport): Promise<string> {
  const { createTwoFilesPatch } = await import('diff')
  const patch = createTwoFilesPatch('haproxy.cfg', 'haproxy.cfg (planned)', before, after)
  const text = printableLines(patch).replace(/^=+\n/, '').trimEnd() // `diff -u` doesn't print a `===` line
  if (!usesColor()) return text
  return text
    .replaceAll(/^\+.*$/gm, line => `\u001b[32m${line}\u001b[0m`)
    .replaceAll(/^-.*$/gm, line => `\u001b[31m${line}\u001b[0m`)
}
