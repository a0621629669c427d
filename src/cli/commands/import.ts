import { copyFileSync, existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { toBalancerConfig } from '../../agent/index.ts'
import { type AgentConfig, ConfigError, loadConfig, systemHostAccess } from '../../config/index.ts'
import {
  hideSecrets,
  makeDirectory,
  generateKey,
  printableLines,
  shell,
  readUnitState,
  writeFileAtomic,
} from '../../base/tools/index.ts'
import * as haproxy from '../../balancer/haproxy/index.ts'
import { buildJoinCommand, listLocalIps, readLogicalWorkingDirectory } from '../../init/index.ts'
import {
  addToMusterYaml,
  type ImportDifference,
  differencesText,
  findImportBlocker,
  type ImportResult,
  ImportError,
  importFile,
  yamlWithoutSecrets,
} from '../../operator/import/index.ts'
import { KEY_FILE_OPTION, readKeyFileOption, type KeyOptions } from '../options/key-input.ts'
import {
  resolveOutputFormat,
  type OutputOptions,
  print,
  printJson,
  printMessage,
} from '../output/output.ts'
import { readSourceFile, thisHost } from '../host/import-host.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option(
      '-d, --dir <DIR>',
      'where to write the files (default: /etc/muster as root, otherwise the current directory)',
    ),
    listOption('--join <ADDRESS>', 'join the cluster through the Muster host at this address'),
    KEY_FILE_OPTION,
    option('--pool <NAME>', 'add the services that have a port to this load balancer pool'),
    option('--accept-differences', 'import even if Muster has to omit lines that affect behavior'),
    option('--dry-run', 'print the new files without their secrets, and write nothing'),
    option('--force', 'overwrite existing settings and files; the old files are kept as FILE.old'),
  ],
  notes:
    'This command writes muster.yaml. For a haproxy.cfg, it also writes the template haproxy.cfg.hbs. ' +
    'Existing settings in muster.yaml are kept. The command reports every line that would work differently in Muster. ' +
    'If any of those lines would change behavior, nothing is written and the exit status is 1.',
  examples: [
    'muster import /etc/haproxy/haproxy.cfg',
    'muster import /etc/supervisor/supervisord.conf --join 10.0.0.1 --key-file cluster.key --pool web',
  ],
  connection: 'none',
  run: (options, files) => runImport(files, options),
}

export interface ImportOptions extends OutputOptions, KeyOptions {
  readonly dir?: string
  readonly join?: readonly string[]
  readonly pool?: string
  readonly acceptDifferences?: boolean
  readonly dryRun?: boolean
  readonly force?: boolean
}

/** Maps the path of each new file to its contents. */
type Files = Readonly<Record<string, string>>

/** The file name of the HAProxy template, which is written next to `muster.yaml`. */
const TEMPLATE = 'haproxy.cfg.hbs'

const UNTRUSTED_CFG_DIFFERENCE = {
  effect: 'behaviour',
  advice:
    'HAProxy would load this file as root, but another user can change it. Review the file, and import a copy that only root can change',
} as const

/**
 * Generates `muster.yaml` and an HAProxy template from other programs' configuration files.
 * @throws ImportError
 */
export async function runImport(paths: readonly string[], options: ImportOptions): Promise<void> {
  const directory = resolve(options.dir ?? (process.getuid?.() === 0 ? '/etc/muster' : '.'))
  const yamlPath = join(directory, 'muster.yaml')
  const isNew = !existsSync(yamlPath)
  const imported = paths.map(path => importFile(readSourceFile(resolveKeepingSymlinks(path)), thisHost))
  const differences = imported.flatMap(file => file.differences ?? [])
  differences.push(...findFilesWithoutPorts(paths, imported, options.pool))
  const [original, second] = paths.filter((_, index) => imported[index]?.template !== undefined)
  if (second !== undefined)
    throw new ImportError(
      `Muster uses a single template, so combine the HAProxy files first: ${shell`cat ${original} ${second} >all.cfg`}`,
    )
  // If the importer refused a line in a service's file, it produced no settings that could be
  // validated. Report the differences between the imported and the new configuration right away, which
  // stops the import.
  const isRefused = ({ template, differences: own = [] }: ImportResult) =>
    template === undefined && own.some(({ effect }) => effect === 'refused')
  if (imported.some(isRefused)) reportDifferences(differences, options)
  const files = buildNewFiles(imported, directory, {
    ...options,
    ...(await readKeyFileOption(options)),
  })
  const config = loadNewConfig(files, yamlPath, differences)
  const haproxyFiles = original === undefined ? undefined : await renderHaproxyFiles(config, files)
  const { explain } = imported.find(({ template }) => template !== undefined) ?? {}
  if (haproxyFiles && original) {
    // If other users can modify the imported haproxy.cfg, require `--accept-differences` before HAProxy
    // validates it. Those users could have added Lua scripts, which HAProxy runs even during
    // validation, and the agent starts HAProxy as root.
    const isWritableByOthers = thisHost.listWriters(original).length > 0
    if (isWritableByOthers)
      differences.push({ path: original, line: undefined, text: '', ...UNTRUSTED_CFG_DIFFERENCE })
    if (!isWritableByOthers || options.acceptDifferences === true)
      differences.push(...(await checkWithHaproxy(config, haproxyFiles.sample, original, explain)))
  }
  reportDifferences(differences, options)
  printNewFiles(files, yamlPath, imported, options)
  if (options.dryRun === true) return
  await writeNewFiles(files, directory)
  const isUnit = directory === '/etc/muster' && existsSync('/run/systemd/system')
  const commands = imported.flatMap(({ stopCommands = [] }) => stopCommands)
  if (isUnit && haproxyFiles)
    commands.unshift(...(await prepareHaproxyTakeover(config, haproxyFiles.first)))
  const start = isUnit ? 'systemctl enable --now muster' : shell`muster agent -f ${yamlPath}`
  const restart =
    original === undefined ? 'muster apply' : 'systemctl enable muster; systemctl restart muster'
  commands.push(isNew ? start : restart)
  printClusterHint(paths, imported, config)
  printMessage(await describeNextSteps(imported, config, commands))
}

/**
 * Makes a relative path absolute, without resolving the symlinks in the working directory's path,
 * because a later deploy may point a link such as `current` to another directory. A path that contains
 * `..` is returned unchanged, because the kernel resolves `..` from the link's target rather than from
 * the link.
 */
function resolveKeepingSymlinks(path: string): string {
  const directory = readLogicalWorkingDirectory()
  return directory === process.cwd() || path.split('/').includes('..') ? path : resolve(directory, path)
}

/**
 * Returns a notice for each imported file in which no service has a port, because those services can't
 * be added to the pool given with `--pool`.
 */
function findFilesWithoutPorts(
  paths: readonly string[],
  imported: readonly ImportResult[],
  pool: string | undefined,
): ImportDifference[] {
  const advice = `Muster found no port in this file, so no service is added to the pool ${pool}. Set \`port\` and \`pool\` for the service in muster.yaml`
  return paths.flatMap((path, index) => {
    const services = [...(imported[index]?.services?.values() ?? [])]
    const isMissed =
      pool !== undefined && services.length > 0 && services.every(({ port }) => port === undefined)
    return isMissed ? { path, line: undefined, text: '', advice, effect: 'none' } : []
  })
}

/**
 * Prints how the new configuration differs from the imported files.
 * @throws ImportError if a difference prevents the import
 */
function reportDifferences(
  differences: readonly ImportDifference[],
  { acceptDifferences }: ImportOptions,
): void {
  if (differences.length > 0) printMessage(printableLines(differencesText(differences)))
  const obstacle = findImportBlocker(differences, acceptDifferences === true)
  if (obstacle !== undefined) throw new ImportError(obstacle)
}

/** Prints the new files without their secrets, if this is a dry run or the output format is JSON. */
function printNewFiles(
  files: Files,
  yamlPath: string,
  imported: readonly ImportResult[],
  options: ImportOptions,
): void {
  const shown = Object.entries(files).map(([path, text]) => [
    path,
    path === yamlPath ? yamlWithoutSecrets(text, imported) : hideSecrets(text),
  ])
  if (resolveOutputFormat(options) === 'json') printJson(Object.fromEntries(shown))
  else if (options.dryRun === true) for (const [path, text] of shown) print(`# ${path}\n${text}`)
}

/** Writes the new files, and keeps each file that they replace as `FILE.old`. */
async function writeNewFiles(files: Files, directory: string): Promise<void> {
  await makeDirectory(directory)
  for (const [path, text] of Object.entries(files)) {
    if (existsSync(path)) copyFileSync(path, `${path}.old`)
    await writeFileAtomic(path, text)
  }
  printMessage(`Wrote ${Object.keys(files).join(' and ')}\n`)
}

/**
 * Prepares the switch from the system's HAProxy to Muster's, without losing requests. Two HAProxy
 * processes can listen on the same ports, so the returned commands start a new HAProxy where the agent
 * will find it, and then stop the old one gracefully.
 * @param initialConfig the contents of the configuration file with which the new HAProxy starts
 * @returns the shell commands that the operator must run to make the switch
 */
export async function prepareHaproxyTakeover(
  { state_dir, run_dir }: Pick<AgentConfig, 'state_dir' | 'run_dir'>,
  initialConfig: string,
): Promise<string[]> {
  const state = await readUnitState('haproxy')
  if (state === undefined) return []
  if (state !== 'active') return ['systemctl mask haproxy'] // so that it doesn't start at boot
  const path = join(state_dir, 'haproxy.cfg')
  const master = join(run_dir, 'haproxy-master.sock')
  await makeDirectory(join(state_dir, 'services'), 0o700) // with the same mode that the agent uses
  // Don't write to `path` itself, because a running agent would revert the change. The commands below
  // rename the file once that agent has stopped.
  await writeFileAtomic(`${path}.new`, initialConfig)
  return [
    // If Muster is already running an HAProxy of its own, simply stop it. It listens on different ports
    // than the system's HAProxy, so the site isn't affected.
    ...(existsSync(master) ? [shell`systemctl stop muster; rm -f ${master}`] : []),
    'sysctl -q net.ipv4.tcp_migrate_req=1 # lets the old HAProxy pass its queued connections to the new one',
    shell`mkdir -p ${run_dir} && cd ${state_dir} && mv haproxy.cfg.new haproxy.cfg`,
    shell`setsid -f sh -c 'echo; exec "$@"' sh haproxy -W -db -S ${master},mode,600,level,admin -f ${path} >>services/access.log 2>>services/haproxy.log`,
    shell`sleep 1; test -S ${master} && systemctl mask haproxy && kill -USR1 $(systemctl show -P MainPID haproxy)`,
  ]
}

function buildNewFiles(
  imported: readonly ImportResult[],
  directory: string,
  {
    key,
    balancerKey,
    join: peers,
    pool,
    force = false,
  }: ImportOptions & { key?: string | undefined; balancerKey?: string | undefined },
): Files {
  const path = join(directory, 'muster.yaml')
  const templatePath = join(directory, TEMPLATE)
  const yaml = addToMusterYaml(imported, {
    path,
    text: thisHost.readFile(path),
    newKey: generateKey(),
    template: TEMPLATE,
    key,
    balancerKey,
    join: peers,
    pool,
    force,
  })
  const template = imported.find(file => file.template !== undefined)?.template
  if (template === undefined) return { [path]: yaml }
  if (existsSync(templatePath) && !force)
    throw new ImportError(
      `${templatePath} already exists, so nothing was written. To replace it, add --force`,
    )
  return { [path]: yaml, [templatePath]: template }
}

/**
 * Loads the new files as the agent will load them.
 * @throws ImportError if they are invalid. The differences from the imported files are printed first
 */
function loadNewConfig(
  files: Files,
  path: string,
  differences: readonly ImportDifference[],
): AgentConfig {
  const readText = (name: string) => files[name] ?? systemHostAccess.readText(name)
  try {
    return loadConfig({ files: [{ kind: 'file', path }] }, { ...systemHostAccess, readText })
  } catch (cause) {
    if (!(cause instanceof ConfigError)) throw cause
    if (differences.length > 0) printMessage(printableLines(differencesText(differences)))
    throw new ImportError(
      `Nothing was written, because the agent would refuse the result:\n${cause.message}`,
      { cause },
    )
  }
}

async function renderHaproxyFiles(config: AgentConfig, files: Files) {
  const { balancer: settings } = config
  if (settings === undefined) return undefined
  const template = files[settings.template]
  return await haproxy.renderPreviewFiles(toBalancerConfig(config, { settings, template }, '127.0.0.1'))
}

/**
 * Validates the new configuration with HAProxy, and returns the problems that HAProxy reports.
 * @param sample the new haproxy.cfg, rendered with an example member in each pool
 * @param path the path of the imported haproxy.cfg
 */
async function checkWithHaproxy(
  { balancer }: AgentConfig,
  sample: string,
  path: string,
  explain: ImportResult['explain'],
): Promise<ImportDifference[]> {
  const directory = mkdtempSync(join(tmpdir(), 'muster-import-'))
  try {
    const program = await haproxy.findHaproxy(balancer?.haproxy)
    const output = await haproxy.checkConfig(program, join(directory, 'haproxy.cfg'), sample, TEMPLATE)
    return output === undefined ? [] : (explain?.(output, TEMPLATE) ?? [])
  } catch (failure) {
    if (!(failure instanceof haproxy.HaproxyMissingError)) throw failure
    const advice =
      'HAProxy is not installed, so the new file was not checked. To install it: apt install haproxy'
    return [{ path, line: undefined, text: '', advice, effect: 'none' }]
  } finally {
    rmSync(directory, { recursive: true })
  }
}

/** Explains how a load balancer can find the imported services, unless this host is a load balancer. */
function printClusterHint(
  paths: readonly string[],
  imported: readonly ImportResult[],
  { cluster, balancer }: AgentConfig,
): void {
  const hasServices = imported.some(({ services }) => services !== undefined)
  if (!hasServices || balancer !== undefined) return
  const isAlone = cluster.join.length === 0
  printMessage(isAlone ? formatJoinClusterHint(paths) : TEMPLATE_HINT)
}

const TEMPLATE_HINT = `If a load balancer already lists this host in its template, first remove that line and run muster apply on the load balancer.
That way, no requests are lost while the old service stops.
`

/**
 * Returns advice for a host that has services but doesn't join a cluster, which means that no load
 * balancer can find them.
 */
function formatJoinClusterHint(paths: readonly string[]): string {
  return `No load balancer can find these services, because this host isn't set to join a cluster. To join one, import again with
the address of a Muster host, a file containing its cluster key (shown by muster keys --list), and the name of the pool:
  ${shell`muster import ${paths} --force --join 10.0.0.1 --key-file cluster.key --pool web`}
`
}

async function describeNextSteps(
  imported: readonly ImportResult[],
  { cluster, balancer }: AgentConfig,
  commands: readonly string[],
): Promise<string> {
  const steps = `Next, run these commands to let Muster take over:\n${commands.map(command => `  ${command}`).join('\n')}`
  const pools = imported.flatMap(file => [...(file.pools?.keys() ?? [])])
  if (balancer === undefined || pools.length === 0) return steps
  const [bind = 'ADDRESS'] = await listLocalIps()
  const [clusterKey] = cluster.keys ?? []
  const next = buildJoinCommand({
    balancer: false,
    bind,
    gossipPort: cluster.bind.port,
    join: cluster.join,
    key: clusterKey && Buffer.from(clusterKey).toString('base64'),
  })
  return `${steps}

To add a host, run the following command on it, and then set ${pools.map(pool => `"pool: ${pool}"`).join(' or ')} for its service in /etc/muster/muster.yaml.
  ${next}`
}
