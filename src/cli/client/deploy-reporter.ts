/** Connects a deploy with the balancers, where people see it and can stop it. */
import { randomUUID } from 'node:crypto'
import { apiRequest, type MemberReport, NotFoundError, type RequestOf } from '../../api/index.ts'
import { sleep, systemClock } from '../../base/index.ts'
import { isBalancer } from '../../cluster/tags/tags.ts'
import { userName } from '../options/user-name.ts'

type DeployProgress = RequestOf<'POST /v1/deploy'>
type Step = Pick<DeployProgress, 'done' | 'total' | 'now' | 'end'>

const REPORT_EVERY_MS = 1_000
/** The longest wait for balancers. One that misses it is not waited for until it answers again. */
const PATIENCE_MS = 500

/** Tells the balancers how far a deploy is. A balancer that is old, dead or frozen fails nothing. */
export class DeployReporter implements Disposable {
  /** The person who has stopped the deploy. */
  stoppedBy: string | undefined
  readonly #socket: string
  readonly #balancers: readonly string[]
  readonly #deploy: Pick<DeployProgress, 'id' | 'service' | 'user'>
  readonly #late = new Set<string>()
  readonly #ended = new AbortController()
  #step: Step | undefined

  constructor(socket: string, service: string, balancers: readonly string[]) {
    this.#socket = socket
    this.#balancers = balancers
    this.#deploy = { id: randomUUID(), service, user: userName() }
    for (const node of balancers) void this.#repeat(node)
  }

  /** Reports a step, and repeats it until the next one. Afterwards `stoppedBy` is up to date. */
  async report(step: Step): Promise<void> {
    this.#step = step
    await Promise.all(
      this.#balancers.map(async node => {
        const isLate = this.#late.has(node)
        this.#late.add(node)
        const sending = this.#send(node)
        if (!isLate) await Promise.race([sending, this.#pause(PATIENCE_MS)])
      }),
    )
  }

  [Symbol.dispose](): void {
    this.#ended.abort()
  }

  async #repeat(node: string): Promise<void> {
    while (!this.#ended.signal.aborted) {
      await this.#send(node)
      await this.#pause(REPORT_EVERY_MS)
    }
  }

  async #send(node: string): Promise<void> {
    if (this.#step === undefined) return
    const query = { ...this.#deploy, ...this.#step, stoppedBy: this.stoppedBy, node }
    try {
      const { stoppedBy } = await apiRequest(this.#socket, 'POST /v1/deploy', query, this.#signal())
      this.stoppedBy ??= stoppedBy
      this.#late.delete(node)
    } catch {
      // The deploy goes on without this balancer.
    }
  }

  #pause(ms: number): Promise<void> {
    return sleep(systemClock, ms, this.#signal()).catch(() => undefined)
  }

  /** Node warns if one signal has more than ten listeners. */
  #signal(): AbortSignal {
    return AbortSignal.any([this.#ended.signal])
  }
}

/**
 * Stops the deploys of a service. One balancer is enough, because the deploy tells the others.
 * @throws NotFoundError if no deploy runs, or the error of a balancer that cannot be asked
 */
export async function stopDeploy(socket: string, service: string): Promise<void> {
  const balancers = balancersAmong((await apiRequest(socket, 'GET /v1/members')).members)
  if (balancers.length === 0)
    throw new NotFoundError('no balancer is alive. To stop a deploy, press Ctrl-C where it runs')
  const query = { service, user: userName() }
  const asked = balancers.map(node => apiRequest(socket, 'DELETE /v1/deploy', { ...query, node }))
  await Promise.any(asked).catch(({ errors }: AggregateError) => {
    throw errors.find(failure => !(failure instanceof NotFoundError)) ?? errors[0]
  })
}

export function balancersAmong(members: readonly MemberReport[]): string[] {
  return members
    .filter(({ status, tags }) => status === 'alive' && isBalancer(tags))
    .map(({ name }) => name)
}
