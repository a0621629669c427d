/**
 * Defines and parses the access log, for which HAProxy writes one line per request to its standard
 * output.
 *
 * The logged path omits the query string, which can contain secrets. HAProxy escapes control characters
 * and quotes in the path. The rules in `client-protection.ts` set the host name and the request ID, and ensure
 * that neither contains spaces.
 */

/** A minimal `log-format` with only the fields that Muster needs. Custom templates can use it. */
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
  /**
   * The part of `durationMs` that passed after the response started. It is long for a download or a
   * stream.
   */
  readonly bodyMs?: number | undefined
  /** True if the request had a body that was too large for HAProxy's buffer, or of unknown length. */
  readonly isUpload?: boolean | undefined
  /**
   * True if one of the default client limits rejected the request, or if the client disconnected while
   * a limit was delaying the request.
   */
  readonly isLimited?: boolean | undefined
  /**
   * The `grpc-status` (0 to 16) of a gRPC call. It is only known if the response contained no message,
   * because otherwise the status is in the trailers, which HAProxy can't read.
   */
  readonly grpcStatus?: number | undefined
  /**
   * HAProxy's termination state, which says why the request ended early. It is `--` if the request
   * completed normally.
   */
  readonly ending: string
  /** The name of HAProxy's backend, for example `web` or `web.unsafe`. */
  readonly backend: string
  /** The server's name in HAProxy, for example `slot1`. `<NOSRV>` if the request had no server. */
  readonly server: string
  /** The server's address, for example `10.0.0.7:3000`. `-:-` if there is none. */
  readonly address: string
  /** The domain from the `Host` header, in lowercase and without the port. */
  readonly host?: string | undefined
  /** The `X-Request-Id`. Requests that are rejected as invalid don't have one. */
  readonly id?: string | undefined
}

const LINE =
  /^(\d{13}) (\S+) (\S+) (-?\d+) (-?\d+) (\S\S) (\S+) (\S+) (\S+) "(.*)"(?: host=(\S*) id=(\S*)(?: body=(-?\d+))?(?: upload=(\S*))?(?: limited=(\S*))?(?: grpc=(\S*))?)?$/

/** Parses a line in `BASIC_LOG_FORMAT` or `ACCESS_LOG_FORMAT`. Returns undefined for any other line. */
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
  // Only decode the brackets and colons of an IPv6 address.
  const names = {
    host: parseOptionalField(host)?.replace(/%5B|%3A|%5D/g, decodeURIComponent),
    id: parseOptionalField(id),
  }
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

/** Returns a log field's value, or undefined if the field is empty, which HAProxy writes as `-`. */
function parseOptionalField(field: string | undefined): string | undefined {
  return field === '-' || field === '' ? undefined : field
}
