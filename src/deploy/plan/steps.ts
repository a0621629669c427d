/** The output of the planner. All of it is plain data. */
import type { Deploy, DockerBuild } from '../../replicas/applications/schema.ts'
import type { BackupSettings } from '../../replicas/backups/schema.ts'
import type { RequestFor } from '../protocol/operations.ts'
import type { Tunnel } from '../protocol/tunnel.ts'
import type { Change } from './changes.ts'
import type { Later, Note, Refusal } from './sentences.ts'
import type { Transfer } from './transfer.ts'

export type { Transfer, TransferSource } from './transfer.ts'

export interface Plan {
  /** In the order in which they run. Empty if there is a refusal, or if nothing is to do. */
  readonly steps: readonly Step[]
  readonly refusals: readonly Refusal[]
  readonly notes: readonly Note[]
  /** The facts that are known only after some of the steps. */
  readonly later: readonly Later[]
  /** Undefined if the facts do not tell it yet. */
  readonly goal: Goal | undefined
}

/** The steps of one command so far. The hosts can't report that a step has failed, or that it had no effect. */
export interface Journal {
  readonly done: Step[]
  /** The steps that are running, or that threw an error. */
  unfinished: readonly Step[]
}

/** Each rule of the planner yields what it finds. */
export type Findings<Result = void> = Generator<Step | Refusal | Note | Later, Result>

/**
 * The `input` of a step is never printed, because it can have secrets. It is complete when all steps before it have
 * run, and the hosts were asked again.
 */
export type Step =
  /** `muster` is a version. With `isUpgrade`, a running agent hands over. */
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
  /** The first balancer makes the keys, so `first-balancer` comes before each `join`. */
  | {
      kind: 'first-balancer' | 'join'
      host: string
      name: string
      isBalancer: boolean
      input: RequestFor<'init'>
    }
  | { kind: 'public-ips'; host: string; ips: string[]; input: RequestFor<'setPublicIps'> }
  /** Brings another application. Its input is undefined until the host is set up. */
  | { kind: 'copy'; host: string; application: string; input: Copy | undefined }
  /** Its `databases` do not run yet, so they start for the time of the build. */
  | {
      kind: 'build'
      host: string
      databases: string[]
      input: { build: Build; databases: readonly BuildDatabases[] }
    }
  /** Takes the static sites out of a build that other hosts need whole. */
  | { kind: 'take-site'; host: string; input: Build }
  /** It runs on this computer. */
  | {
      kind: 'build-image'
      service: string
      platform: string
      input: DockerBuild & { prefix: string; isClean: boolean }
    }
  | { kind: 'store'; host: string; changes: Change[]; input: Delivery }
  /** With `checks`, it tries `backup.repository`. */
  | { kind: 'backups'; host: string; checks: boolean; input: Omit<RequestFor<'setBackups'>, 'checks'> }
  /** Prepares the transfers while the application runs, and stages the `early` ones. `fences` has the skipped hosts whose writers it stops. */
  | {
      kind: 'stage'
      transfers: readonly Transfer[]
      fences: readonly string[]
      input: Staging & { early: readonly Transfer[]; stateDir: string }
    }
  /** Stops the application, and sets its written files aside, except on the hosts in `moving`, where some go into a volume. */
  | {
      kind: 'stop'
      hosts: string[]
      isClean: boolean
      moving: readonly string[]
      /** The deploy that starts again if a later step fails. */
      startsAgain: Deploy | undefined
      input: Stop & Pick<RequestFor<'vacate'>, 'named'>
    }
  /** Stages the transfers whose source is live data. */
  | { kind: 'stage-stopped'; transfers: readonly Transfer[]; input: Staging }
  /** Commits the staged contents. Its input is a second stop, which records the new generations. */
  | {
      kind: 'swap'
      transfers: readonly Transfer[]
      input: Stop & Pick<RequestFor<'commit'>, 'release' | 'stop'>
    }
  | { kind: 'switch'; hosts: string[]; input: Switch }
  /** These come last, once all hosts have the release. `revoke` takes the credentials of `backup.repository` away. */
  | { kind: 'demote'; host: string }
  | { kind: 'revoke'; host: string; input: BackupSettings }
  /** Takes a pinned snapshot of a copy that the operator has decided against. */
  | { kind: 'keep-copy'; host: string; volume: string; generation: number }
export type StepOf<Kind extends Step['kind']> = Step & { kind: Kind }

export type Staging = Pick<RequestFor<'verify'>, 'id' | 'release'>

export type Build = RequestFor<'build'> & RequestFor<'prepare'>

/** The databases that one host runs during a build. */
export interface BuildDatabases {
  readonly host: string
  readonly services: readonly string[]
  readonly delivery: Delivery
  readonly request: RequestFor<'startDatabases'>
}

/** One host's part of a release. It gets the trees that it lacks. */
export type Delivery = RequestFor<'store'> & RequestFor<'prepare'>

export type Stop = Switch & { readonly deliveries: readonly (Delivery & { host: string })[] }

export interface Copy {
  readonly packages: readonly string[]
  readonly delivery: Delivery
  /** Undefined if the host has that deploy already. */
  readonly offer: RequestFor<'offer'> | undefined
}

export interface Switch {
  readonly offer: RequestFor<'offer'>
  /** The hosts that need the offer. */
  readonly behind: readonly string[]
  /** The host whose agent runs the job. Undefined if the release is active already, and some hosts only catch up. */
  readonly job: string | undefined
  readonly skipsPreDeploy?: boolean
  readonly hosts: readonly { label: string; node: string; services: readonly string[] }[]
}

/** The release that all hosts run in the end. */
export interface Goal {
  readonly id: string
  readonly commit: string | undefined
  /** The newest complete deploy before this plan. */
  readonly former: Deploy | undefined
  /** Undefined if none of the application's balancers answers. */
  readonly entrance: Entrance | undefined
}

/** Says where visitors reach the application. */
export interface Entrance {
  /** Their labels, and their addresses for visitors. */
  readonly balancers: readonly { readonly host: string; readonly ips: readonly string[] }[]
  readonly ip: string
  readonly httpPort: number
  readonly httpsPort: number
  readonly domains: readonly string[]
  readonly areDomainsNew: boolean
  /** True if the hook must first move a name. */
  readonly awaitsDns: boolean
}

/** True if a step runs only once all hosts have the release. */
export function comesLast({ kind }: Step): boolean {
  return kind === 'demote' || kind === 'revoke' || kind === 'keep-copy'
}

/** Returns the part of a step that may be printed. */
export function withoutInput(step: Step): object {
  return { ...step, input: undefined }
}
