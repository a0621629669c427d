/**
 * The parts of the template that a test can customize. A part can span several lines, and doesn't need
 * a trailing newline.
 */
export interface ClassicTemplate {
  /** The arguments of `bind`, such as `127.0.0.1:8080` or `:443 ssl crt /etc/site.pem`. */
  readonly bind: string
  readonly defaults?: string
  readonly frontend?: string
  /** Lines for the backend of each pool. */
  readonly backend?: string
  /**
   * The template's text for all backends. Default: a backend for each pool, with its current
   * servers.
   */
  readonly backends?: string
}

/**
 * Returns a template in the style that HAProxy users write by hand, which lists servers by name instead
 * of using slots. The frontend is called `www`, and sends requests to the pool `web`.
 */
export function classicTemplate(o: ClassicTemplate): string {
  const { bind, defaults = '', frontend = '', backend = '' } = o
  return `global
  stats socket {{settings.adminSocket}} mode 600 level admin
  httpclient.ssl.verify none
defaults
  mode http
  timeout connect 1s
  timeout client 9s
  timeout server 9s
  ${defaults}
frontend www
  bind ${bind}
  ${frontend}
  default_backend web
${o.backends ?? eachPool(backend)}`
}

function eachPool(backend: string): string {
  return `{{#each pools}}
backend {{name}}
  ${backend}
  {{#each servers}}
  server {{server}} {{address}} check weight {{weight}}
  {{/each}}
{{/each}}
`
}
