import { memoize } from '../../../base/tools/index.ts'
import { ACME_LIST_PATTERN } from '../config/config.ts'
import type { ConfigStructure } from './config-structure.ts'

/** A file that HAProxy's configuration refers to, and what HAProxy uses it for. */
export interface FileReference {
  /** HAProxy loads `other` files (error pages, CA files, lists) only at a reload. */
  readonly kind: 'map' | 'acl' | 'certificate' | 'other'
  readonly path: string
}

/**
 * The parsed content of a file that HAProxy's configuration refers to. For an ACL, each key in
 * `entries` is a pattern, and its value is empty.
 */
export type Attachment =
  | { readonly kind: 'map' | 'acl'; readonly entries: ReadonlyMap<string, string> }
  | { readonly kind: 'other'; readonly digest: string }
  | Certificate

export interface Certificate {
  readonly kind: 'certificate'
  /** For example `ab12`, or `ab12 +2` if the file also contains two issuer certificates. */
  readonly fingerprint: string
  /**
   * The digest of the whole file. It is missing if the certificate was read from HAProxy, which doesn't
   * report a digest.
   */
  readonly digest?: string | undefined
  /**
   * The certificate's validity period, in milliseconds since 1970. Only set if the certificate was read
   * from its file.
   */
  readonly validity?: { readonly startsAtMs: number; readonly endsAtMs: number }
  /**
   * The domains for which HAProxy chooses this certificate, in lowercase. Only set if `validity` is
   * set.
   */
  readonly domains?: readonly string[]
  /**
   * The expired certificate that this certificate replaces in HAProxy. The file on disk still contains
   * the expired one. Undefined if this certificate isn't a substitute.
   */
  readonly replaces?: Certificate
  /**
   * The PEM text for `set ssl cert`. Undefined if the file has no private key, because the command
   * needs one.
   */
  readonly pem: string | undefined
}

/** Maps the path of each file to its content. */
export type Attachments = ReadonlyMap<string, Attachment>

/** A command for HAProxy's socket that changes a loaded file without a reload. */
export type AttachmentCommand =
  | {
      readonly kind: 'add map' | 'set map'
      readonly path: string
      readonly key: string
      readonly value: string
    }
  | { readonly kind: 'add acl' | 'del acl' | 'del map'; readonly path: string; readonly key: string }
  | { readonly kind: 'set ssl cert'; readonly path: string; readonly pem: string }
  | { readonly kind: 'new ssl cert' | 'commit ssl cert' | 'del ssl cert'; readonly path: string }
  | {
      readonly kind: 'add ssl crt-list' | 'del ssl crt-list'
      readonly path: string
      readonly list: string
    }

/**
 * The maximum number of map or ACL entries to change with runtime commands. If more entries change,
 * HAProxy is reloaded instead, which is faster and changes all entries at once.
 */
const ENTRIES_CHANGED_MAX = 500
/**
 * The size limit for a PEM text. It is slightly less than the 16,300 bytes that HAProxy accepts as a
 * payload (with a bufsize of 16,384).
 */
const PEM_BYTES_MAX = 16_000
/**
 * Matches a string that is safe to use as one word of a runtime command. It must not contain a space,
 * `;`, a backslash, a line break, or `<<`, which starts a payload.
 */
const COMMAND_WORD = /^(?!.*<<)[\x21-\x3a\x3c-\x5b\x5d-\x7e]{1,2000}$/
/** Matches the value of a map entry. Unlike a `COMMAND_WORD`, it may contain spaces or be empty. */
const MAP_VALUE = /^(?!.*<<)[\x20-\x3a\x3c-\x5b\x5d-\x7e]{0,2000}$/
/** The maximum number of referenced files that are checked for changes. */
const REFERENCES_MAX = 256

/** Matches files that HAProxy reads only at a reload: error pages, lists, Lua programs. */
const OTHER_FILE =
  /(?:^errorfile \d+|^lua-load(?:-per-thread)?| (?:crt-list|errorfile|lf-file|file)) (\S+)/g

/**
 * Matches the maps in which the order of entries doesn't matter. Only these maps are updated with
 * runtime commands.
 */
const UNORDERED_MAP = /\bmap(?:_(?:str|ip|int|beg))?(?:_(?:str|ip|int))?\(([^,()\s]+)/g
const ANY_MAP = /\bmap(?:_[a-z]+)*\(([^,()\s]+)/g

const CA_FILE = / (?:ca-file|crl-file|ca-verify-file|ca-sign-file) (\S+)/g

/**
 * Lists the files that a configuration refers to. A file that is used in two ways, for example as both
 * a map and an ACL, gets the kind `other`.
 */
export const listReferences = memoize((structure: ConfigStructure): readonly FileReference[] => {
  const kinds = new Map<string, FileReference['kind']>()
  const bases = findBaseDirectories(structure)
  const allLines = structure.flatMap(({ lines, servers }) => [
    ...lines,
    // Remove `id` and `track` before deduplicating, because thousands of server lines can differ in
    // only these two settings.
    ...new Set(servers.map(({ rest }) => `server ${rest}`.replaceAll(/ (?:id|track) \S+/g, ''))),
  ])
  for (const line of new Set(allLines))
    for (const { kind, path } of findReferencesInLine(line, bases)) {
      if (!path.startsWith('/') || kinds.size >= REFERENCES_MAX) continue
      const known = kinds.get(path)
      kinds.set(path, known === undefined || known === kind ? kind : 'other')
    }
  return [...kinds].map(([path, kind]) => ({ path, kind }))
})

function* findReferencesInLine(line: string, bases: BaseDirectories): Generator<FileReference> {
  const unordered = new Set([...line.matchAll(UNORDERED_MAP)].map(([, path]) => path))
  for (const [, path = ''] of line.matchAll(ANY_MAP))
    yield { kind: unordered.has(path) ? 'map' : 'other', path }
  for (const [, path = ''] of line.matchAll(/ -f (\S+)/g)) yield { kind: 'acl', path }
  for (const [, path = ''] of line.matchAll(OTHER_FILE))
    if (!ACME_LIST_PATTERN.test(path)) yield { kind: 'other', path }
  for (const [, path = ''] of line.matchAll(CA_FILE))
    yield { kind: 'other', path: fullPath(bases.ca, path) }
  const [keyword = ''] = line.split(' ', 1)
  if (!['bind', 'server', 'default-server'].includes(keyword)) return
  // Muster updates the certificates of `bind` lines with runtime commands, and all other certificates
  // with a reload.
  const kind = keyword === 'bind' ? 'certificate' : 'other'
  for (const [, path = ''] of line.matchAll(/ crt (\S+)/g))
    yield { kind, path: fullPath(bases.crt, path) }
}

/** HAProxy's `crt-base` and `ca-base` settings, which are the base directories for relative paths. */
interface BaseDirectories {
  readonly crt: string | undefined
  readonly ca: string | undefined
}

function findBaseDirectories(structure: ConfigStructure): BaseDirectories {
  const lines = structure
    .filter(({ title }) => title.startsWith('global'))
    .flatMap(section => section.lines)
  const last = (keyword: string) =>
    lines.findLast(line => line.startsWith(keyword))?.slice(keyword.length)
  return { crt: last('crt-base '), ca: last('ca-base ') }
}

/**
 * Resolves a path against a base directory, which gives the name by which runtime commands refer to the
 * file.
 */
function fullPath(base: string | undefined, path: string): string {
  return base === undefined || path.startsWith('/') ? path : `${base}/${path}`
}

/**
 * Parses a map file, in which each line has a key and a value, or an ACL file, in which each line is a
 * pattern.
 * @returns undefined if the file can't be updated with runtime commands, either because a duplicate key
 *   makes the order of lines matter, or because HAProxy's socket wouldn't accept one of the lines
 */
export function parseEntries(kind: 'map' | 'acl', text: string): Attachment | undefined {
  const entries = new Map<string, string>()
  for (const raw of text.split('\n')) {
    const line = raw.replace(/^[ \t]+|[ \t\r]+$/g, '') // HAProxy trims the same whitespace
    if (line === '' || line.startsWith('#')) continue
    const key = kind === 'map' ? line.replace(/[ \t].*$/s, '') : line
    const value = line.slice(key.length).replace(/^[ \t]+/, '')
    if (entries.has(key) || !COMMAND_WORD.test(key) || !MAP_VALUE.test(value)) return undefined
    entries.set(key, value)
  }
  return { kind, entries }
}

/** Returns true if a path is safe to use as one word of a runtime command. */
export function isSafeInRuntimeCommand(path: string): boolean {
  return COMMAND_WORD.test(path)
}

/**
 * Parses the response to `show map`, `show acl` or `show ssl cert`. Returns undefined if the response
 * is unusable.
 */
export function parseShowReply(
  kind: 'map' | 'acl' | 'certificate',
  reply: string,
): Attachment | undefined {
  if (kind === 'certificate') {
    const sha1 = /^SHA1 FingerPrint: ([0-9A-F:]+)/im.exec(reply)?.[1]
    const issuers = [...reply.matchAll(/^Chain Subject: /gm)].length
    if (sha1 === undefined) return undefined
    return { kind, fingerprint: formatFingerprint(sha1, issuers), pem: undefined }
  }
  const rows = reply.split('\n').filter(row => /^0x[0-9a-f]+ /.test(row))
  if (rows.length === 0 && reply.trim() !== '') return undefined // an error message
  return parseEntries(kind, rows.map(row => row.replace(/^0x[0-9a-f]+ /, '')).join('\n'))
}

/**
 * Returns a string by which certificates can be compared. It consists of the SHA-1 fingerprint in
 * lowercase and the number of issuers in the chain.
 */
export function formatFingerprint(sha1: string, issuers: number): string {
  return sha1.replaceAll(':', '').toLowerCase() + (issuers === 0 ? '' : ` +${issuers}`)
}

/**
 * Completes each certificate in `shown` with the digest of the file that it was loaded from, because
 * HAProxy itself only reports the fingerprint.
 * @param lastRead the contents of the files when HAProxy last read them
 */
export function withCertificateDigests(shown: Attachments, lastRead: Attachments): Attachments {
  const completed = new Map(shown)
  for (const [path, running] of shown) {
    const file = lastRead.get(path)
    if (running.kind !== 'certificate' || file?.kind !== 'certificate') continue
    if (isLoadedFrom(running, file)) completed.set(path, { ...running, digest: file.digest })
  }
  return completed
}

/**
 * Returns true if HAProxy's running certificate was loaded from this file. The fingerprints must match,
 * but HAProxy's copy may have additional issuers (from `issuers-chain-path`).
 */
function isLoadedFrom(running: Certificate, file: Certificate): boolean {
  const { fingerprint } = file
  return running.fingerprint === fingerprint || running.fingerprint.startsWith(`${fingerprint} +`)
}

/**
 * Compares the files that HAProxy has loaded with their desired contents. Returns the runtime commands
 * that update them, and a reason for each change that needs a reload instead.
 * @param takesPayload whether HAProxy's socket accepts multi-line commands
 */
export function planAttachmentChanges(
  running: Attachments,
  wanted: Attachments,
  takesPayload = true,
): { readonly commands: AttachmentCommand[]; readonly reasons: string[] } {
  const commands: AttachmentCommand[] = []
  const reasons: string[] = []
  for (const [path, want] of wanted) {
    const have = running.get(path)
    if (have === undefined) continue // HAProxy doesn't report this file, or isn't using it yet
    const change = planFileChange(path, have, want, takesPayload)
    if (typeof change === 'string') reasons.push(change)
    else commands.push(...change)
  }
  return { commands, reasons }
}

type ReloadReason = string

function planFileChange(
  path: string,
  have: Attachment,
  want: Attachment,
  takesPayload: boolean,
): AttachmentCommand[] | ReloadReason {
  if (have.kind === 'certificate' && want.kind === 'certificate')
    return planCertificateChange(path, have, want, takesPayload)
  if ('entries' in have && 'entries' in want && have.kind === want.kind) {
    const commands = planEntryChanges(want.kind, path, have.entries, want.entries)
    return commands.length > ENTRIES_CHANGED_MAX
      ? `${path}: ${commands.length} entries changed`
      : commands
  }
  const isSame = have.kind === 'other' && want.kind === 'other' && have.digest === want.digest
  return isSame ? [] : `${path}: changed`
}

function planCertificateChange(
  path: string,
  have: Certificate,
  want: Certificate,
  takesPayload: boolean,
): AttachmentCommand[] | ReloadReason {
  const isSame = have.digest === undefined ? isLoadedFrom(have, want) : have.digest === want.digest
  if (isSame) return []
  if (!takesPayload)
    return `${path}: certificate changed (a stats socket in the template would avoid the reload)`
  const { pem } = want
  if (pem === undefined || Buffer.byteLength(pem) > PEM_BYTES_MAX) return `${path}: certificate changed`
  // Remove empty lines, because they would end the payload early.
  return [
    { kind: 'set ssl cert', path, pem: pem.replace(/\r/g, '').replace(/\n[ \t]*\n/g, '\n') },
    { kind: 'commit ssl cert', path },
  ]
}

/**
 * Returns the commands that change the entries of a map or an ACL. New entries are added before old
 * entries are deleted, because requests can arrive between two commands.
 */
function planEntryChanges(
  kind: 'map' | 'acl',
  path: string,
  have: ReadonlyMap<string, string>,
  want: ReadonlyMap<string, string>,
): AttachmentCommand[] {
  const commands: AttachmentCommand[] = []
  for (const [key, value] of want) {
    const old = have.get(key)
    if (old === undefined)
      commands.push(
        kind === 'map' ? { kind: 'add map', path, key, value } : { kind: 'add acl', path, key },
      )
    else if (old !== value) commands.push({ kind: 'set map', path, key, value })
  }
  for (const key of have.keys()) if (!want.has(key)) commands.push({ kind: `del ${kind}`, path, key })
  return commands
}
