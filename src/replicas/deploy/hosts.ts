import type { RequestOf } from '../../cluster/api/index.ts'
import type { PeerRequests } from '../../cluster/peers/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'

export type DeployMember = Pick<SerfMember, 'name' | 'status' | 'tags'>

/** The operations of a deploy on the hosts of the ring. `ask` calls this agent's own handlers directly. */
export interface DeployHosts extends Pick<PeerRequests, 'ask' | 'askEach'> {
  readonly members: () => readonly DeployMember[]
  /** Reports each change of `members`. @returns a function that ends the reports */
  readonly onChange: (listener: () => void) => () => void
  /** Drains a server, as `muster drain` does. @throws the reason of a refusal */
  readonly drain: (request: RequestOf<'POST /v1/drain'>) => Promise<unknown>
}

/** A signal that is aborted when a host is lost. Disposing ends the watch. */
export interface HostLoss extends Disposable {
  readonly signal: AbortSignal
}

/** Notices that a host fails or leaves. If it is lost already, the signal is aborted at once. */
export function watchForLoss({ members, onChange }: DeployHosts, node: string): HostLoss {
  const lost = new AbortController()
  const check = () => {
    const status = members().find(({ name }) => name === node)?.status
    if (status !== 'alive' && status !== 'leaving') lost.abort()
  }
  check()
  return { signal: lost.signal, [Symbol.dispose]: onChange(check) }
}
