import { createHash, X509Certificate } from 'node:crypto'
import {
  appendFile,
  chmod,
  constants,
  type FileHandle,
  link as hardLink,
  mkdir,
  open,
  readdir,
  readFile,
  realpath,
  rm,
  symlink,
} from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import {
  hasCode,
  makeDirectory,
  messageOf,
  readTextFileAsync,
  replaceFile,
} from '../../../base/tools/index.ts'
import { chrootPath, luaPath, maintenanceMapPath, workerSocketDirectory } from '../config/config.ts'
import { TemplateError } from '../config/errors.ts'
import {
  type Attachment,
  type Attachments,
  formatFingerprint,
  isSafeInRuntimeCommand,
  parseEntries,
  type FileReference,
} from '../file/attachments.ts'
import { LUA_SCRIPT } from '../file/lua.ts'
import { buildMapFiles } from '../file/domain-maps.ts'

/**
 * The maximum number of bytes to read from one file. To detect changes in a larger file, Muster
 * compares only these first bytes, the size and the mtime.
 */
const BYTES_MAX = 4 << 20
const CERTIFICATES_PER_DIRECTORY_MAX = 256

/**
 * Reads the files that HAProxy's configuration refers to. Unreadable files are skipped, because
 * `haproxy -c` reports them.
 */
export async function readAttachedFiles(references: readonly FileReference[]): Promise<Attachments> {
  const found = await Promise.all(references.map(readReferencedFiles))
  return new Map(found.flat())
}

/**
 * Reads the certificates that are listed in a `crt-list` written by Muster. Unreadable files are
 * skipped.
 */
export async function readListedCertificates(list: string): Promise<Attachments> {
  const paths = (await readFile(list, 'utf8').catch(() => '')).split('\n').filter(path => path !== '')
  return await readAttachedFiles(paths.map(path => ({ kind: 'certificate', path })))
}

/**
 * The flags for opening a file to read it. Without O_NONBLOCK, opening a named pipe could block a
 * Node.js thread forever.
 */
const READ_FLAGS = constants.O_RDONLY | constants.O_NONBLOCK

async function readReferencedFiles({ kind, path }: FileReference): Promise<[string, Attachment][]> {
  try {
    await using file = await open(path, READ_FLAGS)
    const status = await file.stat()
    if (status.isDirectory()) return kind === 'certificate' ? await readCertificateDirectory(path) : []
    if (!status.isFile()) return []
    // If the path can't be used in a runtime command, treat the file as `other`, which means that only
    // a reload updates it.
    const usableKind = isSafeInRuntimeCommand(path) ? kind : 'other'
    return [[path, parseAttachedFile(usableKind, await readLimitedText(file))]]
  } catch {
    return []
  }
}

/**
 * Reads the certificates in a directory. Also records the list of file names, because HAProxy needs a
 * reload when a file is added.
 */
async function readCertificateDirectory(path: string): Promise<[string, Attachment][]> {
  const names = (await readdir(path)).filter(name => !/\.(key|ocsp|sctl|issuer|dh)$/.test(name)).sort()
  const directory = path.replace(/\/+$/, '') // HAProxy reports these paths without a doubled `/`
  const paths = names.slice(0, CERTIFICATES_PER_DIRECTORY_MAX).map(name => `${directory}/${name}`)
  const files = await Promise.all(paths.map(path => readReferencedFiles({ kind: 'certificate', path })))
  return [[path, { kind: 'other', digest: sha256Hex(names.join('\n')) }], ...files.flat()]
}

async function readLimitedText(file: FileHandle): Promise<string> {
  const { size, mtimeMs } = await file.stat()
  const buffer = Buffer.alloc(Math.min(size, BYTES_MAX))
  const { bytesRead } = await file.read(buffer, 0, buffer.length, 0)
  return (
    buffer.subarray(0, bytesRead).toString('latin1') + (size > BYTES_MAX ? `\n${size} ${mtimeMs}` : '')
  )
}

/**
 * Parses a file that HAProxy's configuration refers to. The result has the kind `other` if changes to
 * the file can only be applied by a reload.
 */
export function parseAttachedFile(kind: FileReference['kind'], text: string): Attachment {
  const other: Attachment = { kind: 'other', digest: sha256Hex(text) }
  const isTruncated = text.length > BYTES_MAX // `readLimitedText` appends a line to a truncated file
  if (kind === 'other' || isTruncated) return other
  return (kind === 'certificate' ? parseCertificate(text) : parseEntries(kind, text)) ?? other
}

function parseCertificate(pem: string): Attachment | undefined {
  try {
    const blocks = pem.match(PEM_BLOCK) ?? []
    const [, ...issuers] = blocks.filter(block => CERTIFICATE.test(block))
    const leaf = new X509Certificate(pem)
    const fingerprint = formatFingerprint(leaf.fingerprint, issuers.length)
    const digest = sha256Hex(blocks.join('\n').replace(/[ \t\r]/g, ''))
    const hasKey = /PRIVATE KEY-----/.test(pem) // HAProxy's runtime commands also need the private key
    const validity = { startsAtMs: Date.parse(leaf.validFrom), endsAtMs: Date.parse(leaf.validTo) }
    const names = `${leaf.subjectAltName}\n${leaf.subject}`.match(DOMAIN) ?? []
    const domains = names.map(name => name.toLowerCase())
    return {
      kind: 'certificate',
      fingerprint,
      digest,
      validity,
      domains,
      pem: hasKey ? pem : undefined,
    }
  } catch {
    return undefined // HAProxy itself reports a broken certificate
  }
}

/** Matches the PEM blocks of a certificate file. HAProxy ignores the text between them. */
const PEM_BLOCK = /-----BEGIN [A-Z0-9 ]+-----.*?-----END [A-Z0-9 ]+-----/gs
/** Matches the domains in a certificate's alternative names and subject. */
const DOMAIN = /(?<=\bDNS:|^CN=)[\w*.-]+(?=,|$)/gm
const CERTIFICATE = /^-----BEGIN (?:X509 |TRUSTED )?CERTIFICATE-----/

function sha256Hex(text: string): string {
  return createHash('sha256').update(text).digest('hex')
}

const TEMPLATE_BYTES_MAX = 1 << 20

/**
 * Reads a custom template.
 * @throws TemplateError if the file can't be read or is too large
 */
export async function readTemplate(path: string): Promise<string> {
  try {
    return await readTextFileAsync(path, TEMPLATE_BYTES_MAX)
  } catch (thrown) {
    throw new TemplateError(`cannot read the template ${path}: ${messageOf(thrown)}`, { cause: thrown })
  }
}

/**
 * Creates the directories for HAProxy's sockets and its configuration file.
 * @throws a system error
 */
export async function makeDirectories(runDir: string, configPath: string): Promise<void> {
  await Promise.all([makeRunFiles(runDir), mkdir(dirname(configPath), { recursive: true })])
}

/**
 * Creates the chroot, the Lua script and the map files. HAProxy needs them in order to start, reload or
 * check a configuration.
 * @throws a system error
 */
export async function makeRunFiles(runDir: string): Promise<void> {
  await makeChroot(runDir)
  await writeIfChanged(luaPath({ runDir }), LUA_SCRIPT)
  for (const map of [maintenanceMapPath({ runDir }), ...buildMapFiles('', { runDir }).keys()])
    await appendFile(map, '', { mode: 0o600 })
}

/**
 * Writes HAProxy's map files to the run directory.
 * @param entries the result of `extractMapEntries`
 * @throws a system error
 */
export async function writeMaps(runDir: string, entries: string): Promise<void> {
  for (const [path, text] of buildMapFiles(entries, { runDir })) await writeIfChanged(path, text)
}

/**
 * Replaces a file's content, unless the file already contains this text.
 * @throws a system error
 */
export async function writeIfChanged(path: string, text: string): Promise<void> {
  const current = await readFile(path, 'utf8').catch(() => undefined)
  if (current !== text) await replaceFile(path, text)
}

/**
 * Creates the chroot directory for HAProxy's workers.
 *
 * Workers connect to sockets in `<runDir>/haproxy`. That path is a symlink to the directory with the
 * same path inside the chroot, so a socket's path is valid both inside and outside.
 * @throws a system error
 */
async function makeChroot(runDir: string): Promise<void> {
  const chroot = chrootPath({ runDir })
  const link = workerSocketDirectory({ runDir })
  let directory = chroot
  for (const name of link.split('/')) {
    directory = join(directory, name) // the first name is empty, so this starts at the chroot itself
    await makeDirectory(directory)
    await chmod(directory, 0o755) // the workers' user must be able to reach the sockets, whatever the umask is
  }
  await symlink(`${basename(chroot)}${link}`, link).catch((failure: unknown) => {
    if (!hasCode(failure, 'EEXIST')) throw failure
  })
  await linkSyslog(chroot)
}

/**
 * Makes HAProxy's `log /dev/log` work in the chroot. That needs a hard link, so it fails silently if the
 * socket is on another file system. With systemd, both the socket and the chroot are in /run.
 */
export async function linkSyslog(chroot: string, socket = '/dev/log'): Promise<void> {
  const path = join(chroot, 'dev/log')
  try {
    const source = await realpath(socket)
    await mkdir(dirname(path), { recursive: true })
    await chmod(dirname(path), 0o755)
    await rm(path, { force: true })
    await hardLink(source, path)
  } catch {}
}
