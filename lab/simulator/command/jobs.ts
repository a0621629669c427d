import { type AddressOutcome, type AddressRun, runAddress } from '../address/random-run.ts'
import {
  type Outcome,
  type Report,
  runScale,
  runScenario,
  type ScaleResult,
  type ScaleRun,
  type Scenario,
  type Swarm,
  swarm,
} from '../index.ts'
import { type PlacementOutcome, type PlacementRun, runPlacement } from '../placement/random-run.ts'

/** One ring to simulate. A process simulates one ring at a time. */
export type Job =
  | { readonly kind: 'swarm'; readonly ring: Swarm }
  | { readonly kind: 'scenario'; readonly scenario: Scenario; readonly seed: number }
  | { readonly kind: 'scale'; readonly run: ScaleRun }
  | { readonly kind: 'placement'; readonly run: PlacementRun }
  | { readonly kind: 'address'; readonly run: AddressRun }

/** The result of each kind of job. */
export interface Results {
  swarm: Outcome
  scenario: Report
  scale: ScaleResult
  placement: PlacementOutcome
  address: AddressOutcome
}

/** Simulates one ring. @param onStep is called many times meanwhile */
export function perform(job: Job, onStep: () => void): Results[Job['kind']] {
  switch (job.kind) {
    case 'swarm':
      return swarm(job.ring, onStep)
    case 'scenario':
      return runScenario(job.scenario, job.seed, onStep)
    case 'scale':
      return runScale(job.run, onStep)
    case 'placement':
      return runPlacement(job.run, onStep)
    case 'address':
      return runAddress(job.run)
  }
}
