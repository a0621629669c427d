import type { Clock } from '../../../base/tools/index.ts'
import {
  parseAttachedFile,
  readAttachedFiles,
  readListedCertificates,
} from '../drivers/config-files.ts'
import type { HaproxyControl } from '../drivers/haproxy-control.ts'
import {
  type Attachment,
  type AttachmentCommand,
  planAttachmentChanges,
  type Attachments,
  listReferences,
  withCertificateDigests,
} from '../file/attachments.ts'
import type { ConfigStructure } from '../file/config-structure.ts'
import {
  findReplacementCertificate,
  hasExpired,
  replaceExpiredCertificates,
} from '../file/expired-certificates.ts'
import type { Observation } from '../plan/change.ts'

const CHECK_SPACING_MS = 10_000
const NO_FILES: Attachments = new Map()

/** Watches the files that HAProxy's configuration refers to: maps, ACLs and certificates. */
export class AttachedFiles {
  readonly #control: HaproxyControl
  readonly #clock: Clock
  /**
   * The contents of the files as HAProxy last loaded them, either from disk or through runtime
   * commands.
   */
  #loaded: Attachments | undefined
  /**
   * The certificates that Muster ordered through ACME. Undefined until they are first needed or
   * `setAcmeCertificates` is called.
   */
  #ordered: Attachments | undefined
  readonly #orderedList: () => string | undefined
  #checkedWorkerPid: number | undefined
  #hasNoFiles = false
  #nextCheckMs = Number.NEGATIVE_INFINITY

  /** @param orderedList Returns the path of the `crt-list` that contains the ACME certificates. */
  constructor(control: HaproxyControl, clock: Clock, orderedList: () => string | undefined) {
    this.#orderedList = orderedList
    this.#control = control
    this.#clock = clock
  }

  /**
   * The certificates in the files that HAProxy has loaded. Undefined until their files have been read.
   */
  get certificates(): { path: string; startsAtMs: number; endsAtMs: number }[] | undefined {
    if (this.#loaded === undefined) return this.#hasNoFiles ? [] : undefined
    return [...this.#loaded].flatMap(([path, file]) => {
      const validity = file.kind === 'certificate' && (file.replaces ?? file).validity
      return validity ? [{ path, ...validity }] : []
    })
  }

  /**
   * Returns two versions of the contents of the files that `config` refers to: `attachments` is what
   * HAProxy has loaded, and `wantedAttachments` is what it should have. Both are empty unless a check
   * is due.
   * @param rereadsFiles If true, `wantedAttachments` is read from disk. Otherwise the last loaded
   *   contents are used.
   */
  async observe(
    config: ConfigStructure,
    rereadsFiles: boolean,
  ): Promise<Pick<Observation, 'attachments' | 'wantedAttachments'>> {
    const nowMs = this.#clock.nowMs()
    const { workerPid } = this.#control
    // In the running HAProxy, Muster replaces the user's expired certificates with ACME certificates. A
    // new worker process reads the user's files again, so these replacements are lost.
    const hasLostReplacements =
      workerPid !== this.#checkedWorkerPid && this.#hasExpiredCertificate(this.#loaded)
    this.#checkedWorkerPid = workerPid
    const isDue = rereadsFiles || hasLostReplacements || nowMs >= this.#nextCheckMs
    const named = isDue ? listReferences(config) : []
    if (isDue) this.#nextCheckMs = nowMs + CHECK_SPACING_MS
    if (isDue) this.#hasNoFiles = named.length === 0
    if (isDue && named.length === 0) this.#loaded = undefined
    if (named.length === 0) return { attachments: NO_FILES, wantedAttachments: NO_FILES }
    const loaded = (this.#loaded ??= await this.#withExpiredCertificatesReplaced(
      await readAttachedFiles(named),
    ))
    const wantedAttachments = rereadsFiles
      ? await this.#withExpiredCertificatesReplaced(await readAttachedFiles(named))
      : loaded
    const shown = await this.#control.readLoadedAttachments(
      [...wantedAttachments].map(([path, { kind }]) => ({ path, kind })),
    )
    // HAProxy can't report the contents of files of kind `other`, so take their contents from `loaded`.
    const hidden = [...loaded].filter(
      ([path, { kind }]) => kind === 'other' || wantedAttachments.get(path)?.kind === 'other',
    )
    return {
      attachments: new Map([...hidden, ...withCertificateDigests(shown, loaded)]),
      wantedAttachments,
    }
  }

  /**
   * Records that runtime commands have loaded these files into HAProxy. Pass the `wantedAttachments`
   * that `observe` returned.
   */
  markLoaded(wantedAttachments: Attachments): void {
    if (wantedAttachments.size > 0) this.#loaded = wantedAttachments // empty if no check was due
  }

  /**
   * Sends HAProxy new contents for some files through runtime commands, without reading the disk or
   * checking other files.
   * @param texts Maps each path to its new contents. Paths that the configuration doesn't refer to are
   *   ignored.
   * @returns The commands that were sent, or undefined if nothing was sent because the change needs a
   *   reload.
   * @throws RuntimeSocketError or UnknownReplyError.
   */
  async sendFileContents(texts: ReadonlyMap<string, string>): Promise<AttachmentCommand[] | undefined> {
    const control = this.#control
    const named = listReferences(control.loaded).filter(({ path }) => texts.has(path))
    const wanted = new Map(
      named.map(({ kind, path }) => [path, parseAttachedFile(kind, texts.get(path) ?? '')]),
    )
    const { commands, reasons } = planAttachmentChanges(
      await control.readLoadedAttachments(named),
      wanted,
      control.takesPayload,
    )
    if (reasons.length > 0) return undefined
    await control.send(commands)
    this.#loaded &&= new Map([...this.#loaded, ...wanted])
    return commands
  }

  /**
   * Reads the files that `config` refers to, and records their contents as loaded. Call this after a
   * reload.
   */
  async recordFilesAsLoaded(config: ConfigStructure): Promise<void> {
    this.#loaded = await readAttachedFiles(listReferences(config))
  }

  /**
   * Records the certificates that Muster ordered through ACME.
   * @param pems The PEM contents of each certificate, by path.
   * @returns The certificates that HAProxy should load. An expired certificate is omitted if it could
   *   take precedence over a valid certificate that the user supplied.
   */
  setAcmeCertificates(pems: ReadonlyMap<string, string>): ReadonlyMap<string, string> {
    const known = this.#ordered
    const parse = (path: string, pem: string) => {
      const former = known?.get(path)
      return former?.kind === 'certificate' && former.pem === pem
        ? former
        : parseAttachedFile('certificate', pem)
    }
    const ordered = new Map([...pems].map(([path, pem]) => [path, parse(path, pem)]))
    this.#ordered = ordered
    const nowMs = this.#clock.wallMs()
    const loadedFiles = this.#loaded ?? NO_FILES
    return new Map(
      [...pems].filter(([path]) => !findReplacementCertificate(ordered.get(path), loadedFiles, nowMs)),
    )
  }

  /**
   * Replaces each expired user-supplied certificate in the running HAProxy with a valid ACME
   * certificate, if there is one. The files on disk don't change.
   * @returns The commands that were sent.
   * @throws RuntimeSocketError or UnknownReplyError, in which case the next check by `observe` finds
   *   the difference.
   */
  async swapOutExpiredCertificates(): Promise<AttachmentCommand[]> {
    const before = this.#loaded
    if (before === undefined || !this.#hasExpiredCertificate(before)) return []
    const wanted = await this.#withExpiredCertificatesReplaced(before)
    this.#loaded = wanted
    const changed = [...wanted].filter(
      ([path, file]) => getCertificatePem(file) !== getCertificatePem(before.get(path)),
    )
    if (changed.length === 0) return []
    const shown = await this.#control.readLoadedAttachments(
      changed.map(([path, { kind }]) => ({ path, kind })),
    )
    const { commands } = planAttachmentChanges(shown, wanted)
    await this.#control.send(commands)
    return commands
  }

  async #withExpiredCertificatesReplaced(files: Attachments): Promise<Attachments> {
    const list = this.#orderedList()
    // An expired certificate can only be replaced if HAProxy accepts the new one as the payload of a
    // runtime command. A reload wouldn't work, because it would read the user's expired file again.
    if (list === undefined || !this.#control.takesPayload || !this.#hasExpiredCertificate(files))
      return files
    this.#ordered ??= await readListedCertificates(list)
    return replaceExpiredCertificates(files, this.#ordered, this.#clock.wallMs())
  }

  #hasExpiredCertificate(files = NO_FILES): boolean {
    const nowMs = this.#clock.wallMs()
    return [...files.values()].some(file => hasExpired(file, nowMs))
  }
}

function getCertificatePem(file: Attachment | undefined): string | undefined {
  return file?.kind === 'certificate' ? file.pem : undefined
}
