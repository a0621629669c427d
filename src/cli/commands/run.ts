import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { constants } from 'node:os'
import { isatty } from 'node:tty'
import { OOM_SCORES, shellQuote, findSystemProgram, UsageError } from '../../base/tools/index.ts'
import { apiRequest } from '../../cluster/api/index.ts'
import type { ServiceContext } from '../../replicas/applications/responses.ts'
import {
  buildSpawnCommand,
  makeServiceSpec,
  buildSecurityOptions,
} from '../../host/supervisor/index.ts'
import { runNow } from '../client/run-now.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { type CommandSpec, splitAtDoubleDash } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [],
  notes:
    "The command runs with the service's user, working directory and environment variables, or in a new container from the service's image. It reads your input, and Muster exits with its exit status.\n" +
    "In an application's directory, the command runs on one of the service's hosts. Anywhere else, it runs on this host.\n" +
    'Without a command, Muster starts a scheduled job (a service with a `schedule`) now. The job keeps running if you press Ctrl-C.',
  examples: [
    'muster run web -- python manage.py shell',
    'muster run db -- pg_dump -h 10.0.0.2 shop > shop.sql',
    'muster run backup',
  ],
  connection: 'none',
  remote: { takesService: true, needsServiceHost: true, changes: () => 'service' },
  printsJson: false,
  async run(options: ApiOptions, _args, parsed) {
    const { args, program } = splitAtDoubleDash(parsed)
    const [service] = args
    if (service === undefined || args.length > 1 || program?.length === 0)
      throw new UsageError(
        'name the service, followed by -- and the command, as in: muster run web -- ls -l',
      )
    process.exitCode = await (program
      ? runProgramLocally(service, program, options)
      : runNow(resolveSocketPath(options), service))
  },
}

/**
 * Matches the environment variables that would change how the `docker` command itself behaves. These
 * are passed to the container as `--env=NAME=VALUE` arguments. All other values are passed through the
 * environment of `docker`, which keeps them out of `ps`.
 */
const DOCKER_CLI_VARIABLES =
  /^(PATH|HOME|LD_\w+|GO(DEBUG|GC|MAXPROCS|MEMLIMIT|TRACEBACK)|DOCKER_(API_VERSION|CERT_PATH|CLI_\w+|CONFIG|CONTENT_TRUST(_SERVER)?|CONTEXT|CUSTOM_HEADERS|DEFAULT_PLATFORM|HOST|TLS(_VERIFY)?))$/

interface Invocation {
  readonly argv: readonly string[]
  readonly env: NodeJS.ProcessEnv
  readonly killScope?: () => void
}

async function runProgramLocally(
  service: string,
  program: readonly string[],
  options: ApiOptions,
): Promise<number> {
  const context = await apiRequest(resolveSocketPath(options), 'GET /internal/service-context', {
    service,
  })
  const hasTerminal = process.stdin.isTTY && process.stdout.isTTY
  const { argv, env, killScope }: Invocation =
    context.image === undefined
      ? buildProcessInvocation(context, program, hasTerminal)
      : buildContainerInvocation(context, program, hasTerminal)
  const [file = '', ...args] = argv
  // Unless the command gets its own pseudo-terminal, run it in a new session, so that a compromised
  // application can't inject input into root's terminal (TIOCSTI). Use pipes instead of passing on that
  // terminal's file descriptors, because the application could keep them open and read what root types
  // later.
  const stdio = [0, 1, 2].map(fd => (!hasTerminal && isatty(fd) ? 'pipe' : 'inherit'))
  const child = spawn(file, args, { env, stdio, detached: !hasTerminal })
  if (child.stdin) process.stdin.pipe(child.stdin).on('error', () => undefined)
  child.stdout?.pipe(process.stdout)
  child.stderr?.pipe(process.stderr)
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
    process.on(signal, () => child.kill(signal))
  const [[status, signal]] = (await Promise.all([
    once(child, 'close'),
    once(child, 'exit').then(killScope),
  ])) as [[number | null, NodeJS.Signals], unknown]
  return status ?? 128 + constants.signals[signal]
}

function buildProcessInvocation(
  { application, user, cwd, writableLayer, env, noNewPrivileges, hostPaths }: ServiceContext,
  program: readonly string[],
  hasTerminal: boolean,
) {
  const chdirPrefix =
    user === undefined && cwd !== undefined ? [findSystemProgram('env'), '-C', cwd] : []
  const { file, args, options, killScope } = buildSpawnCommand(
    makeServiceSpec('run', program, {
      application,
      user,
      cwd,
      writableLayer,
      env,
      no_new_privileges: noNewPrivileges,
      host_paths: hostPaths && [...hostPaths],
    }),
    { oomScore: OOM_SCORES.build },
  )
  const argv = [...chdirPrefix, file, ...args]
  // `script` gives the command its own pseudo-terminal.
  const inTerminal = [
    findSystemProgram('script'),
    '-qefc',
    `exec ${argv.map(shellQuote).join(' ')}`,
    '/dev/null',
  ]
  return hasTerminal
    ? { argv: inTerminal, env: { ...options.env, SHELL: '/bin/sh' }, killScope }
    : { argv, env: options.env, killScope }
}

export function buildContainerInvocation(
  context: ServiceContext,
  program: readonly string[],
  hasTerminal: boolean,
) {
  const { image = '', user, cwd, entrypoint, volumes = [], networks = [], dockerSocket } = context
  const { application, slice, noNewPrivileges: no_new_privileges } = context
  const { CapDrop = [], SecurityOpt = [] } = buildSecurityOptions({ application, no_new_privileges })
  const variables = Object.entries(context.env)
  const argv = [
    findSystemProgram('docker'),
    '--host',
    `unix://${dockerSocket}`,
    'run',
    '--rm',
    '--init',
    `--oom-score-adj=${OOM_SCORES.build}`,
    ...CapDrop.map(name => `--cap-drop=${name}`),
    ...SecurityOpt.map(option => `--security-opt=${option}`),
    ...(slice === undefined ? [] : [`--cgroup-parent=${slice}`]),
    hasTerminal ? '-it' : '-i',
    ...variables.map(
      ([name, value]) => `--env=${DOCKER_CLI_VARIABLES.test(name) ? `${name}=${value}` : name}`,
    ),
    ...volumes.map(volume => `--volume=${volume}`),
    ...networks.slice(0, 1).map(network => `--network=${network}`),
    ...(user === undefined ? [] : [`--user=${user}`]),
    ...(cwd === undefined ? [] : [`--workdir=${cwd}`]),
    ...(entrypoint === undefined
      ? [image]
      : [`--entrypoint=${entrypoint[0] ?? ''}`, image, ...entrypoint.slice(1)]),
    ...program,
  ]
  return {
    argv,
    env: Object.fromEntries(variables.filter(([name]) => !DOCKER_CLI_VARIABLES.test(name))),
  }
}
