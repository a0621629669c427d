/** The input of the planner: what the user wants, and what `drivers/observe.ts` has seen. All of it is plain data. */
import type { ApplicationSpec, Declaration, HostSpec, UnsetVariable } from '../../application/index.ts'
import { isLoopback, isPrivate } from '../../base/tools/index.ts'
import type { Volume } from '../../replicas/applications/schema.ts'
import type { Snapshot } from '../../replicas/backups/schema.ts'
import type { Agent, Survey, System } from '../protocol/survey.ts'

/** Hosts are named by their labels, which are their destinations without the user. */
export type Intent = {
  /** For a deploy, it has its secrets and its runtimes. */
  readonly application: ApplicationSpec
  readonly user: string
  readonly skipped: readonly string[]
  readonly isForced: boolean
  /** The values of `--accept`. See `consent.ts`. */
  readonly accepted: readonly string[]
} & (
  | {
      readonly kind: 'deploy'
      readonly source: Source
      readonly unset: readonly UnsetVariable[]
      /** True uses no earlier build and no cache, and stops the application before its next release starts. */
      readonly isClean: boolean
      /** True if this command has written the file. Its name is then only that of the folder. */
      readonly isFirst: boolean
      /** For `muster volumes import`: the path on the operator's machine, by volume. */
      readonly imports?: Readonly<Record<string, string>> | undefined
    }
  | ({ readonly kind: 'restore' } & Restore)
  /** `to` is the beginning of an earlier release's id or commit. Default: the release before the active one. */
  | {
      readonly kind: 'rollback'
      readonly to: string | undefined
      /** True if it starts the release again that a failed command has stopped. Written files are then set aside unasked. */
      readonly isRecovery?: boolean
    }
  | { readonly kind: 'remove' }
)
export type DeployIntent = Extract<Intent, { kind: 'deploy' }>

/** The options of `muster restore`. */
export interface Restore {
  /** If this and `snapshots` are empty, all volumes are restored. */
  readonly volumes: readonly string[]
  /** The beginnings of the IDs of snapshots. */
  readonly snapshots: readonly string[]
  /** The silent host whose volumes come back. It is skipped, too. */
  readonly from?: string | undefined
  readonly timeMs?: number | undefined
}

/** The code that a deploy sends. */
export interface Source {
  /** Such as `3f9c2a7`, or `3f9c2a7-dirty` with uncommitted changes. */
  readonly commit: string
  /** The first line of the commit's message. */
  readonly subject: string
  readonly digest: string
  /** The digests of the secret files, and of the other parts that have only some files of the repository. */
  readonly secretDigests: Readonly<Record<string, string>>
  /** The paths of all its files. */
  readonly files: readonly string[]
  /** The changed files that are not sent. */
  readonly uncommitted: readonly string[]
  readonly lfsPointers: readonly string[]
  readonly hooks: readonly {
    setting: string
    path: string
    isExecutable: boolean
    readsAction: boolean
  }[]
  /** The versions of languages that it asks for. */
  readonly declarations: readonly Declaration[]
}

export interface Facts {
  /** The hosts that have answered, in the order of the file. */
  readonly hosts: readonly HostFacts[]
  /** The other hosts that are not skipped. */
  readonly failures: readonly { host: string; problem: string; isInvalid: boolean }[]
  /** The Muster of this computer. */
  readonly muster: { readonly version: string; readonly digest: string }
  /** Random values, for a plan that needs a new one. */
  readonly fresh: { readonly salt: string; readonly balancerKey: string; readonly backupSeed: string }
  /** The names of the trees that this command has built. */
  readonly built: readonly string[]
  /** For `hostsToDial`: the address at which each has answered, and that of the caller. Null if it has not. */
  readonly ways: Readonly<Record<string, { ip: string; from: string } | null>>
  /** For `hostToListOffsite`. */
  readonly offsite?: { readonly snapshots: readonly Snapshot[]; readonly problem?: string } | undefined
  /** In a restore: the skipped hosts that SSH reaches, and the volumes whose files each has. */
  readonly skipped?: Readonly<Record<string, readonly Volume[] | undefined>> | undefined
  /** For copies that have diverged: the time of the last write, by `VOLUME HOST`. */
  readonly lastWrites?: Readonly<Record<string, number | undefined>> | undefined
  /** For `domainsToResolve`: their addresses. */
  readonly dns: Readonly<Record<string, readonly string[]>>
  /** For `neighboursToAsk`: what each host says about that application. */
  readonly neighbours: Readonly<Record<string, Readonly<Record<string, Agent | undefined>>>>
  /**
   * What git says about the commit that runs. `included`: the source has it. `newer`: it comes after the source.
   * `cut-off`: it is unknown, but this clone is shallow.
   */
  readonly runningCommit: 'included' | 'newer' | 'diverged' | 'unknown' | 'cut-off'
}

export interface HostFacts extends HostSpec {
  readonly label: string
  readonly system: System
  /** Undefined if Muster is not installed, or if that build does not speak this protocol. */
  readonly muster: Survey | undefined
  /** Its addresses for visitors and for the tunnel: at most one of each IP version. */
  readonly publicIps: readonly string[]
}

/** A host whose agent runs. */
export interface Member extends HostFacts {
  readonly agent: Agent
}

export function membersOf(hosts: readonly HostFacts[]): Member[] {
  return hosts.flatMap(host => (host.muster?.agent ? { ...host, agent: host.muster.agent } : []))
}

export function ipsOf({ muster, system }: Pick<HostFacts, 'muster' | 'system'>): readonly string[] {
  return muster?.network.ips ?? system.ips
}

export function isPublic(ip: string): boolean {
  return !isPrivate(ip) && !isLoopback(ip)
}

export function labelsOf(hosts: readonly { readonly label: string }[]): string[] {
  return hosts.map(({ label }) => label)
}
