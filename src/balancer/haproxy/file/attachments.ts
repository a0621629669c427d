import { memoize } from '../../../base/tools/index.ts'
import { ORDERED_LIST } from '../config/config.ts'
import type { Structure } from './config-structure.ts'

/** A file that the configuration names, and what HAProxy uses it for. */
export interface Reference {
  /** HAProxy loads `other` files (error pages, CA files, lists) only at a reload. */
  readonly kind: 'map' | 'acl' | 'certificate' | 'other'
  readonly path: string
}

/**
 * The content of a file. In an ACL, each key in `entries` is a pattern, and its value is empty.
 */
export type Attachment =
  | { readonly kind: 'map' | 'acl'; readonly entries: ReadonlyMap<string, string> }
  | { readonly kind: 'other'; readonly digest: string }
  | Certificate

export interface Certificate {
  readonly kind: 'certificate'
  /** For example `ab12`, or `ab12 +2` if the file also has two issuers' certificates. */
  readonly fingerprint: string
  /** The digest of the whole file. HAProxy does not show it. */
  readonly digest?: string | undefined
  /** The certificate's validity, in ms since 1970. It is set only if the certificate was read from its file. */
  readonly validity?: { readonly startsAtMs: number; readonly endsAtMs: number }
  /** The names by which HAProxy chooses it, in lower case. They are set together with `validity`. */
  readonly domains?: readonly string[]
  /** The expired certificate in the file, if HAProxy gets this one in its place. */
  readonly replaces?: Certificate
  /** The text for `set ssl cert`. Undefined without a private key, which the command needs. */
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
 * The most entries of a map or ACL that are changed by commands. If more entries change, HAProxy is
 * reloaded. That is faster, and changes all entries at once.
 */
const ENTRIES_CHANGED_MAX = 500
/** The size limit of a PEM text: a little less than the 16 300 bytes that HAProxy takes as a payload (bufsize 16 384). */
const PEM_BYTES_MAX = 16_000
/** A word of a command: no space, `;`, backslash, line end or `<<`, which begins a payload. */
const COMMAND_WORD = /^(?!.*<<)[\x21-\x3a\x3c-\x5b\x5d-\x7e]{1,2000}$/
/** The value of a map entry. Unlike a word, it may have spaces or be empty. */
const MAP_VALUE = /^(?!.*<<)[\x20-\x3a\x3c-\x5b\x5d-\x7e]{0,2000}$/
/** Maximum number of files whose changes are noticed. */
const REFERENCES_MAX = 256

/** Matches files that HAProxy reads only at a reload: error pages, lists, Lua programs. */
const OTHER_FILE =
  /(?:^errorfile \d+|^lua-load(?:-per-thread)?| (?:crt-list|errorfile|lf-file|file)) (\S+)/g

/** Matches maps whose entries can be in any order. Commands change only such maps. */
const UNORDERED_MAP = /\bmap(?:_(?:str|ip|int|beg))?(?:_(?:str|ip|int))?\(([^,()\s]+)/g
const ANY_MAP = /\bmap(?:_[a-z]+)*\(([^,()\s]+)/g

const CA_FILE = / (?:ca-file|crl-file|ca-verify-file|ca-sign-file) (\S+)/g

/**
 * Lists the files that a configuration names. A file that is used in two ways, such as map and ACL, gets
 * the kind `other`.
 */
export const references = memoize((structure: Structure): readonly Reference[] => {
  const kinds = new Map<string, Reference['kind']>()
  const bases = basesIn(structure)
  const allLines = structure.flatMap(({ lines, servers }) => [
    ...lines,
    // Thousands of servers differ only in these two settings.
    ...new Set(servers.map(({ rest }) => `server ${rest}`.replaceAll(/ (?:id|track) \S+/g, ''))),
  ])
  for (const line of new Set(allLines))
    for (const { kind, path } of referencesIn(line, bases)) {
      if (!path.startsWith('/') || kinds.size >= REFERENCES_MAX) continue
      const known = kinds.get(path)
      kinds.set(path, known === undefined || known === kind ? kind : 'other')
    }
  return [...kinds].map(([path, kind]) => ({ path, kind }))
})

function* referencesIn(line: string, bases: Bases): Generator<Reference> {
  const unordered = new Set([...line.matchAll(UNORDERED_MAP)].map(([, path]) => path))
  for (const [, path = ''] of line.matchAll(ANY_MAP))
    yield { kind: unordered.has(path) ? 'map' : 'other', path }
  for (const [, path = ''] of line.matchAll(/ -f (\S+)/g)) yield { kind: 'acl', path }
  for (const [, path = ''] of line.matchAll(OTHER_FILE))
    if (!ORDERED_LIST.test(path)) yield { kind: 'other', path }
  for (const [, path = ''] of line.matchAll(CA_FILE))
    yield { kind: 'other', path: fullPath(bases.ca, path) }
  const [keyword = ''] = line.split(' ', 1)
  if (!['bind', 'server', 'default-server'].includes(keyword)) return
  // Muster changes the certificates of `bind` lines by commands, and all others by a reload.
  const kind = keyword === 'bind' ? 'certificate' : 'other'
  for (const [, path = ''] of line.matchAll(/ crt (\S+)/g))
    yield { kind, path: fullPath(bases.crt, path) }
}

/** The settings `crt-base` and `ca-base`: the directories of files with a relative path. */
interface Bases {
  readonly crt: string | undefined
  readonly ca: string | undefined
}

function basesIn(structure: Structure): Bases {
  const lines = structure
    .filter(({ title }) => title.startsWith('global'))
    .flatMap(section => section.lines)
  const last = (keyword: string) =>
    lines.findLast(line => line.startsWith(keyword))?.slice(keyword.length)
  return { crt: last('crt-base '), ca: last('ca-base ') }
}

/** Returns the path that commands use for the file. */
function fullPath(base: string | undefined, path: string): string {
  return base === undefined || path.startsWith('/') ? path : `${base}/${path}`
}

/**
 * Parses a map (each line has a key and a value) or an ACL (each line is a pattern).
 * @returns undefined if commands cannot change the file, because the order of lines matters
 * (a key occurs twice), or because HAProxy's socket does not accept one of the lines
 */
export function parseEntries(kind: 'map' | 'acl', text: string): Attachment | undefined {
  const entries = new Map<string, string>()
  for (const raw of text.split('\n')) {
    const line = raw.replace(/^[ \t]+|[ \t\r]+$/g, '') // HAProxy removes the same blanks
    if (line === '' || line.startsWith('#')) continue
    const key = kind === 'map' ? line.replace(/[ \t].*$/s, '') : line
    const value = line.slice(key.length).replace(/^[ \t]+/, '')
    if (entries.has(key) || !COMMAND_WORD.test(key) || !MAP_VALUE.test(value)) return undefined
    entries.set(key, value)
  }
  return { kind, entries }
}

/** Tells whether a path is safe as one word of a command for HAProxy's socket. */
export function fitsInCommand(path: string): boolean {
  return COMMAND_WORD.test(path)
}

/** Reads the response to `show map`, `show acl` or `show ssl cert`. Undefined if it is unusable. */
export function parseShown(kind: 'map' | 'acl' | 'certificate', reply: string): Attachment | undefined {
  if (kind === 'certificate') {
    const sha1 = /^SHA1 FingerPrint: ([0-9A-F:]+)/im.exec(reply)?.[1]
    const issuers = [...reply.matchAll(/^Chain Subject: /gm)].length
    if (sha1 === undefined) return undefined
    return { kind, fingerprint: fingerprintOf(sha1, issuers), pem: undefined }
  }
  const rows = reply.split('\n').filter(row => /^0x[0-9a-f]+ /.test(row))
  if (rows.length === 0 && reply.trim() !== '') return undefined // an error message
  return parseEntries(kind, rows.map(row => row.replace(/^0x[0-9a-f]+ /, '')).join('\n'))
}

/** Returns a text to compare certificates: the SHA-1 in lower case, and the number of issuers in the chain. */
export function fingerprintOf(sha1: string, issuers: number): string {
  return sha1.replaceAll(':', '').toLowerCase() + (issuers === 0 ? '' : ` +${issuers}`)
}

/**
 * Adds to each certificate in `shown` the digest of the file that it was loaded from. HAProxy itself
 * shows only the fingerprint.
 * @param lastRead the files as HAProxy last read them
 */
export function withDigests(shown: Attachments, lastRead: Attachments): Attachments {
  const completed = new Map(shown)
  for (const [path, running] of shown) {
    const file = lastRead.get(path)
    if (running.kind !== 'certificate' || file?.kind !== 'certificate') continue
    if (isLoadedFrom(running, file)) completed.set(path, { ...running, digest: file.digest })
  }
  return completed
}

/**
 * Tells whether HAProxy has loaded a certificate from this file. It compares their fingerprints, and
 * allows additional issuers in HAProxy's copy (`issuers-chain-path`).
 */
function isLoadedFrom(running: Certificate, file: Certificate): boolean {
  const { fingerprint } = file
  return running.fingerprint === fingerprint || running.fingerprint.startsWith(`${fingerprint} +`)
}

/**
 * Finds the commands that change the running content into the wanted content, and the reasons
 * for a reload if commands are not enough.
 * @param takesPayload whether HAProxy's socket takes commands with several lines
 */
export function attachmentChanges(
  running: Attachments,
  wanted: Attachments,
  takesPayload = true,
): { readonly commands: AttachmentCommand[]; readonly reasons: string[] } {
  const commands: AttachmentCommand[] = []
  const reasons: string[] = []
  for (const [path, want] of wanted) {
    const have = running.get(path)
    if (have === undefined) continue // HAProxy does not show the file, or does not use it yet
    const change = attachmentChange(path, have, want, takesPayload)
    if (typeof change === 'string') reasons.push(change)
    else commands.push(...change)
  }
  return { commands, reasons }
}

type ReloadReason = string

function attachmentChange(
  path: string,
  have: Attachment,
  want: Attachment,
  takesPayload: boolean,
): AttachmentCommand[] | ReloadReason {
  if (have.kind === 'certificate' && want.kind === 'certificate')
    return certificateChange(path, have, want, takesPayload)
  if ('entries' in have && 'entries' in want && have.kind === want.kind) {
    const commands = entryChanges(want.kind, path, have.entries, want.entries)
    return commands.length > ENTRIES_CHANGED_MAX
      ? `${path}: ${commands.length} entries changed`
      : commands
  }
  const isSame = have.kind === 'other' && want.kind === 'other' && have.digest === want.digest
  return isSame ? [] : `${path}: changed`
}

function certificateChange(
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
  // An empty line would end the payload.
  return [
    { kind: 'set ssl cert', path, pem: pem.replace(/\r/g, '').replace(/\n[ \t]*\n/g, '\n') },
    { kind: 'commit ssl cert', path },
  ]
}

/**
 * Returns the commands that change the entries of a map or an ACL. New entries are added before old
 * entries are deleted, because requests can arrive between two commands.
 */
function entryChanges(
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
