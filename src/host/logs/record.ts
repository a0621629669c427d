import type { LogLine } from './sink.ts'

/** A log line or a whole stack trace, with the metadata that a central log server needs. */
export interface LogRecord extends LogLine {
  /** `HOST/LOG/GENERATION/OFFSET`, at most 512 bytes. A record that is sent again has the same id, time and text. */
  readonly id: string
  /** The name of the node. */
  readonly host: string
  /**
   * The kind of log that the record comes from. A `gap` record reports that lines are lost, and how many
   * bytes.
   */
  readonly dataset: 'service' | 'access' | 'history' | 'agent' | 'gap'
  /** The service as `muster.yaml` names it. `haproxy` for requests, and `muster` for the history and the agent's log. */
  readonly service: string
  /** The replica, such as `web.2`. Undefined if it has the name of the service. */
  readonly instance?: string | undefined
  /** The record's position in its log. Use it for sorting, because many records have the same time. */
  readonly offset: number
  /** The fields of an HTTP request. Set only for lines of the access log that are in Muster's format. */
  readonly request?: RequestFields | undefined
  /**
   * Set for records of the dataset `history`. `json` is the whole entry of the event log. The record's
   * `text` describes the event in a sentence.
   */
  readonly event?: { readonly kind: string; readonly json: string } | undefined
  /** The size of a `gap`, if it is known. */
  readonly lostBytes?: number | undefined
}

export interface RequestFields {
  /** The `X-Request-Id`. */
  readonly id?: string | undefined
  readonly client: string
  /** The host name that the visitor has asked for. */
  readonly host?: string | undefined
  readonly method: string
  readonly path: string
  /** The status is undefined if there was no response. */
  readonly status?: number | undefined
  readonly ms: number
  readonly pool: string
  readonly server?: string | undefined
  /**
   * The server's `ip:port`. If the line is shipped after a long outage, this is more reliable than
   * `server`.
   */
  readonly address?: string | undefined
  /** HAProxy's termination state, if the request has ended early. */
  readonly ending?: string | undefined
}

/** The state of one sink. The counts begin with the start of the agent. */
export interface SinkStatus {
  /** The key in `log.ship`. */
  readonly sink: string
  /** The URL or path of the sink. */
  readonly target: string
  /** The bytes in this host's logs that the sink has not confirmed. */
  readonly behindBytes: number
  /** The age of the oldest line that the sink has not confirmed. 0 if there is none. */
  readonly behindMs: number
  readonly shippedRecords: number
  /** The bytes of the lines that were deleted before the sink received them. */
  readonly lostBytes: number
  /** The number of times that a log was found emptied or shortened. Lines may be lost then. */
  readonly gapsWithoutSize?: number | undefined
  /**
   * The number of records that the sink has rejected permanently, with the reason and the age of the
   * last rejection.
   */
  readonly rejected?:
    | { readonly records: number; readonly reason: string; readonly agoMs: number }
    | undefined
  /** The problem of the last write, and the time for which writes have been failing. */
  readonly failure?: { readonly problem: string; readonly forMs: number } | undefined
}
