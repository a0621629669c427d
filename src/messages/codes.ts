/** Reasons, warnings and refusals as codes with fields. `sentences.ts` has each code's sentence. */
import type { CertificateStatus } from '../acme/index.ts'
import type { TemporaryStorage } from '../base/index.ts'
import type { HaproxyProblem } from '../haproxy/index.ts'
import type { Reason } from '../pool/index.ts'
import type { SerfWarning } from '../serf/index.ts'
import type {
  CheckLimit,
  ReadyAdvice,
  MemoryUse,
  ReleaseEnd,
  ReplaceCause,
  ServiceReason,
} from '../supervisor/index.ts'
import type { Cause } from '../placement/index.ts'
import type { AddressProblem, HookFailure, Move, MoveRefusal } from '../vip/index.ts'

/** Has a sentence for each code in the field `Key`. A function gets the fields of its own code. */
export type Sentences<Message extends Record<Key, string>, Key extends string> = {
  readonly [Code in Message[Key]]: string | ((message: Message & Record<Key, Code>) => string)
}

/** A problem or a move of a shared address. */
export type AddressMessage = AddressProblem | MoveRefusal | (Move & { readonly code: 'vip-moved' })

export function isAddressProblem(warning: Warning | undefined): warning is AddressProblem {
  return warning?.code.startsWith('vip-') === true
}

/** A trouble with one key of `log.ship` on `hosts`. `problem` has the sink's words. Numbers are sums for the hosts. */
export type SinkWarning = { readonly sink: string; readonly hosts: readonly string[] } & (
  | { readonly code: 'sink-fails'; readonly problem?: string; readonly forMs?: number }
  | { readonly code: 'sink-behind'; readonly behindMs: number; readonly bytes: number }
  | { readonly code: 'sink-lost'; readonly bytes: number }
  | { readonly code: 'sink-rejects'; readonly records: number; readonly problem: string | undefined }
)

/** A setting has an address that this host has lost. */
export interface AddressWarning {
  readonly code: 'address-gone'
  readonly place: string
  readonly ip: string
  readonly present: string
}

/** Any message that has a field `code`. */
export type CodedMessage =
  | ContainerReason
  | Reason
  | AddressMessage
  | Rollout
  | ScaleReason
  | ServiceReason
  | ReadyAdvice
  | CheckLimit
  | ReleaseEnd
  | Warning
  | PoolBelowMinimum
  | NonNullable<CertificateMessage['also']>
  /** An earlier agent started the service, or its configuration has changed or is gone. */
  | { readonly code: 'service-adopted' | 'service-changed' | 'service-gone' }
  /** Placement has started or stopped a replica on this host. */
  | {
      readonly code: 'replica-starts' | 'replica-stops'
      readonly replica: string
      readonly cause: Cause
    }
  /** A replica is ready on its host, but balancers do not use it. */
  | { readonly code: 'replica-unreachable' }
  /** The service is ready, and its previous instance was not well. */
  | { readonly code: 'service-replaced'; readonly cause: ReplaceCause }
  /** A new instance is near its `mem_limit` at once, or with `lastedMs` soon. */
  | (MemoryUse & { readonly code: 'service-too-large' })
  /** The service is ready again after a recent crash. */
  | { readonly code: 'service-restarted'; readonly agoMs: number; readonly failure: string }

/** Why a service or pool has its number of replicas. */
export type ScaleReason =
  | { readonly code: 'scale-by-hand'; readonly name: string }
  /** `unwatched`: no balancer wants a number for the pool. */
  | { readonly code: 'scale-fixed' | 'scale-asleep' | 'scale-woken' | 'scale-unwatched' }
  /** These balancers want the number. This node does not know their reason. */
  | { readonly code: 'scale-wanted'; readonly balancers: readonly string[] }
  | { readonly code: 'scale-failing' | 'scale-deploy' | 'scale-no-help' }
  | (TrafficNeed & { readonly code: 'scale-traffic' | 'scale-min' | 'scale-max' })
  | (TrafficNeed & {
      readonly code: 'scale-earlier-peak'
      readonly agoMs: number
      readonly fallsInMs: number
    })

export interface TrafficNeed {
  readonly requestsPerSecond: number
  /** In replicas. */
  readonly need: number
}

/** How far the replacement of a service is. */
export type Rollout =
  | Extract<Warning, { readonly code: 'turn-waits' }>
  /** The outdated instance still runs, and waits for another service of this host. */
  | { readonly code: 'rollout-waits' | 'rollout-stopping' }
  /** The outdated instance has open requests. `long-requests`: it takes new ones, because it is the last server. */
  | {
      readonly code: 'rollout-draining' | 'rollout-long-requests'
      readonly open: number
      readonly atMostMs: number
    }
  /** The outdated instance still runs, because the image of the next one cannot be pulled. */
  | { readonly code: 'rollout-no-image'; readonly problem: string }
  /** The service has `scale`. `no-replica`: this host runs none, and need not. `placing`: the ring has too few. */
  | { readonly code: 'rollout-no-replica' | 'rollout-placing' }
  /** The new settings are in force, but the host has missed a deploy. */
  | { readonly code: 'rollout-outdated'; readonly service: string }
  /** This host gets the image for the replicas that it may start later. */
  | { readonly code: 'rollout-pulling' }
  | { readonly code: 'rollout-pull-failed'; readonly problem: string }
  /** An operator has drained the server before. */
  | { readonly code: 'rollout-ejected'; readonly balancers: readonly string[] }
  /** The first new replica of a deploy was stopped before it was proved. */
  | { readonly code: 'rollout-canary-gone'; readonly problem: string | undefined }
  | { readonly code: 'rollout-drained'; readonly member: string }
  /** The pool is undefined if nothing sends requests to the service. */
  | {
      readonly code: 'rollout-done'
      readonly pool?: string
      /** The pool's requests that have failed since the drain began. */
      readonly failed?: number | undefined
      /** The old instance's requests that were still open at its stop signal. */
      readonly unfinished?: number | undefined
      readonly hasFixedPort?: boolean
      readonly also?: CheckLimit | undefined
    }
  | {
      readonly code: 'rollout-starting'
      readonly problem: string | undefined
      readonly also?: ReadyAdvice | undefined
    }
  /** These balancers do not send requests to the new instance yet. */
  | { readonly code: 'rollout-entering'; readonly balancers: readonly string[] }
  /** No balancer has the pool of the service. */
  | { readonly code: 'rollout-no-pool'; readonly pool: string }

/** Numbers of servers in a pool that would have too few after a drain. */
export interface ServerCounts {
  readonly pool: string
  /** Servers in traffic now. */
  readonly has: number
  /** Servers that the drain would take out of traffic. */
  readonly drained: number
  readonly min: number
}

/** After a drain, only `left` servers would remain in a pool of `balancer`. */
export type PoolBelowMinimum = Omit<ServerCounts, 'drained'> & {
  readonly code: 'below-minimum'
  readonly balancer: string
  /** The same number as `drained`. */
  readonly without: number
  readonly left: number
}

/** Why HAProxy does not have the newest pools or configuration. */
export interface BalancerProblem {
  readonly code: 'template' | 'config-refused' | 'config-invalid' | 'disk' | 'balancer-problem'
  readonly message: string
}

/** The state of a certificate. All codes except `certificate-valid` are warnings. */
export interface CertificateMessage {
  readonly code: `certificate-${'valid' | 'missing' | 'not-renewed' | 'expires' | 'expired' | 'unused'}`
  /** The host name, or the path of the user's own file. */
  readonly name: string
  /** The end of the certificate, and the time of its renewal. In ISO 8601. */
  readonly until?: string
  readonly renewal?: string
  readonly balancers: readonly string[]
  readonly isPending?: boolean
  readonly orderedBy?: string | undefined
  /** Why there is no newer certificate. `certificate-own`: the user renews this file. */
  readonly also:
    | (CertificateStatus['problem'] & { readonly name: string })
    | { readonly code: 'certificate-own' }
    | undefined
}

export function isCertificateMessage(warning: Warning | undefined): warning is CertificateMessage {
  return warning?.code.startsWith('certificate-') === true
}

/** Why a container with labels gets no requests. Its host finds all but the last two. */
export type ContainerReason =
  | {
      readonly code: 'container-off' | 'container-created' | 'container-paused' | 'container-no-address'
    }
  | { readonly code: 'container-stopped'; readonly exitStatus?: number | undefined }
  | { readonly code: 'container-starting'; readonly port: number }
  /** `output` is the last line of its health check. */
  | {
      readonly code: 'container-unchecked' | 'container-unhealthy' | 'container-check-broken'
      readonly output?: string | undefined
      /** True if the container's port has answered Muster's own probe. */
      readonly isAnswering?: boolean | undefined
    }
  | { readonly code: 'container-port-silent'; readonly port: number; readonly problem: string }
  /** Its labels name `port`, which is the host's side of `innerPort`. */
  | { readonly code: 'container-port-outer'; readonly port: number; readonly innerPort: number }
  /** Only the balancer of its own host reaches it. `ip`: the port is published, but only on this address. */
  | { readonly code: 'container-unpublished'; readonly port: number; readonly ip?: string | undefined }
  | { readonly code: 'container-refused'; readonly problems: string }
  /** It is a service of Swarm, which has the labels itself. */
  | { readonly code: 'container-of-swarm' }
  | { readonly code: 'container-host-silent' | 'container-not-taken' }

/** A balancer does not take a route or a server that labels or tags of a member ask for. */
export type AdmissionRefusal = { readonly member: string } & (
  | ({ readonly container: string; readonly route: string; readonly pool?: string | undefined } & (
      | { readonly code: 'host-not-listed' | 'host-closed'; readonly host: string }
      | { readonly code: 'route-taken'; readonly first: string; readonly firstMember: string }
      | { readonly code: 'route-refused'; readonly problem: string }
    ))
  | {
      readonly code: 'pool-closed' | 'pool-without-ring' | 'member-is-listed' | 'server-is-frontend'
      readonly server: string
      readonly address: string
      readonly pool: string
      readonly container?: string
    }
  | { readonly code: 'member-unconfirmed'; readonly server: string; readonly address: string }
)

/** True if a balancer has refused labels or tags of a member. */
export function isAdmissionRefusal(warning: Warning | undefined): warning is AdmissionRefusal {
  return warning !== undefined && 'member' in warning && ('route' in warning || 'server' in warning)
}

/** A problem with a list from which a pool takes servers, such as a file. */
export type ListWarning = { readonly pool: string; readonly list: string } & (
  | {
      readonly code: 'list-unknown'
      readonly problem: string
      readonly forMs: number
      /** The number of servers in the last good list, which stays in force. */
      readonly kept: number
    }
  /** The list is empty, or has lost over half of its servers. `kept` of those stay. `why` guesses the cause. */
  | {
      readonly code: 'list-shrunk'
      readonly listed: number
      readonly kept: number
      readonly why: string | undefined
    }
  /** `refused`: these entries have not become servers. `ignored`: they have no effect. */
  | { readonly code: 'list-refused' | 'list-ignored'; readonly entries: string }
)

/** A problem of a pool whose replicas somebody else runs. `caller` is the balancer that calls its command now. */
export type OrchestratorWarning = {
  readonly pool: string
  readonly replicas: number
  readonly caller: string
} & (
  | { readonly code: 'scale-command-failed'; readonly problem: string }
  | { readonly code: 'scale-servers-missing'; readonly servers: number; readonly forMs: number }
)

/** A problem of a pool whose replicas an engine runs. `replicas` is the engine's number, and `wanted` is Muster's. */
export type EngineWarning = { readonly pool: string } & (
  | { readonly code: 'scale-engine-fails'; readonly problem: string }
  | ({
      readonly workload: string
      readonly replicas: number
      readonly wanted: number
    } /** `by` names another autoscaler, or a deployment. */ & (
      | { readonly code: 'scale-engine-taken' | 'scale-engine-waits'; readonly by: string }
      | { readonly code: 'scale-engine-undone' }
      | { readonly code: 'scale-engine-missing'; readonly servers: number; readonly forMs: number }
    ))
)

/** A trouble that a part of the agent has noticed. A rule in `diagnostics` turns it into a finding. */
export type Warning =
  | AddressProblem
  | AdmissionRefusal
  | ListWarning
  | EngineWarning
  | OrchestratorWarning
  | SerfWarning
  | AddressWarning
  | HookFailure
  | CertificateMessage
  /** Other balancers cannot ask this agent for its certificates. */
  | { readonly code: 'certificates-without-key' }
  /** No other balancer has the certificates, and the state directory will get lost. */
  | {
      readonly code: 'certificates-not-kept'
      readonly stateDir: string
      readonly place: TemporaryStorage
    }
  /** This agent cannot ask these balancers for their certificates. */
  | { readonly code: 'certificates-unshared'; readonly silent: readonly string[] }
  /** This balancer does not share its stick tables with these balancers. */
  | { readonly code: 'stick-tables-unshared'; readonly silent: readonly string[] }
  /** The next agent on this host would have another key than the running one. */
  | { readonly code: 'next-ring-key' | 'next-balancer-key' }
  /** Serf's RPC is on TCP, and needs no key. */
  | { readonly code: 'rpc-open'; readonly address: string }
  /** Gossip is not encrypted, and other hosts can reach it. */
  | { readonly code: 'no-ring-key'; readonly address: string }
  /** A service cannot be stopped yet, because the balancers in `silent` do not answer. */
  | { readonly code: 'stop-waits'; readonly service: string; readonly silent: readonly string[] }
  /** In the last day, a stop of the service has ended with SIGKILL. */
  | { readonly code: 'stop-killed'; readonly service: string; readonly timeoutMs: number }
  /** A service keeps running until `member` takes traffic, because its pool needs one of them. */
  | { readonly code: 'turn-waits'; readonly service: string; readonly member: string }
  /** `place` is a list of a registry. If several services share it, `service` has all their names. */
  | {
      readonly code: 'register-fails'
      readonly service: string
      readonly place: string
      readonly problem: string
      readonly forMs: number
    }
  /** Services in `outdated` are replaced or stopped when those in `unready` are ready. */
  | {
      readonly code: 'change-waits'
      readonly outdated: readonly string[]
      readonly unready: readonly { readonly name: string; readonly reason: string | undefined }[]
    }
  /** Labels of a container that have no effect, or not the wanted one. */
  | { readonly code: 'container-labels'; readonly container: string; readonly problems: string }
  /** Containers ask for host names, and other balancers cannot ask this agent for them. */
  | { readonly code: 'routes-without-key' }
  /** A request in the background lacks the key, or has failed for long. */
  | {
      readonly code: 'cannot-ask'
      readonly purpose: 'scale' | 'replace' | 'state'
      readonly node: string
      readonly problem: string
    }
  /** A host has containers with labels, but this balancer's settings give labels no effect. */
  | { readonly code: 'labels-unused'; readonly host: string }
  /** A host does not tell this balancer which containers it has. */
  | { readonly code: 'containers-untold'; readonly host: string; readonly problem: string }
  /** A server that only the template lists fails HAProxy's checks. */
  | {
      readonly code: 'template-server-down'
      readonly pool: string
      readonly server: string
      readonly address: string
    }
  /** Containers in a pool with `balance: leastconn` have different weights. */
  | { readonly code: 'weights-need-load'; readonly pool: string }
  /** The disk of `state_dir` has no space for services, and perhaps none for root. */
  | { readonly code: 'disk-full'; readonly path: string }
  /** The engine does not tell which containers run. */
  | { readonly code: 'containers-unseen'; readonly problem: string }
  | SinkWarning
  /** The pool has more than one `scale`. All of `services` get the number of `first`, or of the pool's own `scale`. */
  | {
      readonly code: 'scale-conflict'
      readonly pool: string
      readonly first: string | undefined
      readonly services: readonly string[]
    }
  /** A pool has `min: 0`, but its requests cannot wait for a start. */
  | { readonly code: 'cannot-hold'; readonly pool: string }
  /** The clock of the balancer `ahead` shows a later time than that of `behind`. */
  | {
      readonly code: 'clock-differs'
      readonly ahead: string
      readonly behind: string
      readonly differenceMs: number
    }
  /** The agent of `balancer` does not answer, and the last certificate that it had for `host` has ended. */
  | {
      readonly code: 'certificate-stale'
      readonly balancer: string
      readonly host: string
      readonly until: string
    }
  | BalancerProblem
  /** Another balancer has other values in the settings `paths`. `isSharing`: one of the two has a shared address. */
  | {
      readonly code: 'settings-differ'
      readonly balancer: string
      readonly paths: readonly string[]
      readonly isSharing: boolean
    }
  /** A rollback to this generation of the configuration is in force. */
  | { readonly code: 'rolled-back'; readonly generation: number }

const PROBLEMS: Readonly<Record<string, BalancerProblem['code']>> = {
  BALANCER_TEMPLATE: 'template',
  BALANCER_CONFIG_REFUSED: 'config-refused',
  BALANCER_CONFIG: 'config-invalid',
  CONFIG_INVALID: 'config-invalid',
  BALANCER_UNWRITTEN: 'disk',
  ENOSPC: 'disk',
  EROFS: 'disk',
  EDQUOT: 'disk',
  EACCES: 'disk',
}

/** Finds the code for an error of the balancer. Unknown errors get `balancer-problem`. */
export function toBalancerProblem({ code, message }: HaproxyProblem): BalancerProblem {
  return { code: PROBLEMS[code] ?? 'balancer-problem', message }
}
