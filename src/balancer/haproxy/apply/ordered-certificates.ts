import { parseAttachedFile } from '../drivers/config-files.ts'
import type { HaproxyControl } from '../drivers/haproxy-control.ts'
import { type AttachmentCommand, planAttachmentChanges } from '../file/attachments.ts'

/**
 * The maximum number of certificates to change or compare in one batch. Batches are kept small because
 * no server can be changed while a batch runs. Changing a certificate takes about 10 ms. More
 * comparisons are allowed because they are quicker, and every certificate has to be compared after each
 * reload.
 */
const STEP_MAX = { changes: 10, comparisons: 50 }

/**
 * Uses runtime commands to add, replace and remove the ACME certificates in the `crt-list` of the
 * current HAProxy worker.
 */
export class OrderedCertificates {
  readonly #control: HaproxyControl
  #workerPid: number | undefined
  /**
   * The PEM contents of each certificate in the worker's `crt-list`, by path. A value is undefined
   * until that certificate has been compared. Without this cache, every pass would send HAProxy 500
   * queries for 500 certificates.
   */
  #listed = new Map<string, string | undefined>()

  constructor(control: HaproxyControl) {
    this.#control = control
  }

  /**
   * Applies one batch of the changes that HAProxy needs in order to have exactly these certificates.
   * @param list The path of the `crt-list`.
   * @param pems The PEM contents of each certificate, by path.
   * @returns The commands that were sent, `done` if nothing differs or HAProxy doesn't use the list, or
   *   `needs-reload` if commands can't make the change.
   * @throws RuntimeSocketError or UnknownReplyError.
   */
  async sendNextBatch(
    list: string,
    pems: ReadonlyMap<string, string>,
  ): Promise<AttachmentCommand[] | 'done' | 'needs-reload'> {
    const control = this.#control
    const { workerPid } = control
    if (workerPid !== this.#workerPid) {
      const paths = await control.readCertificateList(list)
      if (paths === undefined) return 'done'
      this.#listed = new Map(paths.map(path => [path, undefined]))
    }
    const listed = this.#listed
    const due = [...new Set([...pems.keys(), ...listed.keys()])].filter(
      path => !pems.has(path) || pems.get(path) !== listed.get(path),
    )
    const isUnknown = (path: string) =>
      pems.has(path) && listed.has(path) && listed.get(path) === undefined
    const paths = [
      ...due.filter(path => !isUnknown(path)).slice(0, STEP_MAX.changes),
      ...due.filter(isUnknown).slice(0, STEP_MAX.comparisons),
    ]
    this.#workerPid = undefined // if an error follows, the list must be read from HAProxy again
    const shown = await control.readLoadedAttachments(
      paths.map(path => ({ kind: 'certificate', path })),
    )
    const commands: AttachmentCommand[] = []
    for (const path of paths) {
      const pem = pems.get(path)
      if (pem === undefined) {
        commands.push({ kind: 'del ssl crt-list', path, list }, { kind: 'del ssl cert', path })
        continue
      }
      const have = new Map([[path, shown.get(path) ?? NO_CERTIFICATE]])
      const want = new Map([[path, parseAttachedFile('certificate', pem)]])
      const change = planAttachmentChanges(have, want, control.takesPayload)
      if (change.reasons.length > 0) return 'needs-reload'
      if (!shown.has(path)) commands.push({ kind: 'new ssl cert', path })
      commands.push(...change.commands)
      if (!listed.has(path)) commands.push({ kind: 'add ssl crt-list', path, list })
    }
    await control.send(commands)
    for (const path of paths)
      if (pems.has(path)) listed.set(path, pems.get(path))
      else listed.delete(path)
    this.#workerPid = workerPid
    return paths.length === 0 ? 'done' : commands
  }
}

const NO_CERTIFICATE = { kind: 'certificate', fingerprint: '', pem: undefined } as const
