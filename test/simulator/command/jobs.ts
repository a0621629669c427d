import { type AddressOutcome, type AddressRun, runAddress } from '../address/random-run.ts'
import { type Outcome, type Swarm, swarm } from '../index.ts'
import { type PlacementOutcome, type PlacementRun, runPlacement } from '../placement/random-run.ts'

/** One cluster to simulate. A process simulates one cluster at a time. */
export type Job =
  | { readonly kind: 'swarm'; readonly cluster: Swarm }
  | { readonly kind: 'placement'; readonly run: PlacementRun }
  | { readonly kind: 'address'; readonly run: AddressRun }

/** The result of each kind of job. */
export interface Results {
  swarm: Outcome
  placement: PlacementOutcome
  address: AddressOutcome
}

/**
 * Simulates one cluster.
 * @param onStep called repeatedly during a `swarm` or `placement` job
 */
export function perform(job: Job, onStep: () => void): Results[Job['kind']] {
  switch (job.kind) {
    case 'swarm':
      return swarm(job.cluster, onStep)
    case 'placement':
      return runPlacement(job.run, onStep)
    case 'address':
      return runAddress(job.run)
  }
}
