import type { LogLine } from './sink.ts'

/** A line, or a stack trace, with all that a central place needs to know about it. */
export interface LogRecord extends LogLine {
  /** `HOST/LOG/GENERATION/OFFSET`, at most 512 bytes. A record that is sent again has the same id, time and text. */
  readonly id: string
  /** The name of the node. */
  readonly host: string
  /** `gap`: the record says that lines are lost, and how many bytes. */
  readonly dataset: 'service' | 'access' | 'history' | 'agent' | 'gap'
  /** The service as `muster.yaml` names it. `haproxy` for requests, and `muster` for the history and the agent's log. */
  readonly service: string
  /** The replica, such as `web.2`. Undefined if it has the name of the service. */
  readonly instance?: string | undefined
  /** Sorts the records of one log. Many of them share a time. */
  readonly offset: number
  /** The fields of a request. Only a line of `access` in Muster's format has them. */
  readonly request?: RequestFields | undefined
  /** The event of a record in `history`. `json` is the whole record of the event log, and `text` its sentence. */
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
  /** The status is undefined if there was no answer. */
  readonly status?: number | undefined
  readonly ms: number
  readonly pool: string
  readonly server?: string | undefined
  /** The server's `ip:port`. After a long outage, only this is sure. */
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
  /** The age of the oldest such line. 0 if there is none. */
  readonly behindMs: number
  readonly shippedRecords: number
  /** Lines that were deleted before the sink had them. */
  readonly lostBytes: number
  /** The number of times that a log was found emptied or shortened. Lines may be lost then. */
  readonly gapsWithoutSize?: number | undefined
  /** Records that the sink has refused for good, with its words about the last one. */
  readonly rejected?:
    | { readonly records: number; readonly reason: string; readonly agoMs: number }
    | undefined
  /** The problem of the last write, and the time for which writes have been failing. */
  readonly failure?: { readonly problem: string; readonly forMs: number } | undefined
}
