import { type Document, isCollection, isMap, isPair, isSeq, parseDocument, visit } from 'yaml'
import { hideSecrets, isSecretSetting, toOneLine } from '../../base/tools/index.ts'
import { type ImportDifference, formatLocation } from './differences.ts'
import { ImportError, type ImportResult, type ImportedSettings } from './imported.ts'

export interface YamlOptions {
  /** The file's path, for error messages. */
  readonly path: string
  /** The file's current contents, or undefined if the file doesn't exist. */
  readonly text: string | undefined
  /** The cluster key to write into a new file. It is only used if `key` isn't set. */
  readonly newKey: string
  /** The cluster key of the hosts in `join`. */
  readonly key?: string | undefined
  /** Hosts that already run Muster, for `cluster.join`. */
  readonly join?: readonly string[] | undefined
  /** The value for `cluster.balancer_key`. It is only written if the host is a load balancer. */
  readonly balancerKey?: string | undefined
  /** The pool for services that have a port and no pool. */
  readonly pool?: string | undefined
  /** The path of the HAProxy template, relative to `muster.yaml`. */
  readonly template: string
  /** Whether to replace settings that the file already has. */
  readonly force: boolean
}

/**
 * Adds the imported settings to `muster.yaml`, and returns the file's new contents. Existing settings
 * and comments are preserved.
 * @throws ImportError if the file isn't valid YAML, or if it already has one of the imported entries,
 *   such as a service with the same name, and `force` isn't set
 */
export function addToMusterYaml(imported: readonly ImportResult[], options: YamlOptions): string {
  const document: Document = parseDocument(options.text ?? buildInitialYaml(options))
  if (document.errors[0] !== undefined)
    throw new ImportError(`${options.path}: ${document.errors[0].message}`)
  const add = (section: string, name: string, value: unknown, comment = ''): void => {
    if (document.hasIn([section, name]) && !options.force)
      throw new ImportError(
        `${options.path} already has ${section}.${name}. Nothing was written; --force replaces that entry`,
      )
    const node = document.createNode(value)
    for (const { value: inner } of isMap<unknown, unknown>(node) ? node.items : [])
      if (isCollection(inner)) inner.flow = JSON.stringify(inner).length < FLOW_CHARS_MAX
    if (isSeq(node)) node.flow = true
    if (comment !== '') node.commentBefore = comment
    document.setIn([section, name], node)
    const parent = document.get(section)
    if (isCollection(parent)) parent.flow = false // write one entry per line
  }
  if (options.join !== undefined) add('cluster', 'join', options.join)
  if (options.key !== undefined) document.setIn(['cluster', 'encrypt'], options.key)
  for (const { pools, services = new Map<string, ImportedSettings>(), differences = [] } of imported) {
    if (pools !== undefined) {
      if (options.balancerKey) document.setIn(['cluster', 'balancer_key'], options.balancerKey)
      add('balancer', 'template', options.template)
      add('balancer', 'pools', Object.fromEntries(pools))
    }
    for (const [index, [name, settings]] of [...services].entries()) {
      const pool = settings['port'] === undefined ? undefined : options.pool
      const service = pool === undefined ? settings : { ...settings, pool }
      add(
        'services',
        name,
        withoutEmptySettings(service),
        buildServiceComment(service, index === 0 ? differences : []),
      )
    }
  }
  return document.toString({ lineWidth: 0 })
}

/**
 * Returns a version of `muster.yaml` that is safe to print. Secret keys, the values of environment
 * variables, and commands that contain such values are replaced with `***`.
 */
export function yamlWithoutSecrets(text: string, imported: readonly ImportResult[]): string {
  // Search for the pieces of each secret, because a command may split the secret into words or escape
  // its quotes.
  const pieces = imported.flatMap(({ secrets = [] }) =>
    secrets.flatMap(value => value.match(/[^\s"'\\]+/g) ?? []),
  )
  const document = parseDocument(text)
  visit(document, {
    Scalar: (role, node, parents) => {
      if (role === 'key') return
      const path = parents.flatMap(parent => (isPair(parent) ? String(parent.key) : [])).join('.')
      const hasValue =
        path.endsWith('.command') && pieces.some(piece => String(node.value).includes(piece))
      if (hasValue || isSecretSetting(path)) node.value = '***'
    },
  })
  return hideSecrets(document.toString({ lineWidth: 0 }))
}

/**
 * A map or list that is shorter than this many characters is written on one line. Longer ones get one
 * line per entry.
 */
const FLOW_CHARS_MAX = 80

function buildInitialYaml({ join, newKey }: YamlOptions): string {
  const example = join === undefined ? '\n  # join: 10.0.0.1 # a host that already runs Muster' : ''
  return `# What Muster does on this host. After a change: muster plan, then muster apply
cluster:${example}
  encrypt: ${newKey} # the cluster key: a secret, the same on all hosts
`
}

function buildServiceComment(
  settings: ImportedSettings,
  differences: readonly ImportDifference[],
): string {
  const hasNoPool = settings['port'] !== undefined && settings['pool'] === undefined
  return [
    ...differences
      .filter(({ effect }) => effect === 'behaviour')
      .map(
        difference =>
          ` changed by the import: ${toOneLine(`${formatLocation(difference)}: ${difference.text}`)}`,
      ),
    ...(hasNoPool
      ? [' pool: web # uncomment this line so that load balancers send requests to this service']
      : []),
  ].join('\n')
}

/** Removes settings that are undefined or empty, including those nested in `restart` and `stop`. */
function withoutEmptySettings(settings: ImportedSettings): ImportedSettings {
  const entries = Object.entries(settings).map(([key, value]) => [
    key,
    /^(restart|stop)$/.test(key) ? withoutEmptySettings(value as ImportedSettings) : value,
  ])
  return Object.fromEntries(
    entries.filter(([, value]) => !/^(\{\}|\[\])$/.test(JSON.stringify(value ?? {}))),
  )
}
