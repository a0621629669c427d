/**
 * A setting in the agent's configuration that can also be set with a flag, an environment variable or
 * Serf's JSON configuration.
 */
export interface Setting {
  /** The path in `muster.yaml`, such as `cluster.bind`. */
  readonly path: string
  /**
   * The type of the value. `inverted` is a boolean whose flag negates it, such as
   * `-disable-compression`. `role` is a string that becomes the value of the `role` tag.
   */
  readonly kind: 'text' | 'number' | 'boolean' | 'inverted' | 'list' | 'tags' | 'role'
  /** The command-line flag, without its leading dashes. Empty if the setting has no flag. */
  readonly flag: string
  /** The key in Serf's JSON configuration. Empty if Serf has no such setting. */
  readonly serfKey: string
  readonly placeholder: string
  readonly help: string
}

type Row = [
  path: string,
  kind: Setting['kind'],
  flag: string,
  serfKey?: string,
  placeholder?: string,
  help?: string,
]

/**
 * The compact table from which `SETTINGS` is built. It is used for the command line, Serf's
 * configuration files and the documentation.
 */
const ROWS: readonly Row[] = [
  [
    'node.name',
    'text',
    'node',
    'node_name',
    'NAME',
    'unique name in the cluster (default: the hostname)',
  ],
  ['node.tags', 'tags', 'tag', 'tags', 'KEY=VALUE', 'tag of this node; repeatable'],
  ['node.tags', 'role', 'role', 'role', 'ROLE', 'deprecated: use -tag role=ROLE'],
  ['cluster.bind', 'text', 'bind', 'bind', 'ADDR', 'address for gossip (default: 0.0.0.0:7946)'],
  [
    'cluster.advertise',
    'text',
    'advertise',
    'advertise',
    'ADDR',
    'address advertised to other members',
  ],
  ['cluster.interface', 'text', 'iface', 'interface', 'NAME', 'network interface for gossip'],
  [
    'cluster.join',
    'list',
    'join',
    'start_join',
    'ADDR',
    'member to join, retrying until it responds; repeatable',
  ],
  ['cluster.retry_join', 'list', 'retry-join', 'retry_join', 'ADDR', 'same as -join; repeatable'],
  [
    'cluster.retry_interval',
    'text',
    'retry-interval',
    'retry_interval',
    'TIME',
    'maximum delay between attempts to join (default: 30s)',
  ],
  [
    'cluster.retry_max',
    'number',
    'retry-max',
    'retry_max_attempts',
    'N',
    'no effect: the agent never stops retrying',
  ],
  ['cluster.replay', 'boolean', 'replay', 'replay_on_join', '', 'replay old user events when joining'],
  ['cluster.discover', 'text', 'discover', 'discover', 'NAME', 'not supported: use -join'],
  [
    'cluster.profile',
    'text',
    'profile',
    'profile',
    'NAME',
    'gossip timing profile: lan, wan, local (default: lan)',
  ],
  ['cluster.encrypt', 'text', 'encrypt', 'encrypt_key', 'KEY', 'base64 key of 16, 24 or 32 bytes'],
  ['cluster.balancer_key', 'text', ''],
  ['cluster.keyring', 'text', 'keyring-file', 'keyring_file', 'FILE', 'keyring file; must exist'],
  [
    'cluster.snapshot',
    'text',
    'snapshot',
    'snapshot_path',
    'FILE',
    'file of known members, used to rejoin',
  ],
  [
    'cluster.rejoin_after_leave',
    'boolean',
    'rejoin',
    'rejoin_after_leave',
    '',
    'rejoin even after leaving the cluster',
  ],
  [
    'cluster.tags_file',
    'text',
    'tags-file',
    'tags_file',
    'FILE',
    'file that stores tags set at run time',
  ],
  ['cluster.compress', 'inverted', 'disable-compression', '', '', 'do not compress gossip'],
  [
    'cluster.protocol',
    'number',
    'protocol',
    'protocol',
    'N',
    'Serf protocol version, 4 or 5 (default: 5)',
  ],
  ['cluster.rpc', 'text', 'rpc-addr', 'rpc_addr', 'ADDR', "TCP address for Serf's RPC (default: off)"],
  ['cluster.rpc_auth', 'text', '', 'rpc_auth'],
  [
    'cluster.broadcast_timeout',
    'text',
    'broadcast-timeout',
    'broadcast_timeout',
    'TIME',
    'leave timeout',
  ],
  ['cluster.reconnect_interval', 'text', '', 'reconnect_interval'],
  ['cluster.reconnect_timeout', 'text', '', 'reconnect_timeout'],
  ['cluster.tombstone_timeout', 'text', '', 'tombstone_timeout'],
  ['cluster.user_event_size_limit', 'number', '', 'user_event_size_limit'],
  ['cluster.query_size_limit', 'number', '', 'query_size_limit'],
  ['cluster.query_response_size_limit', 'number', '', 'query_response_size_limit'],
  ['cluster.disable_name_resolution', 'boolean', '', 'disable_name_resolution'],
  ['cluster.skip_leave_on_interrupt', 'boolean', '', 'skip_leave_on_interrupt'],
  ['event_handlers', 'list', 'event-handler', 'event_handlers', 'SPEC', '[FILTER=]SCRIPT; repeatable'],
  [
    'log.level',
    'text',
    'log-level',
    'log_level',
    'LEVEL',
    'trace, debug, info, warn, err (default: info)',
  ],
  ['log.format', 'text', ''],
  ['log.syslog', 'boolean', 'syslog', 'enable_syslog', '', 'log to syslog as well'],
  ['log.syslog_facility', 'text', '', 'syslog_facility'],
  ['log.ship.elasticsearch', 'text', ''],
  ['log.ship.otlp', 'text', ''],
  ['log.ship.syslog', 'text', ''],
  ['log.ship.file', 'text', ''],
  ['log.ship_max_bytes', 'number', ''],
  ['api.socket', 'text', 'socket', '', 'PATH', 'unix socket of the HTTP API'],
  ['api.listen', 'text', ''],
  ['balancer.address', 'list', ''],
  ['dashboard.listen', 'text', ''],
  ['dashboard.host', 'text', ''],
  ['services_dir', 'text', ''],
  ['stop_timeout', 'text', ''],
  [
    'state_dir',
    'text',
    'state-dir',
    '',
    'DIR',
    'directory for persistent state (default: /var/lib/muster)',
  ],
  ['run_dir', 'text', 'run-dir', '', 'DIR', 'directory for sockets and locks (default: /run/muster)'],
]

/** Settings that take an address or `false`. */
const CAN_BE_OFF = ['cluster.rpc', 'dashboard.listen']

export const SETTINGS: readonly Setting[] = ROWS.map(
  ([path, kind, flag, serfKey = '', placeholder = '', help = '']) => {
    return { path, kind, flag, serfKey, placeholder, help }
  },
)

/**
 * The keys in the configuration file of HashiCorp's Serf that Muster ignores, each mapped to the reason
 * to give in the warning. Keys that map to undefined are ignored without a warning.
 */
export const SERF_KEYS_WITHOUT_EFFECT: Readonly<Record<string, string | undefined>> = {
  leave_on_terminate: undefined, // Muster always leaves the cluster on SIGTERM
  enable_compression: undefined, // has no effect in Serf either
  disable_coordinates: undefined,
  validate_node_names: undefined,
  mdns: undefined, // only contains options for `discover`, which Muster rejects
  statsite_addr: 'metrics are not sent to statsite',
  statsd_addr: 'metrics are not sent to statsd',
}

/**
 * Returns the name of the environment variable for a setting, such as `MUSTER_CLUSTER_BIND` for
 * `cluster.bind`.
 */
export function toEnvVariableName(path: string): string {
  return `MUSTER_${path.toUpperCase().replaceAll('.', '_')}`
}

/**
 * Converts the string values of a flag or environment variable to the setting's type. An invalid string
 * is returned unchanged, so that the schema reports it.
 */
export function parseSettingValue(setting: Setting, texts: readonly string[]): unknown {
  const last = texts.at(-1) ?? '' // if a flag is repeated, the last value wins
  switch (setting.kind) {
    case 'list':
      return [...texts]
    case 'tags':
      return Object.fromEntries(texts.map(splitTag))
    case 'role':
      return { role: last }
    case 'number':
      return /^-?\d{1,15}$/.test(last) ? Number(last) : last
    case 'boolean':
    case 'inverted':
      return parseBoolean(last, setting.kind === 'inverted')
    case 'text':
      return CAN_BE_OFF.includes(setting.path) && last === 'false' ? false : last
  }
}

/**
 * Parses a boolean, accepting the strings that Go's `strconv.ParseBool` accepts. Any other string is
 * returned unchanged.
 */
function parseBoolean(text: string, isInverted: boolean): unknown {
  if (/^(1|t|true)$/i.test(text)) return !isInverted
  return /^(0|f|false)$/i.test(text) ? isInverted : text
}

/**
 * Splits a `KEY=VALUE` string. A string in any other format gets an empty key, which the schema
 * rejects.
 */
function splitTag(text: string): [string, string] {
  const index = text.indexOf('=')
  return index <= 0 ? ['', text] : [text.slice(0, index), text.slice(index + 1)]
}

/**
 * Sets the value at a dotted path such as `cluster.bind`. If both the old and the new value are maps,
 * they are merged.
 */
export function setAtPath(target: Record<string, unknown>, path: string, value: unknown): void {
  const keys = path.split('.')
  const last = keys.pop() as string
  let parent = target
  for (const key of keys) {
    parent[key] ??= {}
    parent = parent[key] as Record<string, unknown>
  }
  const before = parent[last]
  parent[last] = isRecord(before) && isRecord(value) ? { ...before, ...value } : value
}

export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}
