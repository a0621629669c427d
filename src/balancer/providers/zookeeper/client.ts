/**
 * Implements the ZooKeeper calls that Muster needs. It only uses calls that already exist in ZooKeeper
 * 3.4, which rules out persistent watches.
 */
import { type Deps, quoteLine } from '../../../base/tools/index.ts'
import type { RemoteAddress } from '../../../base/outbound/index.ts'
import type { RegistryAccess } from '../provider.ts'
import type { JuteField, FrameReader } from './codec.ts'
import { type Ensemble, readEnsembleSettings } from './connection.ts'
import { type ZooKeeperReply, Session } from './drivers/session.ts'

const OP = { create: 1, delete: 2, exists: 3, getData: 4, setData: 5, getChildren: 8, multi: 14 }
const CODE = { ok: 0, noNode: -101, noAuth: -102, nodeExists: -110 }
const PROBLEMS: Readonly<Record<number, string>> = {
  [-8]: 'the path is invalid',
  [-101]: 'a node is missing',
  [-108]: 'its parent is ephemeral',
  [-110]: 'it already exists',
  [-111]: 'it has children',
  [-112]: 'the session has expired',
  [-115]: 'the login was refused',
  [-124]: 'the server requires an authentication method that Muster does not support, such as SASL',
  [-125]: 'a quota was exceeded',
}
const ANY_VERSION = -1
const MODE = { persistent: 0, ephemeral: 1 }
/**
 * ZooKeeper ACLs in wire form: the number of entries, then permissions, scheme and ID for each entry. 31
 * means all permissions, and 1 means read only.
 */
const OPEN_ACL = [1, 31, 'world', 'anyone']
const OWNER_ACL = [2, 31, 'auth', '', 1, 'world', 'anyone']

/** Thrown if the session lacks the permission for an operation. The session itself is still usable. */
export class NoAuthError extends Error {}

interface OpenOptions {
  readonly timeoutMs: number
  /**
   * Called with the path of each watch that fires. If this callback is set, every read sets a one-time
   * watch.
   */
  readonly onEvent?: (path: string) => void
  /** Aborts only the attempt to connect, and not the session that results from it. */
  readonly signal: AbortSignal
}

/** Opens ZooKeeper sessions. Each attempt uses the next of the configured addresses. */
export class ZooKeeperConnector {
  readonly #context: Deps & RegistryAccess
  #turn = 0

  constructor(context: Deps & RegistryAccess) {
    this.#context = context
  }

  /**
   * Opens a session and logs in, trying each configured address at most once.
   * @throws the error of the last attempt, which has a message for the operator
   */
  async open({ timeoutMs, onEvent, signal }: OpenOptions): Promise<ZooKeeperClient> {
    const ensemble = await readEnsembleSettings(this.#context)
    const { endpoints, tls, chroot } = ensemble
    for (let left = endpoints.length; ; left--) {
      const session = await Session.connect({
        clock: this.#context.clock,
        endpoint: endpoints[this.#turn++ % endpoints.length] as RemoteAddress,
        tls,
        timeoutMs,
        onEvent: path => onEvent?.(path.slice(chroot.length)),
      })
      const close = () => session.close()
      signal.addEventListener('abort', close)
      try {
        signal.throwIfAborted()
        await session.start()
        const client = new ZooKeeperClient(session, ensemble, onEvent !== undefined)
        await client.logIn()
        return client
      } catch (failure) {
        close()
        if (left <= 1 || signal.aborted) throw failure
      } finally {
        signal.removeEventListener('abort', close)
      }
    }
  }
}

/**
 * Reads and writes ZooKeeper nodes in one session. Callers give paths without the chroot. Each error has
 * a message for the operator.
 */
export class ZooKeeperClient {
  readonly session: Session
  readonly #ensemble: Ensemble
  readonly #watches: boolean

  constructor(session: Session, ensemble: Ensemble, watches: boolean) {
    this.session = session
    this.#ensemble = ensemble
    this.#watches = watches
  }

  async logIn(): Promise<void> {
    const { login, secret } = this.#ensemble
    if (login !== undefined) this.#assertOk(await this.session.logIn(login, secret), 'READ', '/')
  }

  /**
   * Lists the children of a node.
   * @returns undefined if the node does not exist. In that case, a watch fires when the node is
   *   created.
   */
  async listChildren(path: string): Promise<string[] | undefined> {
    for (;;) {
      const names = await this.#read(OP.getChildren, path, body => body.readStrings())
      // `getChildren` sets no watch on a missing node, but `exists` does.
      if (names !== undefined || !(await this.#read(OP.exists, path, () => true))) return names
    }
  }

  /**
   * Reads a node's data. `isOwn` is true if the node is an ephemeral node of this session.
   * @returns undefined if the node does not exist
   */
  readData(path: string): Promise<{ data: Buffer; isOwn: boolean } | undefined> {
    return this.#read(OP.getData, path, body => ({
      data: body.readBytes(),
      isOwn: body.readEphemeralOwner() === this.session.id,
    }))
  }

  /** Creates a persistent node, and all its missing parents, including the chroot. */
  async createParents(path: string): Promise<void> {
    let parent = ''
    for (const name of this.#withChroot(path).split('/').slice(1)) {
      const fullPath = `${parent}/${name}`
      // Check for the node first, because a user without the CREATE permission gets NoAuth even if the
      // node already exists.
      if ((await this.#requestResultCode(OP.exists, [fullPath, false])) === CODE.noNode) {
        const code = await this.#requestResultCode(OP.create, [
          fullPath,
          '',
          ...this.#chooseAcl(),
          MODE.persistent,
        ])
        if (code !== CODE.nodeExists) this.#assertOk(code, 'CREATE', parent || '/')
      }
      parent = fullPath
    }
  }

  async createEphemeral(path: string, data: string): Promise<void> {
    const code = await this.#requestResultCode(OP.create, [
      this.#withChroot(path),
      data,
      ...this.#chooseAcl(),
      MODE.ephemeral,
    ])
    this.#assertOk(code, 'CREATE', this.#fullParentPath(path))
  }

  /**
   * Replaces another session's ephemeral node with a node that belongs to this session. The delete and
   * the create run in one transaction, so readers never see the node missing.
   */
  async replaceEphemeral(path: string, data: string): Promise<void> {
    const step = (op: number, ...fields: JuteField[]) => [
      op,
      false,
      -1,
      this.#withChroot(path),
      ...fields,
    ]
    const steps = [
      ...step(OP.delete, ANY_VERSION),
      ...step(OP.create, data, ...this.#chooseAcl(), MODE.ephemeral),
    ]
    const code = await this.session.sendRequest(OP.multi, [...steps, -1, true, -1], parseMultiResult)
    this.#assertOk(code, 'DELETE and CREATE', this.#fullParentPath(path))
  }

  async setData(path: string, data: string): Promise<void> {
    const fullPath = this.#withChroot(path)
    this.#assertOk(
      await this.#requestResultCode(OP.setData, [fullPath, data, ANY_VERSION]),
      'WRITE',
      fullPath,
    )
  }

  async delete(path: string): Promise<void> {
    const code = await this.#requestResultCode(OP.delete, [this.#withChroot(path), ANY_VERSION])
    if (code !== CODE.noNode) this.#assertOk(code, 'DELETE', this.#fullParentPath(path))
  }

  async #read<T>(op: number, path: string, read: (body: FrameReader) => T): Promise<T | undefined> {
    const fullPath = this.#withChroot(path)
    const { code, value } = await this.session.sendRequest(
      op,
      [fullPath, this.#watches],
      ({ code, body }) => ({
        code,
        value: code === CODE.ok ? read(body) : undefined,
      }),
    )
    if (code !== CODE.noNode) this.#assertOk(code, 'READ', fullPath)
    return value
  }

  #requestResultCode(op: number, fields: readonly JuteField[]): Promise<number> {
    return this.session.sendRequest(op, fields, ({ code }) => code)
  }

  #assertOk(code: number, permission: string, fullPath: string): void {
    if (code === CODE.ok) return
    const path = quoteLine(fullPath)
    if (code !== CODE.noAuth)
      throw new Error(
        `ZooKeeper refused ${permission} on ${path}: ${PROBLEMS[code] ?? `error ${code}`}`,
      )
    const user = this.#ensemble.login?.user
    throw new NoAuthError(
      user === undefined
        ? `Muster lacks the ${permission} permission on ${path} (see providers.zookeeper.user)`
        : `the user ${user} lacks the ${permission} permission on ${path}, or its password is wrong`,
    )
  }

  #chooseAcl(): readonly JuteField[] {
    return this.#ensemble.login === undefined ? OPEN_ACL : OWNER_ACL
  }

  #withChroot(path: string): string {
    return this.#ensemble.chroot + path
  }

  #fullParentPath(path: string): string {
    return this.#withChroot(path.slice(0, path.lastIndexOf('/')))
  }
}

/**
 * Returns the result code of a `multi` transaction. If the transaction failed, each step in the reply
 * has the type -1, followed by that step's error code.
 */
function parseMultiResult({ code, body }: ZooKeeperReply): number {
  if (code !== CODE.ok) return code
  for (;;) {
    const type = body.readInt()
    const isDone = body.readBoolean()
    body.readInt() // the header's error code
    if (type !== -1 || isDone) return CODE.ok
    const stepCode = body.readInt()
    if (stepCode !== CODE.ok) return stepCode
  }
}
