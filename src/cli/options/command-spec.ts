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
  /** How the command connects to the agent, if at all. `rpc` is Serf's RPC. */
  readonly connection: 'api' | 'rpc' | 'none'
  /** Set if the command runs on the application's hosts when it is typed in an application's folder. */
  readonly remote?: Remote
  /** False if the command has no `-o`. */
  readonly printsJson?: false
  /**
   * Runs the command. To fail, it sets `process.exitCode`, or throws an error that `exit.ts` maps to an
   * exit status.
   */
  readonly run: (options: object, args: readonly string[], parsed: Command) => Promise<void>
}

/** Describes how a command runs on the hosts of an application. */
export interface Remote {
  /** Runs on this computer instead, unless the user names a host or another application. */
  readonly runHere?: (application: ApplicationSpec, options: OptionValues) => Promise<void>
  /** True if the first argument can be a service, by its name in the application's file. */
  readonly takesService?: true
  /** Set if the first argument is an application. It is the folder's own: `always`, or unless the user names a host. */
  readonly takesApplication?: true | 'always'
  /** True if the second argument is a service, and means its pool. Without it, the command gets the application. */
  readonly takesPoolSecond?: true
  /** True if the command gets `--all-hosts`, unless the user names a host. */
  readonly allHosts?: true
  /** True if it must run on a host of that service. Default: on a balancer, if one answers. */
  readonly needsServiceHost?: true
  /** If the first argument is one of these `names`, the command runs on this computer instead. */
  readonly actions?: {
    readonly names: readonly string[]
    readonly run: (
      application: ApplicationSpec,
      options: OptionValues,
      args: readonly string[],
    ) => Promise<void>
  }
  /** Tells what the command changes: the service in its first argument, or the whole cluster. */
  readonly changes?: (
    options: OptionValues,
    args: readonly string[],
  ) => 'service' | 'cluster' | undefined
}

/** Makes the option that chooses a second file of the application. */
export function fileOption(flags = '-f, --file <FILE>'): Option {
  return option(
    flags,
    'a file whose settings override muster.yaml, such as staging.yaml (default: MUSTER_FILE)',
  )
}

/** @param flags as Commander takes them, such as `-n, --number <COUNT>` */
export function option(flags: string, description: string): Option {
  return new Option(flags, description)
}

/** Makes an option that can be repeated. Its value is a list. */
export function listOption(flags: string, description: string): Option {
  return new Option(flags, `${description}; repeatable`).argParser(
    (text: string, earlier: string[] | undefined) => [...(earlier ?? []), text],
  )
}

/**
 * Separates a command's own arguments from a program that it runs. Commander has them in one list.
 * @returns `program`: the words after `--`, or undefined without `--`
 */
export function splitAtDashes({ args, parent }: Command) {
  const typed = parent?.args ?? []
  const program = typed.includes('--') ? typed.slice(typed.indexOf('--') + 1) : undefined
  return { args: args.slice(0, args.length - (program?.length ?? 0)), program }
}
