import { type Command, Option, type OptionValues } from 'commander'
import type { ApplicationSpec } from '../../application/index.ts'

/** The options and the code of a command. Its name and description are in `program.ts`. */
export interface CommandSpec {
  readonly options: readonly Option[]
  /** The values that shell completion offers for the first argument. */
  readonly choices?: readonly string[]
  /** Further help, for example about exit statuses. */
  readonly notes?: string
  readonly examples: readonly string[]
  /** How the command connects to the agent: through the HTTP API, through Serf's RPC, or not at all. */
  readonly connection: 'api' | 'rpc' | 'none'
  /**
   * If this is set and the user runs the command in an application's directory, the command is
   * forwarded to one of the application's hosts.
   */
  readonly remote?: RemoteCommandSpec
  /** False if the command doesn't support the `-o` option for JSON output. */
  readonly printsJson?: false
  /**
   * Runs the command. To report a failure, set `process.exitCode` or throw an error, which `exit.ts`
   * maps to an exit code.
   */
  readonly run: (options: object, args: readonly string[], parsed: Command) => Promise<void>
}

/** Describes how a command runs on the hosts of an application. */
export interface RemoteCommandSpec {
  /**
   * Runs on the user's machine instead of forwarding the command, unless the user specifies a host or a
   * different application.
   */
  readonly runHere?: (application: ApplicationSpec, options: OptionValues) => Promise<void>
  /** True if the first argument can be the name of a service, as written in `muster.yaml`. */
  readonly takesService?: true
  /**
   * Set if the command's first argument is the name of an application. If the user omits that argument,
   * the application in the current directory is filled in. With `'always'`, this happens in every case,
   * and with `true`, only if the user doesn't specify a host.
   */
  readonly takesApplication?: true | 'always'
  /**
   * True if the second argument is a service name that stands for the service's pool. If the argument
   * is omitted, the application's name is passed instead.
   */
  readonly takesPoolSecond?: true
  /** True if `--all-hosts` is added to the command when the user doesn't specify a host. */
  readonly allHosts?: true
  /**
   * True if the command must run on a host of the service in its first argument. By default, it runs on
   * a load balancer if one is reachable.
   */
  readonly needsServiceHost?: true
  /**
   * Subcommands that run on the user's machine. If the first argument is one of `names`, `run` is
   * called instead of forwarding the command.
   */
  readonly actions?: {
    readonly names: readonly string[]
    readonly run: (
      application: ApplicationSpec,
      options: OptionValues,
      args: readonly string[],
    ) => Promise<void>
  }
  /**
   * Returns what the command would change: the service in its first argument, the whole cluster, or
   * nothing (undefined).
   */
  readonly changes?: (
    options: OptionValues,
    args: readonly string[],
  ) => 'service' | 'cluster' | undefined
}

/** Creates the `--file` option, which selects a file whose settings override `muster.yaml`. */
export function fileOption(flags = '-f, --file <FILE>'): Option {
  return option(
    flags,
    'a file whose settings override muster.yaml, such as staging.yaml (default: MUSTER_FILE)',
  )
}

/**
 * Creates a command-line option.
 * @param flags in Commander's syntax, such as `-n, --number <COUNT>`
 */
export function option(flags: string, description: string): Option {
  return new Option(flags, description)
}

/** Creates an option that can be repeated, and whose values are collected in a list. */
export function listOption(flags: string, description: string): Option {
  return new Option(flags, `${description}; repeatable`).argParser(
    (text: string, earlier: string[] | undefined) => [...(earlier ?? []), text],
  )
}

/**
 * Splits a command's arguments at `--`, because Commander merges both parts into one list.
 * @returns the command's own `args`, and the `program` to run, which consists of the arguments after
 *   `--` and is undefined if there is no `--`
 */
export function splitAtDoubleDash({ args, parent }: Command) {
  const typed = parent?.args ?? []
  const program = typed.includes('--') ? typed.slice(typed.indexOf('--') + 1) : undefined
  return { args: args.slice(0, args.length - (program?.length ?? 0)), program }
}
