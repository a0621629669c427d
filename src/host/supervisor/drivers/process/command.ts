import { randomBytes } from 'node:crypto'
import { statSync } from 'node:fs'
import { commandAs, findAccount, systemProgram, withOomScore } from '../../../../base/tools/index.ts'
import { LaunchError } from '../../errors.ts'
import { argvOf, oomScoreOf, type ServiceSpec, variablesOf } from '../../spec.ts'
import { findScopes, getsScope, inScope, killScopes } from './slices.ts'
import { enterLayer } from './writable-layer.ts'

/** The arguments of `spawn`. */
export interface SpawnCommand {
  readonly file: string
  readonly args: readonly string[]
  /** Undefined if the command runs as the agent's user. */
  readonly uid?: number
  readonly options: { readonly detached: true; readonly env: NodeJS.ProcessEnv; readonly cwd?: string }
  /** Kills all processes of the command's scope, if it has one. */
  readonly killScope: () => void
}

interface CommandOptions {
  /** Default: that of the service. */
  readonly oomScore?: number
  /** See `inScope`. Default: a new one. */
  readonly label?: string
  readonly cpuWeight?: number
}

/**
 * The default variables of each process. Python buffers output that goes to a file, and loses the
 * buffered lines when it is stopped. `PYTHONUNBUFFERED` prevents that.
 */
const DEFAULT_VARIABLES = { PYTHONUNBUFFERED: '1' }
/** A wrapper that enters the directory in its first argument, and runs the other arguments. */
const IN_DIRECTORY = ['/bin/sh', '-c', 'cd -P -- "$1" && shift && exec "$@"', 'muster']
/** A wrapper for a program with `=` in its path, which `env` would take for a variable. */
const AS_PROGRAM = ['/bin/sh', '-c', 'exec "$0" "$@"']
/** A wrapper that ignores SIGPIPE. Node resets all signals in a child, but a signal that a shell ignores stays ignored after `exec`. */
const WITHOUT_SIGPIPE = ['/bin/sh', '-c', 'trap "" PIPE; exec "$@"', 'muster'] as const

/**
 * Returns the arguments for `spawn` that start a service's command in a new session, with its scope, user,
 * variables and directory.
 *
 * With a `user`, the process first drops root's rights. Only then does it enter the directory, set the
 * variables and search for the program. The reason is that the application can often change all three
 * (docs/decisions/0018).
 * @throws LaunchError if there is no such user or directory; the errors of `enterLayer`
 */
export function commandFor(spec: ServiceSpec, given: CommandOptions = {}): SpawnCommand {
  const { oomScore = oomScoreOf(spec), label = `${spec.name}-${randomBytes(3).toString('hex')}` } =
    given
  const withLimits = [
    ...inScope(spec, label, given.cpuWeight),
    ...(oomScore === undefined ? [] : withOomScore(oomScore)),
  ]
  const killScope = () => {
    if (getsScope(spec)) killScopes(findScopes({ application: spec.application, label }))
  }
  const { user, cwd, port, writableLayer } = spec
  if (cwd !== undefined && writableLayer === undefined && isMissing(cwd))
    throw new LaunchError(`the directory ${cwd} is missing. Create it, or change \`cwd\``)
  const argv = spec.ignore_sigpipe ? ([...WITHOUT_SIGPIPE, ...argvOf(spec)] as const) : argvOf(spec)
  const own = { ...(port !== undefined && { PORT: String(port) }), ...variablesOf(spec) }
  if (user === undefined) {
    const [file = '', ...args] = [...withLimits, ...argv]
    const env = { ...DEFAULT_VARIABLES, ...process.env, ...own }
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
      : enterLayer(writableLayer, { uid: account.uid, noNewPrivileges })
  const variables = {
    ...DEFAULT_VARIABLES,
    ...process.env,
    HOME: home,
    USER: name,
    LOGNAME: name,
    ...layer?.env,
    ...own,
  }
  // Under these names, a variable means nothing to root's programs. `env -S` unpacks them, so that no
  // value is on a command line.
  const packed = Object.entries(variables).map(([key, value], index) => [
    `V${index}`,
    `${key}=${value}`,
  ])
  const unpack = ['-i', '--', ...packed.map(([key]) => `\${${key}}`)].join(' ')
  const ids = { ...account, gid: layer?.gid ?? account.gid }
  const [file = '', ...args] = [
    ...withLimits,
    ...(layer?.command ?? []),
    ...commandAs(ids, { noNewPrivileges }),
    ...(cwd === undefined ? [] : [...IN_DIRECTORY, cwd]),
    systemProgram('env'),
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
 * True if the path is known not to exist. False if the agent has no permission to check, because the
 * service's user may have more rights there, as on NFS.
 */
function isMissing(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) === undefined
  } catch {
    return false
  }
}
