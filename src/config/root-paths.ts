import type { ServiceSpec } from '../host/supervisor/index.ts'
import { findCommandPaths, listRootStepPaths } from '../host/supervisor/schema.ts'
import type { CompleteSettings } from './complete.ts'
import type { HostAccess } from './drivers/host-access.ts'
import type { ProblemReporter } from './problems.ts'
import { S6_FILES } from './s6-service.ts'

/** The path of a file that root executes or reads as configuration, with the setting that names it. */
type RootPath = readonly [setting: string, path: string | undefined]

type Command = string | readonly string[] | undefined

/** The environment variables that determine where programs and libraries are loaded from. */
const SEARCH_PATHS = ['PATH', 'LD_LIBRARY_PATH', 'LD_PRELOAD', 'NODE_PATH', 'PYTHONPATH', 'BASH_ENV']
/** Matches an absolute file path in a line of HAProxy's configuration, such as `crt /etc/site.pem`. */
const HAPROXY_FILE =
  /(?:(?:file(?: \d+)?|lua-load\S*|crt(?:-list)?|-f) +|\bmap\w*\()["']?(\/[^\s"',)]+)/g

/**
 * The settings whose paths the agent creates when it starts. Root then owns those paths, so they are
 * accepted even in a directory such as /tmp, where other users can create files.
 */
const MADE_BY_AGENT = ['state_dir', 'run_dir', 'balancer.config']

const ADVICE_NOT_AS_ROOT = 'Remove `as_root` from this step, or make root the owner of that path'
const ADVICE_MOVE =
  'Make root the owner of that path, and keep it in a directory that only root can write to, such as /etc/muster'
const ADVICE_SET_USER =
  'Set `user` for this service too. If the service must run as root, set `user: root`'

/**
 * Reports possible privilege escalations, which are files that root uses but that a service's user can
 * modify.
 * @param files The paths of the configuration files.
 */
export function checkPathsUsedByRoot(
  config: CompleteSettings,
  files: readonly string[],
  host: HostAccess,
  report: ProblemReporter,
): void {
  const processes = config.services.filter(
    ({ image, replicaOf }) => image === undefined && replicaOf === undefined,
  )
  const withUser = processes.filter(({ user }) => user !== undefined)
  if (withUser.length === 0) return
  const users = [...new Set(withUser.flatMap(({ user }) => user ?? []))]
  const check = ([setting, path]: RootPath, advice: string) => {
    const writer = path === undefined ? undefined : host.writerOf(path, users)
    if (writer === undefined || (writer.canOnlyCreate && MADE_BY_AGENT.includes(setting))) return
    const { name } = withUser.find(({ user }) => user === writer.user) ?? {}
    report.problem(
      setting || `services.${name}.user`,
      `root uses ${path}, but user ${writer.user} of service ${name} can change ${writer.path}, which would let the service gain root access. ${advice}`,
    )
  }
  // Check a command's program, and those of its arguments that are existing files. Any other argument
  // is probably either not a path, or a file that the command will create.
  const checkCommand = (setting: string, line: Command, advice: string, cwd?: string) => {
    const [program, ...others] = findCommandPaths(line, cwd)
    check([setting, program], advice)
    for (const path of others)
      if (path !== undefined && host.isFile(path)) check([setting, path], advice)
  }
  for (const path of listAgentPaths(config, files, host)) check(path, ADVICE_MOVE)
  for (const [pool, { from }] of Object.entries(config.balancer?.pools ?? {})) {
    const unsafeReason =
      from?.file === undefined ? undefined : findTrustProblem(from.file, processes, host)
    if (unsafeReason !== undefined) report.problem(`balancer.pools.${pool}.from.file`, unsafeReason)
  }
  for (const [setting, line] of listAgentCommands(config)) checkCommand(setting, line, ADVICE_MOVE)
  for (const {
    name,
    user,
    cwd,
    command,
    finish,
    pre_deploy,
    before = [],
    env,
    env_file = [],
  } of processes) {
    for (const step of before.filter(({ as_root }) => as_root))
      for (const path of listRootStepPaths(step.command))
        check([`services.${name}.before`, path], ADVICE_NOT_AS_ROOT)
    if (user !== undefined) continue
    const searched = SEARCH_PATHS.flatMap(
      variable => (env as Record<string, string | undefined>)[variable]?.split(':') ?? [],
    ).map(asAbsolutePath)
    for (const path of [cwd, ...env_file, ...searched])
      check([`services.${name}`, path], ADVICE_SET_USER)
    for (const line of [command, finish?.command, pre_deploy, ...before.map(step => step.command)])
      checkCommand(`services.${name}`, line, ADVICE_SET_USER, cwd)
  }
}

/**
 * Checks that no service's user can modify a file that lists a pool's servers.
 * @returns An error message, or undefined if the file is safe or the agent isn't running as root.
 */
export function findTrustProblem(
  path: string,
  services: readonly Pick<ServiceSpec, 'name' | 'user' | 'image'>[],
  host: Pick<HostAccess, 'writerOf'>,
): string | undefined {
  const processes = services.filter(({ image }) => image === undefined)
  const users = [...new Set(processes.flatMap(({ user }) => user ?? []))]
  const writer = users.length === 0 ? undefined : host.writerOf(path, users)
  if (writer === undefined) return undefined
  const { name } = processes.find(({ user }) => user === writer.user) ?? {}
  return `user ${writer.user} of service ${name} can change ${writer.path}, which would let the service send the pool's requests anywhere. ${ADVICE_MOVE}`
}

function listAgentCommands({
  event_handlers,
  notify,
  acme,
  balancer,
}: CompleteSettings): [string, Command][] {
  const handlers = event_handlers.map(handler => handler.replace(/^[^\s/=]*=/, '')) // strip the event filter
  return [
    ...handlers.map((line): [string, Command] => ['event_handlers', line]),
    ['notify', notify],
    ['acme.dns_hook', acme.dns_hook],
    ['balancer.haproxy', balancer?.haproxy],
    ['balancer.failover.hook', balancer?.failover.hook ?? undefined],
    ...Object.entries(balancer?.pools ?? {}).flatMap(([pool, { scale, from }]): [string, Command][] => [
      [`balancer.pools.${pool}.scale.command`, scale?.command],
      [`balancer.pools.${pool}.from.command`, from?.command?.run],
    ]),
  ]
}

function listAgentPaths(
  config: CompleteSettings,
  files: readonly string[],
  host: HostAccess,
): RootPath[] {
  const { state_dir, run_dir, services_dir, balancer, acme } = config
  return [
    ...files.map((path): RootPath => ['', path]),
    ...listServiceScriptPaths(services_dir, host).map((path): RootPath => ['services_dir', path]),
    ['state_dir', state_dir],
    ['run_dir', run_dir],
    ['acme.ca', acme.ca],
    ...listCredentialFiles('providers', config.providers),
    ...listCredentialFiles('log.ship', config.log.ship),
    ['log.ship.file', config.log.ship.file?.path],
    ...(balancer === undefined ? [] : listHaproxyPaths(balancer)),
  ]
}

/**
 * Returns the token, certificate and kubeconfig files of registries or log sinks. The agent reads these
 * files as root and sends the tokens in them to the registry or log sink. An attacker who replaced one
 * with a symlink or a different kubeconfig could therefore make the agent leak any file.
 */
function listCredentialFiles(
  section: string,
  servers: Readonly<Record<string, object | undefined>>,
): RootPath[] {
  return Object.entries(servers).flatMap(([name, settings]) =>
    Object.entries(settings ?? {})
      .filter(([key]) => key === 'kubeconfig' || key.endsWith('_file'))
      .map(([key, path]): RootPath => [`${section}.${name}.${key}`, path as string]),
  )
}

/**
 * Returns the files that HAProxy opens as root. Other users must not be able to replace them. For
 * example, replacing an error page with a symlink could expose any file to clients.
 */
function listHaproxyPaths(balancer: NonNullable<CompleteSettings['balancer']>): RootPath[] {
  const { frontends, pools, extra } = balancer
  const binds = Object.values(frontends).flatMap(({ bind, tls }) => [...bind, ...(tls?.bind ?? [])])
  const lines = [
    extra.global,
    extra.defaults,
    extra.stats,
    ...Object.values(extra.frontends),
    ...Object.values(extra.pools),
  ]
  const namedIn = (setting: string, texts: readonly string[]) =>
    texts.flatMap(text => [...text.matchAll(HAPROXY_FILE)].map(([, path]): RootPath => [setting, path]))
  return [
    ['balancer.template', asAbsolutePath(balancer.template)],
    ['balancer.config', balancer.config],
    ['balancer.access_log', asAbsolutePath(balancer.access_log)],
    ...Object.entries(pools).flatMap(([name, pool]): RootPath[] => [
      [`balancer.pools.${name}.error_page`, asAbsolutePath(pool.error_page)],
      [`balancer.pools.${name}.server_tls.ca`, asAbsolutePath(pool.server_tls?.ca)],
    ]),
    ...Object.entries(frontends).flatMap(([name, { tls }]) =>
      (tls?.certificates ?? []).map(
        (path): RootPath => [`balancer.frontends.${name}.tls.certificates`, path],
      ),
    ),
    ...namedIn('balancer.frontends', binds),
    ...namedIn('balancer.extra', lines.flat()),
  ]
}

/**
 * Returns `services_dir` and the paths of the scripts in it, even if they do not exist. Missing scripts
 * matter too, because an attacker who could create a `run` or `log/run` script would have it started as
 * root.
 */
function listServiceScriptPaths(directory: string | undefined, host: HostAccess): string[] {
  if (directory === undefined) return []
  const subdirectories = host
    .scanSubdirectories(directory, S6_FILES)
    .filter(({ name }) => !name.startsWith('.'))
  const inside = ['log/run', 'log/finish', 'run', 'finish']
  return [
    directory,
    ...subdirectories.flatMap(({ name }) => inside.map(file => `${directory}/${name}/${file}`)),
  ]
}

function asAbsolutePath(value: unknown): string | undefined {
  return typeof value === 'string' && value.startsWith('/') ? value : undefined
}
