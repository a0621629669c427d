/** The schema of the `log.ship` setting, which has one key for each sink. */
import * as z from 'zod'
import { conflict, line, path, secret, section, settings } from '../../base/tools/schema.ts'
import { login, findMissingCompanionSettings, tlsFiles, tokenFile } from '../../base/outbound/schema.ts'
import { findSyslogProblem } from './syslog-url.ts'

const url = line
  .min(1, 'must not be empty')
  .refine(
    text => !/^[^/]*\/\/[^/]*@/.test(text),
    'must not contain a password; use user and password_file',
  )

/**
 * Returns the schema of a sink, which is either a URL, or a map with `url` and the settings in `more`.
 */
function sinkSchema<T extends z.ZodRawShape>(more: T) {
  const map = settings({ url: url.describe('The URL to send the log lines to.'), ...more })
  return z
    .union(
      [url.transform(given => map.parse({ url: given })), map],
      'must be a URL, or a map with "url"',
    )
    .optional()
}

const httpUrl = url.regex(
  /^https?:\/\/[^\s/?#]+(\/[^\s?#]*)?$/,
  'must be an http:// or https:// URL without a query string',
)

const headerName = line
  .regex(/^[\w-]{1,100}$/, 'a header name can only contain letters, digits, hyphens and underscores')
  .refine(name => !/^(content-|transfer-encoding$)/i.test(name), 'is a header that Muster sets itself')

/** Returns the schema of an HTTP sink, including its authentication and TLS settings. */
function httpSinkSchema<T extends z.ZodRawShape>(more: T) {
  const map = settings({
    url: httpUrl.describe('The URL to send the log lines to.'),
    ...more,
    ...login,
    token_file: tokenFile,
    ...tlsFiles,
  }).check(({ value, issues }) => void issues.push(...findHttpConflicts(value)))
  return z
    .union(
      [httpUrl.transform(given => map.parse({ url: given })), map],
      'must be a URL, or a map with "url"',
    )
    .optional()
}

function findHttpConflicts(given: Readonly<Record<string, unknown>>) {
  const has = (key: string) => given[key] !== undefined
  const [first, ...more] = ['password_file', 'api_key_file', 'token_file'].filter(has)
  const unused = String(given['url']).startsWith('http://') ? Object.keys(tlsFiles).filter(has) : []
  return [
    ...findMissingCompanionSettings(given),
    ...more.map(key => conflict([key], `cannot be used together with ${first}`)),
    ...unused.map(key => conflict([key], 'needs a url with https://')),
  ]
}

const fileSettings = settings({
  path: path.describe('The path of the file.'),
  max_bytes: z
    .int('must be a number of bytes')
    .min(2 ** 20)
    .default(128 * 2 ** 20)
    .describe(
      'When the file reaches this size in bytes, it is renamed to `PATH.old`, replacing any previous file of that name.',
    ),
})

export const ship = section({
  elasticsearch: httpSinkSchema({
    index: line
      .regex(
        /^[a-z0-9]([a-z0-9._-]|%[Ymd]){0,199}$/,
        'can only contain lowercase letters, digits, dots, underscores, hyphens and the placeholders %Y, %m and %d. It must begin with a letter or digit',
      )
      .default('muster-%Y.%m.%d')
      .describe(
        'The index, alias or data stream to write to. `%Y`, `%m` and `%d` are replaced with the date of the log line, in UTC.',
      ),
    api_key_file: secret(path)
      .optional()
      .describe('A file that contains an API key. Muster rereads it for every request.'),
  }).describe(
    'Sends logs to Elasticsearch or OpenSearch, at a URL such as `https://logs.example.org:9200`.',
  ),

  otlp: httpSinkSchema({
    headers: z
      .record(
        headerName,
        line.regex(/^[ -~]*$/, 'must be ASCII'),
        'must be a map of header names to strings',
      )
      .optional()
      .describe(
        "Additional HTTP headers, such as Loki's `X-Scope-OrgID`. Put secrets in `token_file` instead.",
      ),
    token_header: headerName
      .optional()
      .describe(
        'The header in which to send the token, such as `api-key`. By default, it is sent as `Authorization: Bearer TOKEN`.',
      ),
  }).describe(
    'Sends logs to an OpenTelemetry receiver over HTTP, at a URL such as `http://collector:4318`.',
  ),

  syslog: sinkSchema(tlsFiles)
    .check(({ value, issues }) => {
      const problem = value && findSyslogProblem(value)
      if (problem !== undefined) issues.push(conflict([], problem))
      else issues.push(...findMissingCompanionSettings(value ?? {}))
    })
    .describe(
      'Sends logs to a syslog server, at `relp://HOST:2514`, `relp+tls://HOST:2514`, `tcp://HOST:514` or `tls://HOST:6514`.',
    ),

  file: z
    .union(
      [path.transform(given => fileSettings.parse({ path: given })), fileSettings],
      'must be a path, or a map with "path"',
    )
    .optional()
    .describe('Writes logs to a file as JSON lines, for Filebeat, Logstash or Vector to read.'),
})

export type ShipSettings = z.output<typeof ship>
