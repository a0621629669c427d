/**
 * Types for the output of `docker compose config`. In its strings, a literal `$` is written as `$$`,
 * just as in the `env` setting of `muster.yaml`.
 */

export interface ComposeModel {
  readonly services?: Record<string, ComposeService>
  readonly volumes?: Record<string, { external?: boolean; driver_opts?: object } | null>
  readonly secrets?: Record<string, Content>
  readonly configs?: Record<string, Content>
}

interface Content {
  readonly file?: string
  readonly environment?: string
  readonly content?: string
}

export interface Mount {
  readonly type?: string
  readonly source?: string
  readonly target: string
  readonly read_only?: boolean
}

export interface ComposeService {
  readonly [key: string]: unknown
  readonly image?: string
  readonly build?: {
    context?: string
    dockerfile?: string
    target?: string
    args?: Record<string, string | null>
  }
  readonly command?: string[] | null
  readonly entrypoint?: string[] | null
  readonly environment?: Record<string, string | null>
  readonly env_file?: (string | { path: string; required?: boolean })[]
  readonly ports?: { target: number; published?: string; protocol?: string; host_ip?: string }[]
  readonly expose?: string[]
  readonly volumes?: Mount[]
  readonly secrets?: { source: string; target?: string }[]
  readonly configs?: { source: string; target?: string }[]
  readonly labels?: Record<string, string>
  readonly depends_on?: Record<string, { condition?: string }>
  readonly healthcheck?: { [key: string]: unknown; test?: string[] }
  readonly deploy?: { replicas?: number; resources?: { limits?: { memory?: string; cpus?: number } } }
  readonly networks?: Record<string, { aliases?: string[] } | null>
}

/**
 * Images of databases and other backend services that browsers don't connect to, each with its port and
 * its usual data directory.
 */
const BACKENDS: readonly { image: RegExp; port: number; directory?: string }[] = [
  {
    image: /^(postgres|postgis|pgvector|timescaledb):(pg)?(9|1[0-7])/,
    port: 5432,
    directory: '/var/lib/postgresql/data',
  },
  {
    image: /^(postgres(ql)?|postgis|pgvector|timescaledb)(:|$)/,
    port: 5432,
    directory: '/var/lib/postgresql',
  },
  { image: /^(mysql|mariadb)(:|$)/, port: 3306, directory: '/var/lib/mysql' },
  { image: /^mongo(db)?(:|$)/, port: 27017, directory: '/data/db' },
  { image: /^(redis(mod|-stack\S*)?|valkey)(:|$)/, port: 6379, directory: '/data' },
  { image: /^(azure-sql-edge|server:20\d\d)/, port: 1433, directory: '/var/opt/mssql' },
  { image: /^memcached(:|$)/, port: 11211 },
  { image: /^rabbitmq(:|$)/, port: 5672, directory: '/var/lib/rabbitmq' },
  { image: /^elasticsearch(:|$)/, port: 9200, directory: '/usr/share/elasticsearch/data' },
]

/**
 * Returns the entry in `BACKENDS` for the service's image, or undefined if the image isn't a known
 * database, cache or queue.
 */
export function findKnownBackingService({
  image = '',
}: ComposeService): (typeof BACKENDS)[number] | undefined {
  return BACKENDS.find(backend => backend.image.test(image.replace(/.*\/|@.*/g, '')))
}

export function unescapeDollars(text: string): string {
  return text.replaceAll('$$', '$')
}
