import { randomUUID } from 'node:crypto'
import { closeSync, fstatSync, openSync, readFileSync, writeSync } from 'node:fs'
import type { IncomingMessage, ServerResponse } from 'node:http'

/** The path at which a server shows its ledger. */
export const LEDGER_PATH = '/.muster/ledger'

export interface LedgerOptions {
  /**
   * Writes the id of each executed request to this file at once, so that a killed server loses
   * none. Several servers can share the file. Default: the ids are only in memory.
   */
  readonly file?: string
  /**
   * Returns the id of a request. If it returns undefined, the request is not recorded.
   * Default: the header `x-ledger-id`, or the query parameter `id`.
   */
  readonly idOf?: (request: IncomingMessage) => string | undefined
  /**
   * True: the middleware answers `GET /.muster/ledger`, so anybody can read the ids. Default
   * true.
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
   * For servers without middleware: call this after executing a request, before answering it.
   */
  record(id: string): void
  /**
   * Returns all recorded ids, one on each line. The last line of a full ledger is `# full`.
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

/** Opens a ledger. @throws the system's error if the file cannot be opened */
export function openLedger(options: LedgerOptions = {}): ExecutedLedger {
  const { idOf = defaultId, answers = true } = options
  const store = options.file === undefined ? memoryStore() : fileStore(options.file)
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
      if (answers && request.method === 'GET' && pathOf(request) === LEDGER_PATH) {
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
  /** Size in bytes of the ids that the file already has. */
  readonly initialSize: number
  readonly append: (line: string) => void
  readonly text: () => string
  readonly close: () => void
}

function fileStore(path: string): Store {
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

function memoryStore(): Store {
  const lines: string[] = []
  return {
    identity: `memory ${randomUUID()}`,
    initialSize: 0,
    append: line => void lines.push(line),
    text: () => lines.join(''),
    close: () => undefined,
  }
}

function defaultId(request: IncomingMessage): string | undefined {
  const header = request.headers['x-ledger-id']
  if (typeof header === 'string') return header
  return new URLSearchParams(queryOf(request.url ?? '/')).get('id') ?? undefined
}

/** Returns the query of a request target. `new URL()` would throw for `*` and `//`. */
function queryOf(target: string): string {
  const [beforeHash] = target.split('#', 1) as [string]
  const start = beforeHash.indexOf('?')
  return start < 0 ? '' : beforeHash.slice(start + 1)
}

/** Returns the path of a request. Express shortens `url`, but not `originalUrl`. */
function pathOf(request: IncomingMessage & { originalUrl?: string }): string {
  return (request.originalUrl ?? request.url ?? '/').split('?')[0] as string
}
