/** The messages about services that can't reach their `scale.min`. `sentences.ts` includes them. */
import { ifKnown } from '../../base/tools/sentences.ts'
import type { ReplicaShortage } from '../../replicas/rollout/responses.ts'

/** The most replicas of a service that one host may run, and what sets that limit. */
export interface HostLimit {
  readonly replicas: number
  readonly cause: 'port' | 'max_per_host' | 'muster'
}

export const SCALE_REFUSALS = {
  'scale-impossible': (fields: { service: string; min: number; hosts: number; limit: HostLimit }) => {
    const { service, min, hosts, limit } = fields
    return `scale.min asks for ${min} replicas of ${service}, but its hosts can run only ${hosts * limit.replicas}. ${limitText(limit)}. Add a host, or lower scale.min`
  },
}

export const SCALE_NOTES = {
  'too-few-replicas': (
    fields: ReplicaShortage & { limit: HostLimit | undefined; isError: boolean },
    { fileOption }: { fileOption: string },
  ) => {
    const { service, min, serving, hosts, limit, isError } = fields
    const reasons = hosts.flatMap(({ name, note }) => (note ? `${name}: ${note}` : [])).join('; ')
    return [
      `${isError ? 'error' : 'warning'}: ${service} has ${serving} of the ${min} replicas that scale.min asks for${ifKnown` (${reasons || undefined})`}`,
      ...(limit ? [limitText(limit)] : []),
      `The release stays active, and Muster starts the missing replicas as soon as a host can run them. Make room on the hosts, add a host, or lower scale.min. To see the replicas: muster status${fileOption}`,
    ].join('\n')
  },
}

function limitText({ replicas, cause }: HostLimit): string {
  const texts = {
    port: 'A host can run only one replica, because the service has a fixed port. Without a fixed host port (port: auto for a process), it could run more',
    max_per_host: `scale.max_per_host limits each host to ${replicas}`,
    muster: `Muster runs at most ${replicas} replicas of a service on one host`,
  }
  return texts[cause]
}
