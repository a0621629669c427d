import * as z from 'zod'
import { FileSchema } from '../src/config/schema.ts'
import { SETTINGS, toEnvVariableName } from '../src/config/settings.ts'
import {
  head,
  APPLICATION_KEYS,
  ApplicationFileSchema,
  POOL_KEYS,
} from '../src/application/file/file.ts'

/** The part of JSON Schema that is read here. */
export interface JsonSchema {
  readonly type?: string | readonly string[]
  readonly description?: string
  readonly default?: unknown
  readonly properties?: Readonly<Record<string, JsonSchema>>
  readonly additionalProperties?: JsonSchema | boolean
  readonly required?: readonly string[]
  readonly anyOf?: readonly JsonSchema[]
  readonly items?: JsonSchema
  readonly enum?: readonly unknown[]
  readonly const?: unknown
}

/** The schema of `muster.yaml` as JSON Schema, draft 7. Takes 45 ms, so the agent does without it. */
export function jsonSchema(schema: z.ZodType = FileSchema): JsonSchema {
  return z.toJSONSchema(schema, {
    target: 'draft-7',
    io: 'input',
    override: dropEmptyDefault,
  }) as JsonSchema
}

/** A section that may be left out has the default `{}`, which tells nobody anything. */
function dropEmptyDefault({ jsonSchema: made }: { jsonSchema: z.core.JSONSchema.BaseSchema }): void {
  if (['{}', '[]'].includes(JSON.stringify(made.default))) delete made.default
}

/** `schema/muster.schema.json`, for editors. */
export function schemaDocument(): string {
  return `${JSON.stringify({ ...jsonSchema(), patternProperties: { '^x-': {} }, title: 'muster.yaml' }, undefined, 2)}\n`
}

/** `docs/reference/configuration.md`, made from the schema and the table of flags. A test keeps the file up to date. */
export function configurationDocument(): string {
  const sections = Object.entries(jsonSchema().properties ?? {}).flatMap(([key, schema]) =>
    sectionOf(key, schema),
  )
  return `${[HEAD, ...commonSection(), ...applicationSection(), HOST_FILE, ...sections, ...flagSection()].join('\n')}\n`
}

/** The settings that most people need: the key, an example, and its purpose. A test reads them as an application's file. */
export const COMMON_SETTINGS = [
  ['name', 'shop', 'Names the application'],
  ['hosts', '[root@203.0.113.10, root@203.0.113.11]', 'Lists the hosts to deploy to'],
  ['balancers', '[203.0.113.10, 203.0.113.11]', 'Chooses the hosts that run a load balancer'],
  ['runtimes', '{ python: "3.13" }', 'Chooses the version of a language runtime'],
  ['packages', '[imagemagick]', 'Installs packages with apt'],
  ['services.web.build', 'npm ci --omit=dev', 'Builds the code'],
  ['services.web.command', 'node app.js', 'Starts the service'],
  ['services.web.domains', '[shop.example.org]', 'Routes a domain to the service, with HTTPS'],
  ['services.web.env', '{ API_KEY: "${SHOP_API_KEY}" }', 'Sets environment variables and secrets'],
  ['services.web.env_file', '.env.production', 'Reads environment variables from a file'],
  ['services.web.pre_deploy', 'npm run migrate', 'Runs a migration once per deploy'],
  ['services.web.ready.http', '/up', 'Sets the path for the readiness check'],
  ['services.web.scale', '{ min: 2, max: 8 }', 'Sets the number of replicas'],
  ['services.web.mem_limit', '512m', 'Replaces a replica that uses too much memory'],
  ['services.web.stop.timeout', '60s', 'Gives the service more time to shut down'],
  ['services.db.image', 'postgres:17', 'Runs the service in a container'],
  ['services.db.port', '5432', 'Sets the port that the service listens on'],
  ['services.db.volumes', '["data:/var/lib/postgresql/data"]', 'Keeps data across deploys'],
  ['services.db.hosts', '[203.0.113.11]', 'Runs a service only on certain hosts'],
  ['balancer.pools.web.timeouts.server', '2m', 'Allows responses that take more than 30 seconds'],
  ['balancer.address', '203.0.113.50', 'Gives the load balancers a virtual IP'],
  ['log.ship.otlp', 'http://collector:4318', 'Sends all logs to a central system'],
  ['notify', '/usr/local/bin/tell-the-team', 'Notifies you of alerts'],
] as const

const HEAD = `# Configuration

<!-- Generated from the schema by \`schema/document.ts\`. To regenerate it, run: npx tsx scripts/renew.ts -->

This page lists every setting. Muster has two kinds of configuration file, which are both called \`muster.yaml\`:

- [An application's \`muster.yaml\`](#application-settings) is in your repository, and \`muster deploy\` reads it.
- [The agent's configuration](#the-agents-configuration) is on each host. If you use \`muster deploy\`, it writes this file for you.
`

const HOST_FILE = `## The agent's configuration

The agent reads the YAML file that you pass with \`-f\`. Without that flag, it reads the file named in \`MUSTER_CONFIG_FILE\`, or else \`/etc/muster/muster.yaml\`.
To read several files, repeat \`-f\` or \`-config-dir\`. Files that end in \`.json\` are read as Serf configuration files.

- Flags override environment variables, which override files, which override the defaults.
- If there are several files, their maps are merged by key. The lists \`join\`, \`retry_join\` and \`event_handlers\`, and a frontend's \`routes\`,
  \`tls.hosts\` and \`tls.certificates\`, are concatenated in the order of the files. Any other list replaces the one from an earlier file, and the agent logs a warning that names both files.
- Write durations as \`300ms\`, \`30s\` or \`1h10m\`. Relative paths start at the directory of the file that contains them. [Other spellings](muster-yaml.md#spellings) work too.
- Secrets appear as \`***\` in the output of commands, in the agent's log and in the event log. This applies to keys, passwords and all environment variables in \`env\`.
  When a secret changes, \`muster plan\` shows it as \`***new***\`.
- An unknown key is an error, and the message shows its location and the most similar valid key. If you started the agent from a terminal, it then exits with status 2.
  Under systemd or Docker, it starts with the last good configuration instead, and \`muster status\` shows the error.

Muster's package includes a JSON schema, \`schema/muster.schema.json\`, so that editors with the YAML language server can complete and validate the file.
To use it, make \`# yaml-language-server: $schema=/usr/lib/node_modules/muster/schema/muster.schema.json\` the first line of the file.
If your global packages are installed elsewhere, \`npm root -g\` prints their directory.

\`\`\`yaml
node: { name: web-1, tags: { dc: lausanne } }
cluster: { join: [10.0.0.2, 10.0.0.3], keyring: /var/lib/muster/keyring.json }
services:
  web: { command: node app.js, env: { PORT: "3000" }, pool: web, port: 3000, ready: { http: / } }
balancer:                                  # only on load balancers
  frontends: { http: { bind: ":80", pool: web } }
  pools: { web: { balance: leastconn, check: { http: / }, sticky: cookie } }
\`\`\`
`

const TABLE_HEAD = ['| Key | Type | Description |', '|---|---|---|']

function commonSection(): string[] {
  return [
    '## Common settings\n',
    "You can use all of these settings in your application's `muster.yaml`. `web` and `db` are service names that you choose, and each dot in a key stands for one level of nesting in YAML.\n",
    '| Key | Example | What it does |',
    '|---|---|---|',
    ...COMMON_SETTINGS.map(([key, example, purpose]) => row(key, `\`${example}\``, purpose)),
    '',
  ]
}

function applicationSection(): string[] {
  const shared = Object.keys(ApplicationFileSchema.shape).filter(
    key => !(key in head.shape) && key !== 'backup',
  )
  const links = shared.map(key => `[\`${key}\`](#${key})`)
  return [
    '## Application settings\n',
    `An application's \`muster.yaml\` accepts these sections of the agent's configuration: ${links.join(', ')}.`,
    'It also accepts the following keys, which the agent does not (see [Zero-downtime deploys](../guides/deploying.md)).\n',
    ...TABLE_HEAD,
    ...rowsOf('', jsonSchema(head.extend({ backup: ApplicationFileSchema.shape.backup }))),
    ...rowsOf('services.<name>', jsonSchema(z.object(APPLICATION_KEYS))),
    '',
    `You can also set these [pool settings](#balancer) directly on a service: ${Object.keys(POOL_KEYS)
      .map(key => `\`${key}\``)
      .join(', ')}.\n`,
  ]
}

function sectionOf(key: string, schema: JsonSchema): string[] {
  const rows = rowsOf('', schema)
  const text = [`## \`${key}\`\n`, `${meaningOf(schema)}\n`]
  return rows.length === 0 ? text : [...text, ...TABLE_HEAD, ...rows, '']
}

function meaningOf({ description = '', default: usual }: JsonSchema): string {
  return usual === undefined ? description : `${description} Default: \`${[usual].flat().join(', ')}\`.`
}

function rowsOf(path: string, schema: JsonSchema): string[] {
  const rows: string[] = []
  const join = (key: string) => (path === '' ? key : `${path}.${key}`)
  for (const form of [schema, ...(schema.anyOf ?? [])]) {
    for (const [key, inner] of Object.entries(form.properties ?? {})) {
      const needed = form.required?.includes(key) === true ? '**Required.** ' : ''
      if (!isMapOfKeys(inner)) rows.push(row(join(key), takes(inner), `${needed}${meaningOf(inner)}`))
      rows.push(...rowsOf(join(key), inner))
    }
    if (form.items !== undefined && hasKeys(form.items)) rows.push(...rowsOf(`${path}[]`, form.items))
    const values = form.additionalProperties
    if (typeof values === 'object' && hasKeys(values)) rows.push(...rowsOf(join('<name>'), values))
  }
  return rows
}

function hasKeys(schema: JsonSchema): boolean {
  return schema.properties !== undefined || (schema.anyOf ?? []).some(hasKeys)
}

function isMapOfKeys({ anyOf, properties, additionalProperties: values }: JsonSchema): boolean {
  return (
    anyOf === undefined && (properties !== undefined || (typeof values === 'object' && hasKeys(values)))
  )
}

function row(key: string, ...cells: string[]): string {
  return `| \`${key}\` | ${cells.map(cell => cell.replaceAll('|', '\\|')).join(' | ')} |`
}

function takes(schema: JsonSchema): string {
  if (schema.const !== undefined) return `\`${String(schema.const)}\``
  if (schema.enum !== undefined) return schema.enum.map(value => `\`${String(value)}\``).join(', ')
  if (schema.anyOf !== undefined) return [...new Set(schema.anyOf.map(takes))].join(' or ')
  return WORDS[String(schema.type)] ?? 'any value'
}

const WORDS: Readonly<Record<string, string>> = {
  string: 'string',
  boolean: 'true or false',
  integer: 'number',
  number: 'number',
  object: 'map',
  array: 'list',
}

function flagSection(): string[] {
  const code = (text: string) => (text === '' ? '' : `\`${text}\``)
  const rows = SETTINGS.map(({ path, kind, flag, serfKey }) => {
    const variable = ['role', 'inverted'].includes(kind) ? '' : toEnvVariableName(path)
    return row(
      kind === 'role' ? 'node.tags.role' : path,
      code(flag && `-${flag}`),
      code(variable),
      code(serfKey),
    )
  })
  return [
    '## Flags, environment variables and Serf keys\n',
    'You can write flags with one dash or two. In an environment variable, separate the items of a list with commas, but separate event handlers with newlines.\n',
    '| Key | Flag | Environment variable | Key in a Serf JSON file |',
    '|---|---|---|---|',
    ...rows,
  ]
}
