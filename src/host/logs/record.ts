import type { LogLine } from './sink.ts'

/** A log line or a whole stack trace, with the metadata that a central log server needs. */
export interface LogRecord extends LogLine {
  /**
   * A unique ID in the form `HOST/LOG/GENERATION/OFFSET`, at most 512 bytes long. A record that is sent
   * again has the same ID, time and text.
   */
  readonly id: string
  /** The name of the node. */
  readonly host: string
  /**
   * The kind of log that the record comes from. The value `gap` marks a record that reports lost lines
   * instead of containing a line.
   */
  readonly dataset: 'service' | 'access' | 'history' | 'agent' | 'gap'
  /**
   * The service's name in `muster.yaml`. It is `haproxy` for the access log, and `muster` for the event
   * log and the agent's log.
   */
  readonly service: string
  /** The replica's name, such as `web.2`. Undefined if it is the same as the service's name. */
  readonly instance?: string | undefined
  /** The record's position in its log. Use it for sorting, because many records have the same time. */
  readonly offset: number
  /**
   * The fields of an HTTP request. Set only for lines of the access log that are in Muster's format.
   */
  readonly request?: RequestFields | undefined
  /**
   * Set for records of the dataset `history`. `json` is the whole entry of the event log. The record's
   * `text` describes the event in a sentence.
   */
  readonly event?: { readonly kind: string; readonly json: string } | undefined
  /** For a `gap` record, the number of bytes that were lost, if known. */
  readonly lostBytes?: number | undefined
}

export interface RequestFields {
  /** The `X-Request-Id`. */
  readonly id?: string | undefined
  readonly client: string
  /** The domain that the client requested. */
  readonly host?: string | undefined
  readonly method: string
  readonly path: string
  /** The HTTP status code, or undefined if there was no response. */
  readonly status?: number | undefined
  readonly ms: number
  readonly pool: string
  readonly server?: string | undefined
  /**
   * The server's `ip:port`. If the line is shipped after a long outage, this is more reliable than
   * `server`.
   */
  readonly address?: string | undefined
  /** HAProxy's termination state, if the request was terminated early. */
  readonly ending?: string | undefined
}

/** The state of one log sink. Its counters start at zero when the agent starts. */
export interface SinkStatus {
  /** The sink's key in the `log.ship` setting. */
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
  /**
   * How many times a log was found emptied or truncated. Each time, an unknown number of lines may have
   * been lost.
   */
  readonly gapsWithoutSize?: number | undefined
  /**
   * The number of records that the sink rejected permanently, together with the reason for the last
   * rejection and how long ago it happened.
   */
  readonly rejected?:
    | { readonly records: number; readonly reason: string; readonly agoMs: number }
    | undefined
  /** The error from the last write, and how long writes have been failing. */
  readonly failure?: { readonly problem: string; readonly forMs: number } | undefined
}
