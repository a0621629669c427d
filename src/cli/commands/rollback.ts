import { apiRequest, type GenerationReport } from '../../cluster/api/index.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { DIFF_OPTION } from '../options/plan-options.ts'
import { userName } from '../options/user-name.ts'
import { formatOf, print, printJson, printMessage } from '../output/output.ts'
import { type PlanTextOptions, printResult } from '../output/plan-text.ts'
import { formatTable, printable } from '../output/table.ts'
import { UsageError } from '../output/usage-error.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    DIFF_OPTION,
    option('--list', 'list the earlier configurations'),
    option('--dry-run', 'only show what would change'),
  ],
  notes: 'The generation is the number of an earlier configuration. The default is the previous one.',
  examples: ['muster rollback --list', 'muster rollback 7'],
  connection: 'api',
  run: (options, [generation]) => runRollback(options, generation),
}

interface RollbackOptions extends ApiOptions, PlanTextOptions {
  readonly dryRun?: boolean
  readonly list?: boolean
}

/** @param generation number of an earlier configuration; default: the previous one */
export async function runRollback(options: RollbackOptions, generation?: string): Promise<void> {
  if (options.list === true) return listGenerations(options)
  if (generation !== undefined && !/^\d{1,15}$/.test(generation))
    throw new UsageError(
      `"${printable(generation)}" is not the number of a generation; muster rollback --list shows them`,
    )
  const to = generation === undefined ? undefined : Number(generation)
  const query = { user: userName(), 'dry-run': options.dryRun, to }
  const result = await apiRequest(socketOf(options), 'POST /v1/rollback', query)
  await printResult(result, options)
  if (formatOf(options) === 'json' || !result.isApplied) return
  const { generation: restored } = result.plan
  printMessage(
    `Generation ${restored} stays in force, even after a restart, until you run muster apply`,
  )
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
