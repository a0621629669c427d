/**
 * The fields in which a release stores its settings. A release outlives the version of Muster that
 * wrote it, so a field keeps its name forever, whatever users call the setting.
 *
 * A field is named after its setting when it is added. If you rename the setting, leave the field as it
 * is, and name the setting here: `{ slow_start: { setting: 'warm_up' } }`.
 */

export interface Field {
  /** The setting's current name, if it differs from the field's name. */
  readonly setting?: string
  /** The fields of an object, or of each object in a list. Without them, the value is stored as it is. */
  readonly fields?: Readonly<Record<string, Field>>
  /** The field of each value in a map whose keys the user chooses. */
  readonly each?: Field
}

/** @param names the fields that have no fields of their own, separated by white space */
function group(names: string, others: Readonly<Record<string, Field>> = {}): Field {
  const plain = names.split(/\s+/).flatMap(name => (name === '' ? [] : [[name, {}] as const]))
  return { fields: { ...Object.fromEntries(plain), ...others } }
}

const TLS_CLIENT = 'ca_file cert_file key_file server_name'

export const SERVICE_FIELDS = group(
  `command pre_deploy pre_deploy_timeout schedule timezone run_timeout env environment env_file cwd user
  no_new_privileges ignore_sigpipe pool port ip public_ports weight log_max_bytes mem_limit cpus
  pids_limit cloud_metadata ephemeral image entrypoint ports volumes engine networks labels pull_policy
  shared_with host_paths`,
  {
    before: group('command as_root may_fail timeout'),
    register: group('consul etcd zookeeper tags'),
    ready: group('tcp http fd port host timeout'),
    stop: group('signal to first timeout drain transfers delay silent'),
    finish: group('command timeout'),
    restart: group('when success stop_on min max stable quarantine_after'),
    healthcheck: group('test interval timeout retries start_period'),
    scale: group('min max down_after max_per_host concurrency per_host'),
  },
)

const POOL = group(
  `domains basic_auth ip_allow_list max_request_body hsts compress redirect_from client_limits
  allow_servers port balance mode protocol send_proxy reuse_unsafe error_page slow_start min_servers
  outliers max_connections slots`,
  {
    rate_limit: group('average period'),
    from: group('file etcd zookeeper loopback cluster', {
      consul: group('service tags datacenter nomad_job nomad_group'),
      nomad: group('service tags datacenter namespace job group'),
      kubernetes: group('service port deployment'),
      command: group('run interval timeout'),
      dns: group('name type port interval hold'),
      swarm: group('service network'),
    }),
    check: group('tcp http host expect port interval timeout fall rise'),
    sticky: group('cookie key header'),
    server_tls: group('verify ca'),
    retries: group('attempts unsafe'),
    hold: group('time requests'),
    scale: group('min max down_after concurrency command timeout'),
    timeouts: group('connect server queue'),
  },
)

const FRONTEND = group('bind pool mode redirect_to_https accept_proxy', {
  routes: group('host path pool'),
  tls: group('hosts bind certificates min_version'),
})

/** The fields of all sections except `services`. */
export const SECTION_FIELDS = group('notify notify_secrets', {
  balancer: group(
    `template haproxy config stats access_log max_connections trusted_proxies trusted_hops plain_pool
    watch drift data address`,
    {
      frontends: { each: FRONTEND },
      pools: { each: POOL },
      labels: group('hosts pools'),
      extra: group('global defaults stats frontends pools'),
      old_workers: group('max max_age'),
      failover: group('interface router_id interval drain hook env public_ips'),
    },
  ),
  acme: group('directory email key_type profile ca dns_hook'),
  providers: group('', {
    consul: group(`address token_file ${TLS_CLIENT}`),
    nomad: group(`address token_file ${TLS_CLIENT}`),
    kubernetes: group(`address kubeconfig context token_file ${TLS_CLIENT}`),
    swarm: group(`address ${TLS_CLIENT}`),
    etcd: group(`address user password_file ${TLS_CLIENT}`),
    zookeeper: group(`address user password_file ${TLS_CLIENT}`),
    dns: group('address'),
  }),
  firewall: group('enabled allow'),
  log: group('level format syslog syslog_facility ship_max_bytes', {
    ship: group('', {
      elasticsearch: group(`url index api_key_file user password_file token_file ${TLS_CLIENT}`),
      otlp: group(`url headers token_header user password_file token_file ${TLS_CLIENT}`),
      syslog: group(`url ${TLS_CLIENT}`),
      file: group('path max_bytes'),
    }),
  }),
})

/**
 * Converts settings to the fields that store them. The order of the keys is kept.
 * @throws if a setting has no field
 */
export function toFields(settings: object, field: Field): Record<string, unknown> {
  return convert(settings, field, 'toFields', []) as Record<string, unknown>
}

/**
 * Converts stored fields to today's settings.
 * @throws if a field is unknown
 */
export function toSettings(fields: object, field: Field): Record<string, unknown> {
  return convert(fields, field, 'toSettings', []) as Record<string, unknown>
}

function convert(
  value: unknown,
  field: Field,
  direction: 'toFields' | 'toSettings',
  path: readonly string[],
): unknown {
  const { fields = {}, each } = field
  if (typeof value !== 'object' || value === null || !(field.fields ?? each)) return value
  if (Array.isArray(value)) return value.map(item => convert(item, field, direction, path))
  const entries = Object.entries(value).map(([key, inner]) => {
    if (each) return [key, convert(inner, each, direction, [...path, key])]
    for (const [name, child] of Object.entries(fields)) {
      const { setting = name } = child
      const [from, to] = direction === 'toFields' ? [setting, name] : [name, setting]
      if (from === key) return [to, convert(inner, child, direction, [...path, key])]
    }
    throw new Error(`a release has no field for ${[...path, key].join('.')}`)
  })
  return Object.fromEntries(entries)
}
