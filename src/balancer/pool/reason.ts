import type { Outlier } from './outliers.ts'

/** Why a server has its state. "The member" is the one that announces the server. */
export type Reason = Cause & {
  /** A second cause that keeps the server out of traffic. */
  readonly also?: Cause
}

type Cause =
  /**
   * - `new`: no decision yet
   * - `announced`: the member announces that the server is ready
   * - `alive`: the member runs only Serf, so HAProxy's checks decide
   * - `unchecked`: like `alive`, before the first good check
   * - `draining`: the member drains the server
   * - `reaped`: the cluster has deleted the member
   * - `withdrawn`: the member is alive, but no longer announces the server
   * - `moving`: the member has a new server at another address, which is not ready yet
   * - `vanished`: the server is no longer in HAProxy, although no agent removed it
   * - `no-pool`: the pool is no longer in the configuration
   * - `not-allowed`: the pool's `allow_servers` lacks the server's address
   */
  | { readonly code: 'new' | 'announced' | 'alive' | 'unchecked' | 'draining' | 'reaped' | 'withdrawn' }
  | { readonly code: 'moving' | 'vanished' | 'no-pool' | 'not-allowed' }
  /** The server waits for this agent's first good probe. `problem`: why the last one failed. */
  | { readonly code: 'unproven'; readonly problem?: string }
  /** The server failed too often in a short time. It gets no traffic for `forMs`. */
  | { readonly code: 'ejected-flapping'; readonly forMs: number }
  /** The server hangs or fails, while others of its pool answer. */
  | { readonly code: 'ejected'; readonly cause: Outlier['cause'] }
  /**
   * An operator has drained the server's host. That host stops the server when another host runs a
   * replacement.
   */
  | { readonly code: 'host-drained'; readonly by: string }
  /** The server's host has missed a deploy, and servers with the new version take traffic. */
  | { readonly code: 'outdated' }
  /** The server's list gives it a lower priority, and other servers take traffic. */
  | { readonly code: 'backup' }
  /** The server's line in the user's template has `backup`. */
  | { readonly code: 'backup-line' }
  /** The user's template lists the server with `disabled`. `place`: the file and the line. */
  | { readonly code: 'disabled'; readonly place: string }
  /** An operator has drained the server. */
  | {
      readonly code: 'drained'
      readonly by: string
      /** The operator's own text. No code reads it. */
      readonly note?: string | undefined
      /** The time of the drain, ISO 8601. */
      readonly since?: string
      /** The name for `muster drain --undo`. */
      readonly undo?: string
      /** The pool in which the drain is suspended, because it has no other live server. */
      readonly heldBack?: string
    }
  /**
   * The member has failed, so HAProxy's checks decide. With `failed-unproven` and `failed-draining`, the
   * server was unproven or draining when the member failed.
   */
  | { readonly code: 'failed' | 'failed-unproven' | 'failed-draining' }
  /** The member and the checks have failed, so the server stays out until the member's agent is back. */
  | { readonly code: 'failed-down'; readonly member: string }
  /**
   * The member ran in a container, with its agent as the main process. The container has ended, and
   * something else has the container's address now.
   */
  | { readonly code: 'container-gone' }
  /** The member has failed. HAProxy does not check the server, so probes by this agent decide. */
  | { readonly code: 'failed-answers' | 'failed-silent' }
  /** The server is in HAProxy, but no member announces it. It will be drained after `forMs`. */
  | { readonly code: 'unclaimed'; readonly forMs: number }
  /**
   * No member announces the server, but it is not removed:
   * - `unclaimed-unjoined`: this agent has not joined the cluster yet
   * - `unclaimed-unknown`: members have announced less than half of the servers in HAProxy
   * - `unclaimed-last`: no other server of the pool takes traffic
   */
  | { readonly code: 'unclaimed-unjoined' | 'unclaimed-unknown' | 'unclaimed-last' }
  /** The server is drained, then removed, because its member has left, or no provider lists it. */
  | {
      readonly code: 'left' | 'unclaimed-leaves' | 'unlisted'
      /** How many requests the server still has, if known. */
      readonly requests: number | undefined
      /**
       * Set if the drain has timed out. The value is the drain's time limit. Do not rename this field:
       * event logs on disk contain its name.
       */
      readonly lateMs?: number
    }
  /**
   * The server comes from a list, such as a file or a registry.
   * - `listed`: the server is in the list
   * - `list-new`: the server is new in the list, and has not answered a probe yet
   * - `unclaimed-unread`: the server is in HAProxy, and stays because the list has not been read yet
   */
  | { readonly code: 'listed' | 'list-new' | 'unclaimed-unread'; readonly list: string }
  /**
   * The list has the server, but says that it must get no new requests. `why` is the rest of a sentence
   * that begins with the list's name.
   */
  | { readonly code: 'list-drains'; readonly list: string; readonly why: string }
  /**
   * The server or its node has vanished from the list, perhaps by mistake.
   * - `list-lost`: the server still works, and stays in traffic
   * - `list-lost-down`: the server has stopped working, and stays out until it is in the list again
   */
  | { readonly code: 'list-lost' | 'list-lost-down'; readonly list: string }
  /**
   * The server's list cannot be read, and the server was down during this outage. The server stays out
   * of traffic as long as the pool has enough other servers.
   */
  | { readonly code: 'list-unknown-down'; readonly list: string }
  /** No provider of the pool lists the server. The server stays until another server takes traffic. */
  | { readonly code: 'unlisted-waits' }
  /** Another member now has the server's address. */
  | { readonly code: 'replaced'; readonly by: string }
  /**
   * The state in HAProxy of a server that should take traffic. `not-placed`: HAProxy does not have it
   * yet.
   */
  | { readonly code: 'checks-pass' | 'checks-fail' | 'maintenance' | 'not-placed' }
