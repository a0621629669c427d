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
  /** The content that HAProxy last read from the files, or got by commands. */
  #loaded: Attachments | undefined
  #hasNoFiles = false
  #nextCheckMs = Number.NEGATIVE_INFINITY

  constructor(control: HaproxyControl, clock: Clock) {
    this.#control = control
    this.#clock = clock
  }

  /** The certificates that HAProxy has loaded. Undefined before the first look at its files. */
  get certificates(): { path: string; startsAtMs: number; endsAtMs: number }[] | undefined {
    if (this.#loaded === undefined) return this.#hasNoFiles ? [] : undefined
    return [...this.#loaded].flatMap(([path, file]) =>
      file.kind === 'certificate' && file.validity ? [{ path, ...file.validity }] : [],
    )
  }

  /**
   * Returns the files that `config` names: as HAProxy has them now (`attachments`), and as it
   * should have them (`wantedAttachments`). Both are empty unless a check is due.
   * @param rereadsFiles true: `wantedAttachments` are read from the disk. false: as last loaded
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
   * Call this when commands have given HAProxy the `wantedAttachments` that `observe` returned.
   */
  setLoaded(wantedAttachments: Attachments): void {
    if (wantedAttachments.size > 0) this.#loaded = wantedAttachments // empty if no check was due
  }

  /**
   * Gives HAProxy new content for some files, without a look at the disk or at other files.
   * @param texts by path. Paths that the configuration does not name are ignored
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

  /** Call this when HAProxy has loaded this configuration with all its files. */
  async readLoaded(config: Structure): Promise<void> {
    this.#loaded = await readAttachments(references(config))
  }
}
