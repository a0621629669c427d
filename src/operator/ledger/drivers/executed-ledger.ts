import { randomUUID } from 'node:crypto'
import { closeSync, fstatSync, openSync, readFileSync, writeSync } from 'node:fs'
import type { IncomingMessage, ServerResponse } from 'node:http'

/** The URL path at which a server exposes its ledger. */
export const LEDGER_PATH = '/.muster/ledger'

export interface LedgerOptions {
  /**
   * The file to which the ID of each executed request is written immediately, so that no IDs are lost
   * if the server is killed. Several servers can share the file. By default, the IDs are only kept in
   * memory.
   */
  readonly file?: string
  /**
   * Returns the ID of a request, or undefined if the request shouldn't be recorded. By default, the ID
   * comes from the `x-ledger-id` header or the `id` query parameter.
   */
  readonly idOf?: (request: IncomingMessage) => string | undefined
  /**
   * Whether the middleware responds to `GET /.muster/ledger`, which lets anyone read the IDs. Defaults
   * to true.
   */
  readonly answers?: boolean
}

/** The ids of the requests that this server has executed. */
export interface ExecutedLedger {
  /**
   * Records each request's id. Add it with `app.use(…)` before the routes. If `idOf` reads the body, add
   * it after the body parser.
   */
  readonly middleware: (
    request: IncomingMessage,
    response: ServerResponse,
    next: (failure?: unknown) => void,
  ) => void
  /**
   * Records an ID on a server that doesn't use the middleware. Call this after executing the request
   * and before sending the response.
   */
  record(id: string): void
  /**
   * Returns all recorded IDs, one per line. If the ledger has reached its size limit, the last line is
   * `# full`.
   */
  text(): string
  close(): void
}

/** Identifies a ledger, so that `muster prove` counts a shared file only once. */
const IDENTITY_HEADER = 'x-muster-ledger'

/** Ids have 1 to 128 printable characters and do not start with `#`. Other ids are ignored. */
const ID_PATTERN = /^[\x21-\x22\x24-\x7e][\x21-\x7e]{0,127}$/
/** Maximum size of a ledger: about a million ids. */
const BYTES_MAX = 64 * 1024 * 1024
const FULL = '# full\n'
const SAFE_METHODS: ReadonlySet<string> = new Set(['GET', 'HEAD', 'OPTIONS', 'TRACE'])

/**
 * Opens a ledger, which is kept in memory unless `options.file` is set.
 * @throws the system error if the file can't be opened
 */
export function openLedger(options: LedgerOptions = {}): ExecutedLedger {
  const { idOf = readIdFromHeaderOrQuery, answers = true } = options
  const store = options.file === undefined ? createMemoryStore() : openFileStore(options.file)
  let size = store.initialSize
  const isFull = () => size > BYTES_MAX
  const record = (id: string) => {
    if (!ID_PATTERN.test(id) || isFull()) return
    size += id.length + 1
    store.append(isFull() ? FULL : `${id}\n`) // FULL replaces the first id that does not fit
  }
  return {
    record,
    text: store.text,
    close: store.close,
    middleware(request, response, next) {
      if (answers && request.method === 'GET' && extractPath(request) === LEDGER_PATH) {
        response
          .setHeader('content-type', 'text/plain; charset=utf-8')
          .setHeader('cache-control', 'no-store')
        response.setHeader(IDENTITY_HEADER, store.identity)
        response.end(store.text())
        return
      }
      const id = SAFE_METHODS.has(request.method ?? 'GET') ? undefined : idOf(request)
      if (id !== undefined) record(id)
      next()
    },
  }
}

interface Store {
  readonly identity: string
  /** The size of the IDs that were already in the file when it was opened, in bytes. */
  readonly initialSize: number
  readonly append: (line: string) => void
  readonly text: () => string
  readonly close: () => void
}

function openFileStore(path: string): Store {
  const file = openSync(path, 'a', 0o600)
  const { size, dev, ino, birthtimeNs } = fstatSync(file, { bigint: true })
  return {
    identity: `file ${dev}-${ino}-${birthtimeNs}`, // a new file can reuse the `ino` of a deleted one
    initialSize: Number(size),
    append: line => void writeSync(file, line),
    text: () => readFileSync(path, 'utf8'),
    close: () => closeSync(file),
  }
}

function createMemoryStore(): Store {
  const lines: string[] = []
  return {
    identity: `memory ${randomUUID()}`,
    initialSize: 0,
    append: line => void lines.push(line),
    text: () => lines.join(''),
    close: () => undefined,
  }
}

function readIdFromHeaderOrQuery(request: IncomingMessage): string | undefined {
  const header = request.headers['x-ledger-id']
  if (typeof header === 'string') return header
  return new URLSearchParams(extractQuery(request.url ?? '/')).get('id') ?? undefined
}

/** Returns the query of a request target. `new URL()` would throw for `*` and `//`. */
function extractQuery(target: string): string {
  const [beforeHash] = target.split('#', 1) as [string]
  const start = beforeHash.indexOf('?')
  return start < 0 ? '' : beforeHash.slice(start + 1)
}

/**
 * Returns the path of a request. Prefers `originalUrl`, because Express strips the mount path from
 * `url`.
 */
function extractPath(request: IncomingMessage & { originalUrl?: string }): string {
  return (request.originalUrl ?? request.url ?? '/').split('?')[0] as string
}
