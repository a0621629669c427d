import type { Clock } from '../../../base/tools/index.ts'
import { attachmentOf, readAttachments } from '../drivers/files.ts'
import type { HaproxyControl } from '../drivers/haproxy-control.ts'
import {
  type AttachmentCommand,
  attachmentChanges,
  type Attachments,
  references,
  withDigests,
} from '../file/attachments.ts'
import type { Structure } from '../file/config-structure.ts'
import type { Observation } from '../plan/change.ts'

const CHECK_SPACING_MS = 10_000
const NO_FILES: Attachments = new Map()

/** Watches the files that HAProxy's configuration names: maps, ACLs and certificates. */
export class AttachedFiles {
  readonly #control: HaproxyControl
  readonly #clock: Clock
  /** The content of the files as HAProxy last loaded it: from the disk, or by runtime commands. */
  #loaded: Attachments | undefined
  #hasNoFiles = false
  #nextCheckMs = Number.NEGATIVE_INFINITY

  constructor(control: HaproxyControl, clock: Clock) {
    this.#control = control
    this.#clock = clock
  }

  /** The certificates that HAProxy has loaded. Undefined until their files have been read. */
  get certificates(): { path: string; startsAtMs: number; endsAtMs: number }[] | undefined {
    if (this.#loaded === undefined) return this.#hasNoFiles ? [] : undefined
    return [...this.#loaded].flatMap(([path, file]) =>
      file.kind === 'certificate' && file.validity ? [{ path, ...file.validity }] : [],
    )
  }

  /**
   * Returns the content of the files that `config` names, in two versions. `attachments` is what HAProxy
   * has loaded now. `wantedAttachments` is what it should have. Both are empty unless a check is due.
   * @param rereadsFiles true: read `wantedAttachments` from the disk. false: use the last loaded content
   */
  async observe(
    config: Structure,
    rereadsFiles: boolean,
  ): Promise<Pick<Observation, 'attachments' | 'wantedAttachments'>> {
    const nowMs = this.#clock.nowMs()
    const isDue = rereadsFiles || nowMs >= this.#nextCheckMs
    const named = isDue ? references(config) : []
    if (isDue) this.#nextCheckMs = nowMs + CHECK_SPACING_MS
    if (isDue) this.#hasNoFiles = named.length === 0
    if (isDue && named.length === 0) this.#loaded = undefined
    if (named.length === 0) return { attachments: NO_FILES, wantedAttachments: NO_FILES }
    const loaded = (this.#loaded ??= await readAttachments(named))
    const wantedAttachments = rereadsFiles ? await readAttachments(named) : loaded
    const shown = await this.#control.attachments(
      [...wantedAttachments].map(([path, { kind }]) => ({ path, kind })),
    )
    // HAProxy does not show files of the kind `other`, so their content comes from `loaded`.
    const hidden = [...loaded].filter(
      ([path, { kind }]) => kind === 'other' || wantedAttachments.get(path)?.kind === 'other',
    )
    return { attachments: new Map([...hidden, ...withDigests(shown, loaded)]), wantedAttachments }
  }

  /**
   * Records that runtime commands have loaded these files into HAProxy. Pass the result of `observe`.
   */
  setLoaded(wantedAttachments: Attachments): void {
    if (wantedAttachments.size > 0) this.#loaded = wantedAttachments // empty if no check was due
  }

  /**
   * Gives HAProxy new content for some files, by runtime commands. Does not read the disk, and does not
   * check other files.
   * @param texts maps a path to its new content. Paths that the configuration does not name are ignored
   * @returns the commands that were sent. Undefined: the change needs a reload, and nothing was sent
   * @throws RuntimeSocketError, UnknownReplyError
   */
  async setTexts(texts: ReadonlyMap<string, string>): Promise<AttachmentCommand[] | undefined> {
    const control = this.#control
    const named = references(control.loaded).filter(({ path }) => texts.has(path))
    const wanted = new Map(
      named.map(({ kind, path }) => [path, attachmentOf(kind, texts.get(path) ?? '')]),
    )
    const { commands, reasons } = attachmentChanges(
      await control.attachments(named),
      wanted,
      control.takesPayload,
    )
    if (reasons.length > 0) return undefined
    await control.send(commands)
    this.#loaded &&= new Map([...this.#loaded, ...wanted])
    return commands
  }

  /**
   * Reads the files that `config` names, and records their content as loaded. Call it after a reload.
   */
  async readLoaded(config: Structure): Promise<void> {
    this.#loaded = await readAttachments(references(config))
  }
}
