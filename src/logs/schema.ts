/** The setting `log.ship`. It has one key for each sink. */
import * as z from 'zod'
import { conflict, line, path, section, settings } from '../base/schema.ts'
import { syslogProblem } from './syslog-url.ts'

const url = line
  .min(1, 'must not be empty')
  .refine(
    text => !/^[^/]*\/\/[^/]*@/.test(text),
    'must not have a password in it; use user and password_file',
  )

const tls = {
  ca_file: path
    .optional()
    .describe("The authority that has signed its certificate. Default: Node's list."),
  cert_file: path.optional().describe('A client certificate.'),
  key_file: path.optional().describe('The key of the client certificate.'),
  server_name: line
    .min(1, 'must not be empty')
    .optional()
    .describe("The name in its certificate. Default: the URL's host."),
}

const login = {
  user: line.min(1, 'must not be empty').optional().describe('The user for basic authentication.'),
  password_file: path
    .optional()
    .describe("A file with the user's password. It is read for each request."),
  token_file: path.optional().describe('A file with a token. It is read for each request.'),
}

/** A URL, or a map with `url` and more settings. */
function sink<T extends z.ZodRawShape>(more: T) {
  const map = settings({ url: url.describe('Where the lines go.'), ...more })
  return z
    .union([url.transform(given => map.parse({ url: given })), map], 'takes a URL, or a map with url')
    .optional()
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
  elasticsearch: sink({ ...login, ...tls }).describe(
    'Elasticsearch or OpenSearch, such as `https://logs.example.org:9200`.',
  ),

  otlp: sink({ ...login, ...tls }).describe(
    'A receiver of OpenTelemetry over HTTP, such as `http://collector:4318`.',
  ),

  syslog: sink(tls)
    .check(({ value, issues }) => {
      const problem = value && syslogProblem(value)
      if (problem !== undefined) issues.push(conflict([], problem))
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
