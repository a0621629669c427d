/**
 * The access log. HAProxy writes one line for each request to its standard output.
 *
 * The path is without its query, which can contain secrets. HAProxy encodes control characters and
 * quotes in it. `visitors.ts` sets the host name and the id, and makes sure that they have no spaces.
 */

/** The minimal `log-format`, with only the fields that Muster needs. A user's template can use it. */
export const BASIC_LOG_FORMAT = '%[date(0,ms)] %ci %HM %ST %Ta %ts %b %s %si:%sp %{+Q}HPO'
export const ACCESS_LOG_FORMAT = `${BASIC_LOG_FORMAT} host=%[var(txn.muster_host)] id=%[var(txn.muster_id)] body=%Td upload=%[var(txn.muster_upload)] limited=%[var(txn.muster_limited)] grpc=%[var(txn.muster_grpc)]`

export interface AccessLine {
  /** The time at which the response was complete, in milliseconds since 1970. */
  readonly atMs: number
  readonly client: string
  readonly method: string
  readonly path: string
  /** Negative if there was no response. */
  readonly status: number
  readonly durationMs: number
  /** The part of `durationMs` after the response had begun. It is long for a download or a stream. */
  readonly bodyMs?: number | undefined
  /** True if the request had a body that was too large for HAProxy's buffer, or of unknown length. */
  readonly isUpload?: boolean | undefined
  /** True if a default limit has refused the request, or if its client has left while it waited for its turn. */
  readonly isLimited?: boolean | undefined
  /**
   * The `grpc-status` (0 to 16) of a gRPC call. It is known only if the response had no message. Other
   * responses have the status in their trailers, which HAProxy cannot read.
   */
  readonly grpcStatus?: number | undefined
  /** HAProxy's termination state: why the request ended early. `--`: it did not. */
  readonly ending: string
  /** The name of HAProxy's backend, for example `web` or `web.unsafe`. */
  readonly backend: string
  /** The server's name in HAProxy, for example `slot1`. `<NOSRV>` if the request had no server. */
  readonly server: string
  /** The server's address, for example `10.0.0.7:3000`. `-:-` if there is none. */
  readonly address: string
  /** The name in `Host`, in lower case and without the port. */
  readonly host?: string | undefined
  /** The `X-Request-Id`. A request that is refused as invalid has none. */
  readonly id?: string | undefined
}

const LINE =
  /^(\d{13}) (\S+) (\S+) (-?\d+) (-?\d+) (\S\S) (\S+) (\S+) (\S+) "(.*)"(?: host=(\S*) id=(\S*)(?: body=(-?\d+))?(?: upload=(\S*))?(?: limited=(\S*))?(?: grpc=(\S*))?)?$/

/** @returns undefined if the line does not have the format above */
export function parseAccessLine(line: string): AccessLine | undefined {
  const [found, atMs, client = '', method = '', status, durationMs, ending = '', ...rest] =
    LINE.exec(line) ?? []
  if (found === undefined) return undefined
  const [
    backend = '',
    server = '',
    address = '',
    path = '',
    host,
    id,
    body,
    upload,
    limited,
    grpc = '',
  ] = rest
  const bodyMs = Number(body) >= 0 ? Number(body) : undefined
  const numbers = { atMs: Number(atMs), status: Number(status), durationMs: Number(durationMs), bodyMs }
  const grpcStatus = /^\d{1,2}$/.test(grpc) ? Number(grpc) : undefined
  // Only the signs of an IPv6 address are decoded.
  const names = { host: valueOf(host)?.replace(/%5B|%3A|%5D/g, decodeURIComponent), id: valueOf(id) }
  const isUpload = upload === '1' || undefined
  return {
    grpcStatus,
    isUpload,
    isLimited: limited === '1' || undefined,
    client,
    method,
    path,
    ending,
    backend,
    server,
    address,
    ...numbers,
    ...names,
  }
}

/** Returns a log field's value, or undefined if it has none. HAProxy writes `-` for such a field. */
function valueOf(field: string | undefined): string | undefined {
  return field === '-' || field === '' ? undefined : field
}
