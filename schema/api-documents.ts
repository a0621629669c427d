/** Makes schema/openapi.json and docs/reference/api.md from the table in `src/cluster/api/routes.ts`. */
import * as z from 'zod'
import * as responses from '../src/cluster/api/responses/index.ts'
import type { Caller, PromisedRoute } from '../src/cluster/api/route.ts'
import { ROUTES } from '../src/cluster/api/routes.ts'

type Schema = z.core.JSONSchema.JSONSchema

interface Parameter {
  readonly name: string
  readonly required: boolean
  readonly description: string | undefined
  readonly schema: Schema
}

const SCHEMAS = '#/components/schemas/'
const MEDIA_TYPES = { json: 'application/json', metrics: 'text/plain', events: 'text/event-stream' }
const CALLERS: Readonly<Record<Exclude<Caller, 'balancer'>, string>> = {
  socket:
    "A local user who can open the agent's unix socket, `/run/muster/agent.sock`: root, or the agent's user. It needs no key.",
  metrics: 'A key from `muster dashboard --metrics`.',
  traefik: 'A key from `muster dashboard --traefik`.',
  viewer: 'A key for which a link from `muster dashboard --view` was exchanged.',
  operator:
    'A key for which a link from `muster dashboard` was exchanged. Its changes are in the history, with its user.',
  link: 'The code in a link from `muster dashboard`.',
  cluster:
    'Another agent, on port 7947. It uses TLS 1.3 with a key that is derived from the cluster key or the balancer key. If `cluster.allow_commands_from` is set, only those addresses may send a command.',
}
const KEYED_CALLERS: readonly Caller[] = ['metrics', 'viewer', 'operator', 'link']
const NODE: Parameter = {
  name: 'node',
  required: false,
  description:
    'The member that is to answer. The agent passes the request on, which needs a cluster key.',
  schema: { type: 'string' },
}

const routes = Object.entries<PromisedRoute>(ROUTES)

/** Returns `schema/openapi.json`, in OpenAPI 3.1. */
export function openApiDocument(): string {
  const paths: Record<string, Record<string, object>> = {}
  for (const [endpoint, route] of routes) {
    const [method = '', path = ''] = endpoint.toLowerCase().split(' ')
    paths[path] = { ...paths[path], [method]: operationOf(endpoint, route) }
  }
  const callers = Object.entries(CALLERS).map(([name, who]) => `- \`${name}\`: ${who}`)
  const description = ['`x-rights` lists who may send a request:', ...callers].join('\n')
  const key = {
    type: 'http',
    scheme: 'bearer',
    description: 'A key or a code from `muster dashboard`.',
  }
  const error = {
    description: 'An error. docs/reference/api.md explains each status.',
    content: contentOf(MEDIA_TYPES.json, 'ErrorResponse'),
  }
  const document = {
    openapi: '3.1.0',
    info: { title: "Muster's agent", version: 'v1', description },
    servers: [{ url: 'http://127.0.0.1:7374', description: 'The setting `api.listen`.' }],
    paths,
    components: { schemas: responseSchemas(), responses: { Error: error }, securitySchemes: { key } },
  }
  return `${JSON.stringify(document, undefined, 2)}\n`
}

/** Returns `docs/reference/api.md`. */
export function apiDocument(): string {
  const callers = Object.entries(CALLERS).map(([name, who]) => [`\`${name}\``, who])
  const blocks = [
    HEAD,
    '## Who may ask',
    table(['Caller', 'Is'], callers),
    KEYS_AND_ERRORS,
    '## Requests',
    ...routes.flatMap(([endpoint, route]) => requestSection(endpoint, route)),
  ]
  return `${blocks.join('\n\n')}\n`
}

const HEAD = `# The HTTP API

<!-- Made from src/cluster/api/routes.ts. To renew: npx tsx scripts/renew.ts -->

Each agent has this API. The command line and the dashboard use it. [schema/openapi.json](../../schema/openapi.json) describes it for programs, and has the fields of each response.
Paths under \`/internal\` are not part of it ([stability.md](stability.md)).

\`\`\`sh
sudo curl --unix-socket /run/muster/agent.sock 'http://localhost/v1/why?what=web-2'
\`\`\`

Parameters are in the URL, and unknown ones are ignored. A flag is \`1\` or \`0\`; \`true\` and \`false\` work, too. A list is separated by commas.
A time is in milliseconds since 1970, or in ISO 8601 with a time zone.
Responses are JSON. A later version can add fields to them. Passwords and keys in their texts are shown as \`***\`, unless the request says otherwise below.`

const KEYS_AND_ERRORS = `Keys and codes are sent as \`Authorization: Bearer …\`, to \`api.listen\` or to the dashboard's address ([dashboard.md](../guides/dashboard.md)).
With a key, the agent sets the parameter \`user\` itself.
A request that \`cluster\` may send also takes the parameter \`node\`. The agent then passes it on to that member, which needs a cluster key.

## Errors

A response whose status is not 200 has one field, \`error\`: a sentence for a person.

| Status | Meaning |
|---|---|
| 400 | A parameter is invalid. |
| 401, 403 | The key is not valid, or the caller may not send this request. |
| 404, 405 | The path, the method or the name in a parameter is not known. |
| 409 | The agent refuses the change, for example because a pool would have too few servers. |
| 412, 422 | The plan is out of date, or the configuration is wrong. |
| 429 | Too many streams are open. |
| 500 | The agent or HAProxy has failed. |
| 502 | The agent that \`node\` names does not answer. |
| 503 | The agent starts or ends. |`

function operationOf(endpoint: string, route: PromisedRoute): object {
  const { summary, rights, response, format = 'json' } = route
  const keyed = rights.filter(caller => KEYED_CALLERS.includes(caller))
  return {
    operationId: endpoint
      .toLowerCase()
      .replace('/v1', '')
      .replaceAll(/\W+(\w)/g, (_, letter: string) => letter.toUpperCase()),
    summary,
    'x-rights': rights,
    security: keyed.map(role => ({ key: [role] })),
    parameters: parametersOf(route).map(parameter => ({
      ...parameter,
      in: 'query',
      ...(parameter.schema.type === 'array' && { explode: false }),
    })),
    responses: {
      200: { description: 'Success.', content: contentOf(MEDIA_TYPES[format], response) },
      '4XX': { $ref: '#/components/responses/Error' },
      '5XX': { $ref: '#/components/responses/Error' },
    },
  }
}

function contentOf(mediaType: string, schemaName: string): object {
  return { [mediaType]: { schema: { $ref: SCHEMAS + schemaName } } }
}

function parametersOf(route: PromisedRoute): Parameter[] {
  return [...ownParametersOf(route), ...(route.rights.includes('cluster') ? [NODE] : [])]
}

function ownParametersOf({ query }: PromisedRoute): Parameter[] {
  const { properties = {}, required = [] } =
    query === undefined ? {} : z.toJSONSchema(query, { io: 'output', override: dropNoise })
  return Object.entries(properties).map(([name, property]) => {
    const { description, ...schema } = property as Schema
    return { name, required: required.includes(name), description, schema }
  })
}

/** In the mode `input`, an object allows more fields. So a client that checks responses survives a later version. */
function responseSchemas(): Record<string, Schema> {
  const names = z.registry<{ id: string }>()
  for (const [id, schema] of Object.entries(responses).sort(([a], [b]) => (a < b ? -1 : 1)))
    names.add(schema, { id })
  const { schemas } = z.toJSONSchema(names, {
    io: 'input',
    uri: id => SCHEMAS + id,
    override: dropNoise,
  })
  return Object.fromEntries(
    Object.entries(schemas).map(([name, { $schema: _dialect, $id: _id, ...schema }]) => [name, schema]),
  )
}

/** Removes what tells a reader nothing: the limits of JavaScript's integers, and the pattern of a time. */
function dropNoise({ jsonSchema: made }: { jsonSchema: Schema }): void {
  if (made.minimum === Number.MIN_SAFE_INTEGER) delete made.minimum
  if (made.maximum === Number.MAX_SAFE_INTEGER) delete made.maximum
  if (made.format === 'date-time') delete made.pattern
}

function requestSection(endpoint: string, route: PromisedRoute): string[] {
  const { summary, rights, isCommand, response, format, isForBalancers, showsSecrets } = route
  const sentences = [
    summary,
    isForBalancers && 'Only balancers answer it.',
    showsSecrets && 'No secret is hidden in the response.',
  ]
  const callers = rights.map(
    name => `\`${name}\`${name === 'cluster' && isCommand ? ' (command)' : ''}`,
  )
  const parameters = ownParametersOf(route).map(({ name, schema, required, description = '' }) => [
    `\`${name}\``,
    typeText(schema),
    `${required ? '**Needed.** ' : ''}${description}`,
  ])
  return [
    `### ${endpoint}`,
    sentences.filter(Boolean).join(' '),
    `Callers: ${callers.join(', ')}. ${format === 'events' ? 'Each event' : 'Response'}: \`${response}\`.`,
    ...(parameters.length === 0 ? [] : [table(['Parameter', 'Takes', 'Meaning'], parameters)]),
  ]
}

function typeText({ type, enum: words, items, minimum, maximum }: Schema): string {
  if (words !== undefined) return words.map(word => `\`${String(word)}\``).join(' or ')
  if (items !== undefined) return `list of ${typeText(items as Schema)}`
  if (maximum !== undefined) return `${String(type)} from ${minimum} to ${maximum}`
  return type === 'string' ? 'text' : String(type)
}

function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const line = (cells: readonly string[]) =>
    `| ${cells.map(cell => cell.replaceAll('|', '\\|')).join(' | ')} |`
  return [line(head), `|${'---|'.repeat(head.length)}`, ...rows.map(line)].join('\n')
}
