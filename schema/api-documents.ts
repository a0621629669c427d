/** Makes schema/openapi.json from the table in `src/cluster/api/routes.ts`. */
import * as z from 'zod'
import * as responses from '../src/cluster/api/responses/index.ts'
import type { CallerKind, PublicRoute } from '../src/cluster/api/route.ts'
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
const CALLERS: Readonly<Record<Exclude<CallerKind, 'balancer'>, string>> = {
  socket:
    "A local user who can open the agent's Unix socket, `/run/muster/agent.sock`, which means root or the agent's user. No key is needed.",
  metrics: 'A key from `muster dashboard --metrics`.',
  traefik: 'A key from `muster dashboard --traefik`.',
  viewer: 'A read-only key, obtained by logging in with a link from `muster dashboard --view`.',
  operator:
    'A key obtained by logging in with a link from `muster dashboard`. Changes made with this key are recorded in the event log, along with the name of its user.',
  link: 'The code in a login link from `muster dashboard`.',
  cluster:
    'Another agent, which connects to port 7947 using TLS 1.3 with a key derived from the cluster key or the balancer key. If `cluster.allow_commands_from` is set, only those addresses may send commands.',
}
const KEYED_CALLERS: readonly CallerKind[] = ['metrics', 'viewer', 'operator', 'link']
const NODE: Parameter = {
  name: 'node',
  required: false,
  description:
    'The member that should answer the request. The agent forwards the request to that member, which requires a cluster key.',
  schema: { type: 'string' },
}

const routes = Object.entries<PublicRoute>(ROUTES)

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
    description: 'An API key or a login code from `muster dashboard`.',
  }
  const error = {
    description: 'An error. The status codes are explained in docs/reference/api.md.',
    content: contentOf(MEDIA_TYPES.json, 'ErrorResponse'),
  }
  const document = {
    openapi: '3.1.0',
    info: { title: "Muster's agent", version: 'v1', description },
    servers: [
      { url: 'http://127.0.0.1:7374', description: 'The address in the setting `api.listen`.' },
    ],
    paths,
    components: { schemas: responseSchemas(), responses: { Error: error }, securitySchemes: { key } },
  }
  return `${JSON.stringify(document, undefined, 2)}\n`
}

function operationOf(endpoint: string, route: PublicRoute): object {
  const { summary, rights, response, format = 'json' } = route
  const sentences = [
    route.isForBalancers && 'Only available on load balancers.',
    route.showsSecrets && 'Secrets in the response are not masked.',
    route.isCommand &&
      rights.includes('cluster') &&
      'When another agent sends this request, it counts as a command for `cluster.allow_commands_from`.',
  ]
  const keyed = rights.filter(caller => KEYED_CALLERS.includes(caller))
  return {
    operationId: endpoint
      .toLowerCase()
      .replace('/v1', '')
      .replaceAll(/\W+(\w)/g, (_, letter: string) => letter.toUpperCase()),
    summary,
    description: sentences.filter(Boolean).join(' ') || undefined,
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

function parametersOf(route: PublicRoute): Parameter[] {
  return [...ownParametersOf(route), ...(route.rights.includes('cluster') ? [NODE] : [])]
}

function ownParametersOf({ query }: PublicRoute): Parameter[] {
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
