/**
 * The planner's input: what the user asked for (`Intent`), and what `drivers/observe.ts` observed on
 * the hosts (`Facts`). All of it is plain data.
 */
import type { RereadValue } from '../../replicas/migrations/index.ts'
import type { ApplicationSpec, Declaration, HostSpec, UnsetVariable } from '../../application/index.ts'
import { isLoopback, isPrivate } from '../../base/tools/index.ts'
import type { Volume } from '../../replicas/applications/schema.ts'
import type { Snapshot } from '../../replicas/backups/schema.ts'
import type { Agent, Survey, System } from '../protocol/survey.ts'

/**
 * What the user asked the command to do. Hosts are identified by their label, which is the SSH
 * destination without the user name.
 */
export type Intent = {
  /**
   * The application from `muster.yaml`. For a deploy, its secrets and runtimes are already filled in.
   */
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
      /** The values that an earlier version of Muster may have read differently. */
      readonly reread?: readonly RereadValue[]
      /**
       * If true, the deploy reuses no earlier build or cache, and stops the application before starting
       * the new release.
       */
      readonly isClean: boolean
      /**
       * True if this command generated `muster.yaml`. In that case, the application's name was simply
       * taken from its directory.
       */
      readonly isFirst: boolean
      /**
       * For `muster volumes import`: maps each volume to the path on the user's machine to import from.
       */
      readonly imports?: Readonly<Record<string, string>> | undefined
    }
  | ({ readonly kind: 'restore' } & Restore)
  /**
   * `to` is a prefix of an earlier release's ID or commit. It defaults to the release before the active
   * one.
   */
  | {
      readonly kind: 'rollback'
      readonly to: string | undefined
      /**
       * True if this rollback restarts the release that a failed command stopped. Files written outside
       * the volumes are then saved in a snapshot and removed, without asking the operator.
       */
      readonly isRecovery?: boolean
    }
  | { readonly kind: 'remove' }
)
export type DeployIntent = Extract<Intent, { kind: 'deploy' }>

/** The options of `muster restore`. */
export interface Restore {
  /** The volumes to restore. If both this list and `snapshots` are empty, all volumes are restored. */
  readonly volumes: readonly string[]
  /** Prefixes of the IDs of the snapshots to restore. */
  readonly snapshots: readonly string[]
  /** The unreachable host whose volumes are to be restored. This host is also skipped. */
  readonly from?: string | undefined
  readonly timeMs?: number | undefined
}

/** The code that a deploy sends. */
export interface Source {
  /** The commit hash, such as `3f9c2a7`, or `3f9c2a7-dirty` if there are uncommitted changes. */
  readonly commit: string
  /** The first line of the commit's message. */
  readonly subject: string
  readonly digest: string
  /**
   * The digest of each subset of the files that is sent separately, keyed by the subset's name, such as
   * `secrets`. Besides the secret files, this covers databases' configuration files and static sites.
   */
  readonly secretDigests: Readonly<Record<string, string>>
  /** The paths of all files that are sent. */
  readonly files: readonly string[]
  /** The files with uncommitted changes that the deploy doesn't send. */
  readonly uncommitted: readonly string[]
  readonly lfsPointers: readonly string[]
  readonly hooks: readonly {
    setting: string
    path: string
    isExecutable: boolean
    readsAction: boolean
  }[]
  /** The language versions that the code declares it needs. */
  readonly declarations: readonly Declaration[]
}

export interface Facts {
  /** The hosts that responded, in the order of `muster.yaml`. */
  readonly hosts: readonly HostFacts[]
  /** The hosts that couldn't be inspected, not counting skipped hosts. */
  readonly failures: readonly { host: string; problem: string; isInvalid: boolean }[]
  /** The hosts from `listFormerHosts`, as far as they could be inspected. */
  readonly former: readonly FormerHost[]
  /** The version of Muster on the user's machine. */
  readonly muster: { readonly version: string; readonly digest: string }
  /**
   * Newly generated random values, in case the plan needs them. The planner is pure, so it can't
   * generate them itself.
   */
  readonly fresh: {
    readonly salt: string
    readonly balancerKey: string
    readonly backupSeed: string
    readonly clusterKey: string
  }
  /** The names of the trees that this command has built. */
  readonly built: readonly string[]
  /**
   * The result of the private network test for each host in `chooseHostsToProbe`: the address at which the
   * host was reached, and the address that the connection came from. Null if the host wasn't reachable.
   */
  readonly ways: Readonly<Record<string, { ip: string; from: string } | null>>
  /** The snapshots in `backup.repository`, as listed by the host from `chooseHostToListOffsiteSnapshots`. */
  readonly offsite?: { readonly snapshots: readonly Snapshot[]; readonly problem?: string } | undefined
  /**
   * For a restore: the skipped hosts that are still reachable over SSH, each with the volumes whose
   * files it has.
   */
  readonly skipped?: Readonly<Record<string, readonly Volume[] | undefined>> | undefined
  /** The time of the last write to each copy of a diverged volume, keyed by `VOLUME HOST`. */
  readonly lastWrites?: Readonly<Record<string, number | undefined>> | undefined
  /** The IP addresses of each domain in `listDomainsToResolve`. */
  readonly dns: Readonly<Record<string, readonly string[]>>
  /** For each other application in `listApplicationsToCopy`, what each host reports about it. */
  readonly neighbors: Readonly<Record<string, Readonly<Record<string, Agent | undefined>>>>
  /**
   * How the running commit relates to the code being deployed, according to git.
   * - `included`: the new code contains the running commit.
   * - `newer`: the running commit is ahead of the new code.
   * - `cut-off`: the running commit wasn't found, but the clone is shallow.
   */
  readonly runningCommit: 'included' | 'newer' | 'diverged' | 'unknown' | 'cut-off'
}

export interface HostFacts extends HostSpec {
  readonly label: string
  readonly system: System
  /**
   * What Muster on the host reports. Undefined if Muster is not installed, or if the installed version
   * doesn't speak this protocol.
   */
  readonly muster: Survey | undefined
  /**
   * The addresses at which clients and the tunnel reach the host: at most one IPv4 and one IPv6
   * address.
   */
  readonly publicIps: readonly string[]
}

/** A member of the cluster that has the application, but is no longer in `muster.yaml`. */
export interface FormerHost {
  readonly label: string
  readonly ip: string
  readonly node: string
  readonly isAlive: boolean
  readonly found?: HostFacts | undefined
  /** The reason why `found` is missing. */
  readonly problem?: string | undefined
}

/** A host on which the agent is running. */
export interface Member extends HostFacts {
  readonly agent: Agent
}

export function filterMembers(hosts: readonly HostFacts[]): Member[] {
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
