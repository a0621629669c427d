/** The setting `log.ship`. It has one key for each sink. */
import * as z from 'zod'
import { conflict, line, path, secret, section, settings } from '../../base/tools/schema.ts'
import { login, missingHalves, tlsFiles, tokenFile } from '../../base/outbound/schema.ts'
import { syslogProblem } from './syslog-url.ts'

const url = line
  .min(1, 'must not be empty')
  .refine(
    text => !/^[^/]*\/\/[^/]*@/.test(text),
    'must not have a password in it; use user and password_file',
  )

/** Returns the schema of a sink: a URL, or a map with `url` and more settings. */
function sink<T extends z.ZodRawShape>(more: T) {
  const map = settings({ url: url.describe('Where the lines go.'), ...more })
  return z
    .union([url.transform(given => map.parse({ url: given })), map], 'takes a URL, or a map with url')
    .optional()
}

const httpUrl = url.regex(
  /^https?:\/\/[^\s/?#]+(\/[^\s?#]*)?$/,
  'takes a URL with http:// or https://, and without a query',
)

const headerName = line
  .regex(/^[\w-]{1,100}$/, "a header's name is letters, digits, - and _")
  .refine(name => !/^(content-|transfer-encoding$)/i.test(name), 'is a header that Muster sets')

/** Returns the schema of a sink that uses HTTP, with a login and TLS. */
function httpSink<T extends z.ZodRawShape>(more: T) {
  const map = settings({
    url: httpUrl.describe('Where the lines go.'),
    ...more,
    ...login,
    token_file: tokenFile,
    ...tlsFiles,
  }).check(({ value, issues }) => void issues.push(...httpConflicts(value)))
  return z
    .union(
      [httpUrl.transform(given => map.parse({ url: given })), map],
      'takes a URL, or a map with url',
    )
    .optional()
}

function httpConflicts(given: Readonly<Record<string, unknown>>) {
  const has = (key: string) => given[key] !== undefined
  const [first, ...more] = ['password_file', 'api_key_file', 'token_file'].filter(has)
  const unused = String(given['url']).startsWith('http://') ? Object.keys(tlsFiles).filter(has) : []
  return [
    ...missingHalves(given),
    ...more.map(key => conflict([key], `cannot be used together with ${first}`)),
    ...unused.map(key => conflict([key], 'needs a url with https://')),
  ]
}

const fileSettings = settings({
  path: path.describe('The file.'),
  max_bytes: z
    .int('takes a number of bytes')
    .min(2 ** 20)
    .default(128 * 2 ** 20)
    .describe('At this size, the file is renamed to `PATH.old`, and replaces the one before it.'),
})

export const ship = section({
  elasticsearch: httpSink({
    index: line
      .regex(
        /^[a-z0-9]([a-z0-9._-]|%[Ymd]){0,199}$/,
        'takes small letters, digits, . _ - and %Y, %m, %d, and begins with a letter or digit',
      )
      .default('muster-%Y.%m.%d')
      .describe(
        'The index, alias or data stream. `%Y`, `%m` and `%d` are the date of the line, in UTC.',
      ),
    api_key_file: secret(path)
      .optional()
      .describe('A file with an API key. It is read for each request.'),
  }).describe('Elasticsearch or OpenSearch, such as `https://logs.example.org:9200`.'),

  otlp: httpSink({
    headers: z
      .record(headerName, line.regex(/^[ -~]*$/, 'takes ASCII'), 'takes a map from names to texts')
      .optional()
      .describe("More headers, such as Loki's `X-Scope-OrgID`. Put secrets into `token_file`."),
    token_header: headerName
      .optional()
      .describe(
        'The header for the token, such as `api-key`. Default: `Authorization`, with `Bearer`.',
      ),
  }).describe('A receiver of OpenTelemetry over HTTP, such as `http://collector:4318`.'),

  syslog: sink(tlsFiles)
    .check(({ value, issues }) => {
      const problem = value && syslogProblem(value)
      if (problem !== undefined) issues.push(conflict([], problem))
      else issues.push(...missingHalves(value ?? {}))
    })
    .describe(
      'A syslog server: `relp://HOST:2514`, `relp+tls://HOST:2514`, `tcp://HOST:514` or `tls://HOST:6514`.',
    ),

  file: z
    .union(
      [path.transform(given => fileSettings.parse({ path: given })), fileSettings],
      'takes a path, or a map with path',
    )
    .optional()
    .describe('A file of JSON lines, for Filebeat, Logstash or Vector.'),
})

export type ShipSettings = z.output<typeof ship>
