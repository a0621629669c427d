/** Answers other hosts' requests for the files of one application's repositories. A token decides what a host may do. */
import { RefusedError, type RequestOf } from '../../../cluster/api/index.ts'
import type { BackupSettings } from '../schema.ts'
import { Inbox } from './inbox.ts'
import {
  copyKeyOf,
  deriveToken,
  isValidToken,
  listSourceHosts,
  PIECE_TIMEOUT_MS,
  readPiece,
} from './pieces.ts'
import type { Repository } from './repository.ts'
import type { TaskDeps } from './task.ts'

export class FileExchange {
  readonly #repository: Repository
  readonly #settings: BackupSettings | undefined
  readonly #deps: Pick<TaskDeps, 'peers' | 'nodeAt'>

  constructor(
    repository: Repository,
    settings: BackupSettings | undefined,
    deps: Pick<TaskDeps, 'peers' | 'nodeAt'>,
  ) {
    this.#repository = repository
    this.#settings = settings
    this.#deps = deps
  }

  /** @throws RefusedError if the token matches no key, or NotFoundError */
  read({ token, isOutgoing, ...piece }: RequestOf<'GET /internal/backup-file'>) {
    const { paths } = this.#repository
    if (
      this.#settings?.copyHost !== undefined &&
      isValidToken(token, 'pull', copyKeyOf(this.#settings))
    )
      return readPiece(isOutgoing ? paths.outgoing : paths.repository, piece)
    return readPiece(this.#findSender(token).inbox.directory, piece)
  }

  /** @throws RefusedError if the token matches no key, or if the disk is too full */
  async changeInbox({
    application,
    token,
    path,
    isUnlock,
  }: RequestOf<'POST /internal/backup-file'>): Promise<void> {
    const { peers, nodeAt } = this.#deps
    const { ip, key, inbox } = this.#findSender(token)
    if (isUnlock) return inbox.unlock(path)
    const request = { application, token: deriveToken('pull', key), isOutgoing: true }
    await inbox.add(path, piece =>
      peers.ask(
        nodeAt(ip) ?? ip,
        'GET /internal/backup-file',
        { ...request, ...piece },
        { timeoutMs: PIECE_TIMEOUT_MS },
      ),
    )
  }

  #findSender(token: string) {
    const sources = this.#settings ? listSourceHosts(this.#settings) : []
    const sender = sources.find(({ key }) => isValidToken(token, 'push', key))
    if (sender === undefined)
      throw new RefusedError('the token does not match these backups. Deploy again, without --skip')
    return { ...sender, inbox: new Inbox(this.#repository, sender.ip, sender.password) }
  }
}
