import {
  type Outcome,
  type Report,
  runScale,
  runScenario,
  type Sample,
  type ScaleResult,
  type ScaleRun,
  type Scenario,
  type Swarm,
  swarm,
} from '../index.ts'

/** One cluster to simulate. A process simulates one cluster at a time. */
export type Job =
  | { readonly kind: 'swarm'; readonly ring: Swarm }
  | { readonly kind: 'scenario'; readonly scenario: Scenario; readonly seed: number }
  | { readonly kind: 'scale'; readonly run: ScaleRun }

export interface Results {
  swarm: Outcome
  scenario: Report
  scale: ScaleResult
}

export type Kind = Job['kind']

/** The progress of a cluster: the finished share, 0 to 1, and its last sample. */
export interface Step {
  readonly share: number
  readonly sample?: Sample
}

export function perform(job: Job, onStep: (step: Step) => void): Results[Kind] {
  switch (job.kind) {
    case 'swarm':
      return swarm(job.ring, () => onStep({ share: 0 }))
    case 'scenario':
      return runScenario(job.scenario, job.seed, (share, sample) => onStep({ share, sample }))
    case 'scale':
      return runScale(job.run, share => onStep({ share }))
  }
}
