import type { MemberReport } from '../../cluster/api/index.ts'
import { isBalancer } from '../../cluster/tags/tags.ts'

/** Returns the names of the balancers that are alive. */
export function balancersAmong(members: readonly MemberReport[]): string[] {
  return members
    .filter(({ status, tags }) => status === 'alive' && isBalancer(tags))
    .map(({ name }) => name)
}
