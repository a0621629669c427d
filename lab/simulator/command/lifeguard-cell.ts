import type { Cost } from '../index.ts'

/** The settings of one ring of the study. */
export interface Cell {
  readonly experiment: 'interval' | 'threshold'
  readonly configuration: string
  readonly slow: number
  readonly forMs: number
  /** 0 in the threshold experiment. */
  readonly pauseMs: number
  readonly seed: number
}

/** The settings and results of one ring. */
export interface CellResult extends Cell {
  readonly falsePositives: number
  readonly falsePositivesHealthy: number
  readonly cost: Cost
  /**
   * Threshold experiment: for each slow member, the time until the first and the last healthy
   * member declared it dead.
   */
  readonly detections: readonly {
    readonly firstMs: number | undefined
    readonly lastMs: number | undefined
  }[]
}
