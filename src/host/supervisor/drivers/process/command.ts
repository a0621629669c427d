import { randomBytes } from 'node:crypto'
import { statSync } from 'node:fs'
import {
  buildRunAsPrefix,
  findAccount,
  findSystemProgram,
  buildOomScorePrefix,
} from '../../../../base/tools/index.ts'
import { LaunchError } from '../../errors.ts'
import { buildArgv, chooseOomScore, type ServiceSpec, mergeEnvVariables } from '../../spec.ts'
import { findSystemdScopes, runsInScope, buildSystemdRunPrefix, killScopes } from './slices.ts'
import { enterLayer } from './writable-layer.ts'

/** The arguments of `spawn`. */
export interface SpawnCommand {
  readonly file: string
  readonly args: readonly string[]
  /** The uid as which the command runs, or undefined if it runs as the agent's user. */
  readonly uid?: number
  readonly options: { readonly detached: true; readonly env: NodeJS.ProcessEnv; readonly cwd?: string }
  /** Kills all processes of the command's scope, if it has one. */
  readonly killScope: () => void
}

interface CommandOptions {
  /** The command's `oom_score_adj`. Defaults to the service's score. */
  readonly oomScore?: number
  /**
   * The label of the command's systemd scope (see `buildSystemdRunPrefix`). Defaults to the service's name with a
   * random suffix.
   */
  readonly label?: string
  readonly cpuWeight?: number
  /** The environment variables that the command inherits. Default: see `selectInheritedVariables`. */
  readonly inherited?: NodeJS.ProcessEnv
}

/**
 * The default environment variables of every process. `PYTHONUNBUFFERED` is set because Python
 * otherwise buffers output that goes to a file, and loses the buffered lines when it is stopped.
 */
const DEFAULT_VARIABLES = { PYTHONUNBUFFERED: '1' }
/** Matches the environment variables that an application inherits. They describe the host, and hold no secret. */
const HOST_VARIABLE =
  /^(PATH|HOME|USER|LOGNAME|TZ|LANG|LANGUAGE|LC_[A-Z]+|TERM|NODE_EXTRA_CA_CERTS|SSL_CERT_(FILE|DIR))$/
/**
 * A shell wrapper that changes to the directory given as its first argument, and then runs the
 * remaining arguments as a command.
 */
const IN_DIRECTORY = ['/bin/sh', '-c', 'cd -P -- "$1" && shift && exec "$@"', 'muster']
/**
 * A shell wrapper for a program whose path contains `=`, which `env` would mistake for a variable
 * assignment.
 */
const AS_PROGRAM = ['/bin/sh', '-c', 'exec "$0" "$@"']
/**
 * A shell wrapper that ignores SIGPIPE. It is needed because Node resets all signal handlers in a child
 * process, whereas a signal that a shell ignores stays ignored after `exec`.
 */
const WITHOUT_SIGPIPE = ['/bin/sh', '-c', 'trap "" PIPE; exec "$@"', 'muster'] as const

/**
 * Returns the `spawn` arguments that start a service's command in a new session, with its systemd
 * scope, user, environment variables and working directory.
 *
 * If the service has a `user`, the process drops root privileges first. Only then does it change
 * directory, set the environment variables and look up the program, because the application can often
 * modify all three (docs/decisions/0018).
 * @throws LaunchError if the user or the directory doesn't exist, or any error from `enterLayer`
 */
export function buildSpawnCommand(spec: ServiceSpec, overrides: CommandOptions = {}): SpawnCommand {
  const { oomScore = chooseOomScore(spec), label = `${spec.name}-${randomBytes(3).toString('hex')}` } =
    overrides
  const withLimits = [
    ...buildSystemdRunPrefix(spec, label, overrides.cpuWeight),
    ...(oomScore === undefined ? [] : buildOomScorePrefix(oomScore)),
  ]
  const killScope = () => {
    if (runsInScope(spec)) killScopes(findSystemdScopes({ application: spec.application, label }))
  }
  const { user, cwd, port, writableLayer } = spec
  if (cwd !== undefined && writableLayer === undefined && isMissing(cwd))
    throw new LaunchError(`the directory ${cwd} is missing. Create it, or change \`cwd\``)
  const argv = spec.ignore_sigpipe
    ? ([...WITHOUT_SIGPIPE, ...buildArgv(spec)] as const)
    : buildArgv(spec)
  const serviceVariables = {
    ...(port !== undefined && { PORT: String(port) }),
    ...mergeEnvVariables(spec),
  }
  const inherited = overrides.inherited ?? selectInheritedVariables(spec)
  if (user === undefined) {
    const [file = '', ...args] = [...withLimits, ...argv]
    const env = { ...DEFAULT_VARIABLES, ...inherited, ...serviceVariables }
    return {
      file,
      args,
      killScope,
      options: { detached: true, env, ...(cwd !== undefined && { cwd }) },
    }
  }
  const account = findAccount(user)
  if (account === undefined) throw new LaunchError(`there is no user ${user}`)
  const { name, home } = account
  const noNewPrivileges = spec.no_new_privileges ?? true
  const layer =
    writableLayer === undefined
      ? undefined
      : enterLayer(writableLayer, {
          uid: account.uid,
          noNewPrivileges,
          hostPaths: spec.host_paths,
          inherited,
        })
  const variables = {
    ...DEFAULT_VARIABLES,
    ...inherited,
    HOME: home,
    USER: name,
    LOGNAME: name,
    ...layer?.env,
    ...serviceVariables,
  }
  // Pass the environment variables as V0, V1 and so on, so that they can't affect the wrappers that run
  // as root. `env -S` unpacks them later, so that no value appears on a command line.
  const packed = Object.entries(variables).map(([key, value], index) => [
    `V${index}`,
    `${key}=${value}`,
  ])
  const unpack = ['-i', '--', ...packed.map(([key]) => `\${${key}}`)].join(' ')
  const ids = { ...account, gid: layer?.gid ?? account.gid }
  const [file = '', ...args] = [
    ...withLimits,
    ...(layer?.command ?? []),
    ...buildRunAsPrefix(ids, { noNewPrivileges }),
    ...(cwd === undefined ? [] : [...IN_DIRECTORY, cwd]),
    findSystemProgram('env'),
    '-S',
    unpack,
    ...(argv[0].includes('=') ? AS_PROGRAM : []),
    ...argv,
  ]
  return {
    file,
    args,
    killScope,
    uid: account.uid,
    options: { detached: true, env: Object.fromEntries(packed) },
  }
}

/**
 * Returns the part of this process's environment that a service inherits. A deployed application gets
 * almost none of it, because the agent's environment can hold tokens for DNS providers and service
 * registries. Other services get all of it, because that is how a container is configured.
 */
function selectInheritedVariables({ application }: ServiceSpec): NodeJS.ProcessEnv {
  if (application === undefined) return process.env
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => HOST_VARIABLE.test(name)))
}

/**
 * Returns true if the path is known not to exist. Returns false if the agent isn't permitted to check,
 * because the service's user may have more access than the agent, for example on NFS.
 */
function isMissing(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) === undefined
  } catch {
    return false
  }
}
