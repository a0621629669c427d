/** The planner's output. All of it is plain data. */
import type { Deploy, DockerBuild } from '../../replicas/applications/schema.ts'
import type { BackupSettings } from '../../replicas/backups/schema.ts'
import type { RequestFor } from '../protocol/operations.ts'
import type { Tunnel } from '../protocol/tunnel.ts'
import type { ReleaseDifference } from './changes.ts'
import type { UndeterminedRemark, Note, Refusal } from './sentences.ts'
import type { Transfer } from './transfer.ts'

export type { Transfer, TransferSource } from './transfer.ts'

export interface Plan {
  /**
   * The steps, in the order in which they run. Empty if the plan has a refusal, or if there is nothing
   * to do.
   */
  readonly steps: readonly Step[]
  readonly refusals: readonly Refusal[]
  readonly notes: readonly Note[]
  /** The things that can't be determined until some of the steps have run. */
  readonly later: readonly UndeterminedRemark[]
  /** The release that the plan leads to. Undefined if it can't be determined yet. */
  readonly goal: Goal | undefined
}

/**
 * The steps that a command has run so far. The command has to track them itself, because observing the
 * hosts doesn't reveal that a step failed or had no effect.
 */
export interface Journal {
  readonly done: Step[]
  /** The steps that are running, or that threw an error. */
  unfinished: readonly Step[]
}

/** The return type of a planning rule: a generator that yields steps, refusals and notes. */
export type RuleResults<Result = void> = Generator<Step | Refusal | Note | UndeterminedRemark, Result>

/**
 * One change that a plan makes. A step's `input` is never printed, because it can contain secrets. The
 * input is only complete once all earlier steps have run and the hosts have been observed again.
 */
export type Step =
  /**
   * Installs packages, and Muster itself if `muster` holds a version. If `isUpgrade` is true, the
   * running agent hands over to the new version.
   */
  | {
      kind: 'install'
      host: string
      muster: string | undefined
      isUpgrade: boolean
      packages: string[]
    }
  | { kind: 'tunnel-key'; host: string; packages: string[] }
  | { kind: 'tunnel'; host: string; peers: string[]; input: Tunnel }
  | { kind: 'renew-join'; host: string; input: RequestFor<'setJoinList'> }
  | { kind: 'promote'; host: string; wasBalancer: boolean; input: RequestFor<'promote'> }
  /**
   * Starts the agent on a new host. The first load balancer generates the keys, so `first-balancer`
   * runs before any `join`.
   */
  | {
      kind: 'first-balancer' | 'join'
      host: string
      name: string
      isBalancer: boolean
      input: RequestFor<'init'>
    }
  | { kind: 'public-ips'; host: string; ips: string[]; input: RequestFor<'setPublicIps'> }
  /**
   * Copies another application of the cluster to this host. `input` is undefined until the host is set
   * up.
   */
  | { kind: 'copy'; host: string; application: string; input: Copy | undefined }
  /**
   * Runs the build commands. `databases` lists the databases that aren't running yet, and are started
   * for the duration of the build.
   */
  | {
      kind: 'build'
      host: string
      databases: string[]
      input: { build: Build; databases: readonly BuildDatabases[] }
    }
  /**
   * Extracts the static sites from an existing build, which was kept in full because other hosts need
   * all of it.
   */
  | { kind: 'take-site'; host: string; input: Build }
  /** Builds a Docker image on the user's machine. */
  | {
      kind: 'build-image'
      service: string
      platform: string
      input: DockerBuild & { prefix: string; isClean: boolean }
    }
  | { kind: 'store'; host: string; changes: ReleaseDifference[]; input: ReleaseUpload }
  /**
   * Updates the host's backup settings. If `checks` is true, it first tests access to
   * `backup.repository`.
   */
  | { kind: 'backups'; host: string; checks: boolean; input: Omit<RequestFor<'setBackups'>, 'checks'> }
  /** Backs up volumes before their services start differently. Unless `isRequired`, a failure is only reported. */
  | { kind: 'back-up'; host: string; volumes: string[]; isRequired: boolean }
  /**
   * Prepares the transfers while the application is still running, and stages those listed in `early`.
   * `fences` lists the hosts that this deploy skips, but whose volumes it replaces with copies on
   * another host. The step first stops the application there, so that nothing writes to the old copies.
   */
  | {
      kind: 'stage'
      transfers: readonly Transfer[]
      fences: readonly string[]
      input: Staging & { early: readonly Transfer[]; stateDir: string }
    }
  /**
   * Stops the application, and saves the files that it wrote outside its volumes in snapshots. On the
   * hosts in `moving`, those files stay in place for now, because some are about to be moved into a
   * volume.
   */
  | {
      kind: 'stop'
      hosts: string[]
      isClean: boolean
      moving: readonly string[]
      /** The deploy whose release is restarted if a later step fails. */
      startsAgain: Deploy | undefined
      input: Stop & Pick<RequestFor<'vacate'>, 'named'>
    }
  /**
   * Stages the transfers that read live data, and therefore have to wait until the application has
   * stopped.
   */
  | { kind: 'stage-stopped'; transfers: readonly Transfer[]; input: Staging }
  /**
   * Replaces the volumes' contents with the staged contents. `input` describes a deploy that keeps the
   * application stopped, and only serves to record the volumes' new generations.
   */
  | {
      kind: 'swap'
      transfers: readonly Transfer[]
      input: Stop & Pick<RequestFor<'commit'>, 'release' | 'stop'>
    }
  | { kind: 'switch'; hosts: string[]; input: Switch }
  /**
   * `demote` removes a host's load balancer role, and `revoke` removes its credentials for
   * `backup.repository`. Both run last, once all hosts have the release.
   */
  | { kind: 'demote'; host: string }
  | { kind: 'revoke'; host: string; input: BackupSettings }
  | { kind: 'withdraw'; host: string; input: RequestFor<'withdraw'> }
  /** Waits until a volume has a copy on the host `to`, or else in `backup.repository`. */
  | { kind: 'second-copy'; host: string; volume: string; to: string | undefined }
  /** Removes the application from a former host. `users` are the reasons why its agent keeps running. */
  | { kind: 'retire'; host: string; stopsAgent: boolean; users: readonly string[] }
  | { kind: 'forget-members'; hosts: string[]; nodes: string[] }
  | { kind: 'drop-peers'; host: string; input: Tunnel }
  | { kind: 'new-key'; hosts: string[]; input: string }
  /** Takes a pinned snapshot of a diverged copy that the operator didn't choose. */
  | { kind: 'keep-copy'; host: string; volume: string; generation: number }
export type StepOf<Kind extends Step['kind']> = Step & { kind: Kind }

export type Staging = Pick<RequestFor<'verify'>, 'id' | 'release'>

export type Build = RequestFor<'build'> & RequestFor<'prepare'>

/** The databases that one host runs during a build. */
export interface BuildDatabases {
  readonly host: string
  readonly services: readonly string[]
  readonly delivery: ReleaseUpload
  readonly request: RequestFor<'startDatabases'>
}

/**
 * The part of a release that is sent to one host. The host also receives any of the release's file
 * trees that it doesn't have yet.
 */
export type ReleaseUpload = RequestFor<'store'> & RequestFor<'prepare'>

export type Stop = Switch & { readonly deliveries: readonly (ReleaseUpload & { host: string })[] }

export interface Copy {
  readonly packages: readonly string[]
  readonly delivery: ReleaseUpload
  /** Undefined if the host already has this deploy. */
  readonly offer: RequestFor<'offer'> | undefined
}

export interface Switch {
  readonly offer: RequestFor<'offer'>
  /** The hosts that don't have the offer yet. */
  readonly behind: readonly string[]
  /**
   * The host whose agent runs the deploy job. Undefined if the release is already active, and some
   * hosts only need to catch up.
   */
  readonly job: string | undefined
  readonly skipsPreDeploy?: boolean
  readonly hosts: readonly { label: string; node: string; services: readonly string[] }[]
}

/** The release that all hosts will be running once the plan is complete. */
export interface Goal {
  readonly id: string
  readonly commit: string | undefined
  /** The latest deploy that was completed before this plan. */
  readonly former: Deploy | undefined
  /** Undefined if none of the application's load balancers responded. */
  readonly access: SiteAccess | undefined
}

/** The addresses, ports and domains at which clients reach the application. */
export interface SiteAccess {
  /** The label and public IP addresses of each load balancer. */
  readonly balancers: readonly { readonly host: string; readonly ips: readonly string[] }[]
  readonly ip: string
  readonly httpPort: number
  readonly httpsPort: number
  readonly domains: readonly string[]
  readonly areDomainsNew: boolean
  /** True if the failover hook has yet to point a domain at the load balancers. */
  readonly awaitsDns: boolean
}

/** Returns true if a step only runs after all hosts have the release. */
export function runsAfterSwitch({ kind }: Step): boolean {
  return [
    'demote',
    'revoke',
    'keep-copy',
    'withdraw',
    'retire',
    'forget-members',
    'drop-peers',
    'new-key',
  ].includes(kind)
}

/** Returns a step without its `input`, so that it is safe to print. */
export function withoutInput(step: Step): object {
  return { ...step, input: undefined }
}
