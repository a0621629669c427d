/**
 * Implements the ZooKeeper calls that Muster needs. It only uses calls that already exist in ZooKeeper
 * 3.4, which rules out persistent watches.
 */
import { type Deps, quoteLine } from '../../../base/tools/index.ts'
import type { RemoteAddress } from '../../../base/outbound/index.ts'
import type { RegistryAccess } from '../provider.ts'
import type { JuteField, Reader } from './codec.ts'
import { type Ensemble, ensembleOf } from './connection.ts'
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
export class Connector {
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
    const ensemble = await ensembleOf(this.#context)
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
    if (login !== undefined) this.#check(await this.session.logIn(login, secret), 'READ', '/')
  }

  /**
   * Lists the children of a node.
   * @returns undefined if the node does not exist. In that case, a watch fires when the node is
   *   created.
   */
  async children(path: string): Promise<string[] | undefined> {
    for (;;) {
      const names = await this.#read(OP.getChildren, path, body => body.texts())
      // `getChildren` sets no watch on a missing node, but `exists` does.
      if (names !== undefined || !(await this.#read(OP.exists, path, () => true))) return names
    }
  }

  /**
   * Reads a node's data. `isOwn` is true if the node is an ephemeral node of this session.
   * @returns undefined if the node does not exist
   */
  data(path: string): Promise<{ data: Buffer; isOwn: boolean } | undefined> {
    return this.#read(OP.getData, path, body => ({
      data: body.bytes(),
      isOwn: body.owner() === this.session.id,
    }))
  }

  /** Creates a persistent node, and all its missing parents, including the chroot. */
  async createParents(path: string): Promise<void> {
    let parent = ''
    for (const name of this.#whole(path).split('/').slice(1)) {
      const whole = `${parent}/${name}`
      // Check for the node first, because a user without the CREATE permission gets NoAuth even if the
      // node already exists.
      if ((await this.#ask(OP.exists, [whole, false])) === CODE.noNode) {
        const code = await this.#ask(OP.create, [whole, '', ...this.#acl(), MODE.persistent])
        if (code !== CODE.nodeExists) this.#check(code, 'CREATE', parent || '/')
      }
      parent = whole
    }
  }

  async createEphemeral(path: string, data: string): Promise<void> {
    const code = await this.#ask(OP.create, [this.#whole(path), data, ...this.#acl(), MODE.ephemeral])
    this.#check(code, 'CREATE', this.#parentOf(path))
  }

  /**
   * Replaces another session's ephemeral node with a node that belongs to this session. The delete and
   * the create run in one transaction, so readers never see the node missing.
   */
  async replaceEphemeral(path: string, data: string): Promise<void> {
    const step = (op: number, ...fields: JuteField[]) => [op, false, -1, this.#whole(path), ...fields]
    const steps = [
      ...step(OP.delete, ANY_VERSION),
      ...step(OP.create, data, ...this.#acl(), MODE.ephemeral),
    ]
    const code = await this.session.ask(OP.multi, [...steps, -1, true, -1], codeOfMulti)
    this.#check(code, 'DELETE and CREATE', this.#parentOf(path))
  }

  async setData(path: string, data: string): Promise<void> {
    const whole = this.#whole(path)
    this.#check(await this.#ask(OP.setData, [whole, data, ANY_VERSION]), 'WRITE', whole)
  }

  async delete(path: string): Promise<void> {
    const code = await this.#ask(OP.delete, [this.#whole(path), ANY_VERSION])
    if (code !== CODE.noNode) this.#check(code, 'DELETE', this.#parentOf(path))
  }

  async #read<T>(op: number, path: string, read: (body: Reader) => T): Promise<T | undefined> {
    const whole = this.#whole(path)
    const { code, value } = await this.session.ask(op, [whole, this.#watches], ({ code, body }) => ({
      code,
      value: code === CODE.ok ? read(body) : undefined,
    }))
    if (code !== CODE.noNode) this.#check(code, 'READ', whole)
    return value
  }

  #ask(op: number, fields: readonly JuteField[]): Promise<number> {
    return this.session.ask(op, fields, ({ code }) => code)
  }

  #check(code: number, right: string, whole: string): void {
    if (code === CODE.ok) return
    const path = quoteLine(whole)
    if (code !== CODE.noAuth)
      throw new Error(`ZooKeeper refused ${right} on ${path}: ${PROBLEMS[code] ?? `error ${code}`}`)
    const user = this.#ensemble.login?.user
    throw new NoAuthError(
      user === undefined
        ? `Muster lacks the ${right} permission on ${path} (see providers.zookeeper.user)`
        : `the user ${user} lacks the ${right} permission on ${path}, or its password is wrong`,
    )
  }

  #acl(): readonly JuteField[] {
    return this.#ensemble.login === undefined ? OPEN_ACL : OWNER_ACL
  }

  #whole(path: string): string {
    return this.#ensemble.chroot + path
  }

  #parentOf(path: string): string {
    return this.#whole(path.slice(0, path.lastIndexOf('/')))
  }
}

/**
 * Returns the result code of a `multi` transaction. If the transaction failed, each step in the reply
 * has the type -1, followed by that step's error code.
 */
function codeOfMulti({ code, body }: ZooKeeperReply): number {
  if (code !== CODE.ok) return code
  for (;;) {
    const [type, isDone] = [body.int(), body.flag(), body.int()]
    if (type !== -1 || isDone) return CODE.ok
    const stepCode = body.int()
    if (stepCode !== CODE.ok) return stepCode
  }
}
