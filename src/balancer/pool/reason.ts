import type { Outlier } from './outliers.ts'

/**
 * The reason why a server is in its current state. In the cases below, "the member" is the member that
 * announces the server.
 */
export type Reason = Cause & {
  /** An additional cause that keeps the server out of rotation. */
  readonly also?: Cause
}

type Cause =
  /**
   * The causes that have no further fields:
   * - `new`: no decision has been made yet.
   * - `announced`: the member announces that the server is ready.
   * - `alive`: the member runs HashiCorp's Serf instead of Muster, so HAProxy's health checks decide.
   * - `unchecked`: like `alive`, but the server hasn't passed a health check yet.
   * - `draining`: the member is draining the server.
   * - `reaped`: the member was removed from the cluster's member list.
   * - `withdrawn`: the member is alive, but no longer announces the server.
   * - `moving`: the member has a new server at another address, which isn't ready yet.
   * - `vanished`: the server is no longer in HAProxy, although no agent removed it.
   * - `no-pool`: the pool is no longer in the configuration.
   * - `not-allowed`: the pool's `allow_servers` doesn't include the server's address.
   */
  | { readonly code: 'new' | 'announced' | 'alive' | 'unchecked' | 'draining' | 'reaped' | 'withdrawn' }
  | { readonly code: 'moving' | 'vanished' | 'no-pool' | 'not-allowed' }
  /** The server hasn't passed a probe from this agent yet. `problem` says why the last probe failed. */
  | { readonly code: 'unproven'; readonly problem?: string }
  /** The server failed too often in a short time. It gets no traffic for `forMs`. */
  | { readonly code: 'ejected-flapping'; readonly forMs: number }
  /** The server hangs or returns errors, while other servers in its pool respond normally. */
  | { readonly code: 'ejected'; readonly cause: Outlier['cause'] }
  /**
   * An operator drained the server's host. The host stops the server once a replacement is running on
   * another host.
   */
  | { readonly code: 'host-drained'; readonly by: string }
  /** The server's host missed a deploy, and servers with the new version are in rotation. */
  | { readonly code: 'outdated' }
  /** The server has a lower priority in its server list, and other servers are in rotation. */
  | { readonly code: 'backup' }
  /** The server's line in the user's template has `backup`. */
  | { readonly code: 'backup-line' }
  /**
   * The user's template marks the server as `disabled`. `place` is the file and line where it does so.
   */
  | { readonly code: 'disabled'; readonly place: string }
  /** An operator drained the server. */
  | {
      readonly code: 'drained'
      readonly by: string
      /** A free-form note from the operator, which is only displayed. */
      readonly note?: string | undefined
      /** When the drain started, in ISO 8601 format. */
      readonly since?: string
      /** The name to pass to `muster drain --undo`. */
      readonly undo?: string
      /** The pool in which the drain is suspended because that pool has no other live server. */
      readonly heldBack?: string
    }
  /**
   * The member has failed. With `failed`, HAProxy's health checks decide whether the server stays in
   * rotation. `failed-unproven` means that the server hadn't passed a probe yet when the member failed,
   * and `failed-draining` means that it was draining.
   */
  | { readonly code: 'failed' | 'failed-unproven' | 'failed-draining' }
  /**
   * The member has failed and the server failed its health checks, so the server stays out of rotation
   * until the member's agent is back.
   */
  | { readonly code: 'failed-down'; readonly member: string }
  /**
   * The member ran in a container with its agent as the main process. That container has exited, and
   * something else is now using its address.
   */
  | { readonly code: 'container-gone' }
  /**
   * The member has failed, and HAProxy has no health check for the server, so this agent's probes
   * decide whether it stays in rotation.
   */
  | { readonly code: 'failed-answers' | 'failed-silent' }
  /** The server is in HAProxy, but no member announces it. It will be drained after `forMs`. */
  | { readonly code: 'unclaimed'; readonly forMs: number }
  /**
   * No member announces the server, but it is kept for one of these reasons:
   * - `unclaimed-unjoined`: this agent hasn't joined the cluster yet.
   * - `unclaimed-unknown`: members have announced fewer than half of the servers in HAProxy.
   * - `unclaimed-last`: no other server in the pool is in rotation.
   */
  | { readonly code: 'unclaimed-unjoined' | 'unclaimed-unknown' | 'unclaimed-last' }
  /**
   * The server is being drained and will then be removed, because its member left, no member announces
   * it, or no provider lists it.
   */
  | {
      readonly code: 'left' | 'unclaimed-leaves' | 'unlisted'
      /** The number of requests that are still open on the server, if known. */
      readonly requests: number | undefined
      /**
       * The drain's time limit, which is set only if the drain timed out. Don't rename this field,
       * because it is stored in event logs on disk.
       */
      readonly lateMs?: number
    }
  /**
   * The server comes from a server list, such as a file or a registry.
   * - `listed`: the server is in the list.
   * - `list-new`: the server was just added to the list, and hasn't responded to a probe yet.
   * - `unclaimed-unread`: the server was found in HAProxy, and is kept because the list hasn't been
   *   read yet.
   */
  | { readonly code: 'listed' | 'list-new' | 'unclaimed-unread'; readonly list: string }
  /**
   * The list contains the server, but says that it must not get new requests. `why` completes a
   * sentence that starts with the list's name.
   */
  | { readonly code: 'list-drains'; readonly list: string; readonly why: string }
  /**
   * The server or its node disappeared from the list, possibly by mistake.
   * - `list-lost`: the server still works, and stays in rotation.
   * - `list-lost-down`: the server stopped working, and stays out of rotation until it is listed again.
   */
  | { readonly code: 'list-lost' | 'list-lost-down'; readonly list: string }
  /**
   * The server's list can't be read, and the server was down at some point during that outage. It stays
   * out of rotation as long as the pool has enough other servers.
   */
  | { readonly code: 'list-unknown-down'; readonly list: string }
  /**
   * None of the pool's providers lists the server, but it is kept until another server is in rotation.
   */
  | { readonly code: 'unlisted-waits' }
  /** Another member now has the server's address. */
  | { readonly code: 'replaced'; readonly by: string }
  /**
   * HAProxy's view of a server that should be in rotation. `not-placed` means that the server hasn't
   * been added to HAProxy yet.
   */
  | { readonly code: 'checks-pass' | 'checks-fail' | 'maintenance' | 'not-placed' }
