import { UsageError } from '../../base/tools/index.ts'
import { loadConfig } from '../../config/index.ts'
import { resolveOutputFormat, type OutputOptions, print, printJson } from '../output/output.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--data', 'print the values that a template can use with this configuration'),
    option(
      '-f, --config-file <FILE>',
      'with --data: the configuration file to read (default: the same as for muster agent)',
    ),
  ],
  notes:
    'There are two built-in templates: slots (the default) and named. This command does not need a running agent.',
  examples: ['muster template > haproxy.hbs', 'muster template --data -f muster.yaml'],
  connection: 'none',
  run: (options, [name]) => runTemplate(options, name),
}

export interface TemplateOptions extends OutputOptions {
  readonly data?: boolean
  readonly configFile?: string
}

const HEAD = `# These are all the values that a template can use. Write {{node.name}} to insert a value, or loop over a list like this:
#   {{#each addresses}} server {{host}} {{ip}}:{{port}} check {{/each}}
# The member "example" is a placeholder for the members of your cluster.`

/** Prints a built-in template, or the data that templates get. Needs no agent. */
export async function runTemplate(options: TemplateOptions, name = 'slots'): Promise<void> {
  if (options.data === true) return printTemplateData(options)
  if (name !== 'slots' && name !== 'named')
    throw new UsageError(`there is no built-in template "${name}"; use "slots" or "named"`)
  const { loadBuiltInTemplate: builtInTemplate } = await import('../../agent/index.ts')
  const template = await builtInTemplate(name)
  if (resolveOutputFormat(options) === 'json') printJson({ name, template })
  else print(template.trimEnd())
}

async function printTemplateData(options: TemplateOptions): Promise<void> {
  const { configFile: path } = options
  const files = path === undefined ? [] : [{ kind: 'file', path } as const]
  const { buildTemplateValues: templateValues } = await import('../../agent/index.ts')
  const values = await templateValues(loadConfig({ files, env: process.env }))
  if (resolveOutputFormat(options) === 'json') return printJson(values)
  const { stringify } = await import('yaml')
  const pool = 'the same pools by name: {{#each pool.web.servers}}'
  print(`${HEAD}\n${stringify(Object.assign({}, values, { pool }), { lineWidth: 0 }).trimEnd()}`)
}
