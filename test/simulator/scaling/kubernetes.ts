/**
 * A model of Kubernetes's CPU-based Horizontal Pod Autoscaler (HPA), written from its documentation:
 * kubernetes.io/docs/concepts/workloads/autoscaling/horizontal-pod-autoscale
 */
import { mean } from '../statistics.ts'
import { type Application, capacityOf, type LoadSample, type Scaler } from './site.ts'

export interface HpaSettings {
  /** The target CPU utilization, as a fraction of the CPU request from 0 to 1. */
  readonly target: number
  /**
   * The stabilization window. The HPA doesn't scale down below its highest recommendation within this
   * window.
   */
  readonly downSeconds: number
}

export const HPA_DEFAULTS: HpaSettings = { target: 0.8, downSeconds: 300 }

const PERIOD_SECONDS = 15
const TOLERANCE = 0.1
/**
 * A sample from the metrics server is the mean over one period, and is half a period old on average.
 */
const SAMPLE_AGE_SECONDS = 7

/**
 * Assumes that the CPU request is exactly what a fully loaded replica uses, which is the best case for
 * the HPA.
 */
export function kubernetesScaler(application: Application, settings: HpaSettings): Scaler {
  const targetCores = (settings.target * capacityOf(application) * application.cpuMs) / 1_000
  let recommendations: number[] = []
  return sample => {
    const current = sample.replicas.length
    if (sample.second % PERIOD_SECONDS !== 0 || sample.second === PERIOD_SECONDS) return current
    const recommended = recommend(sample, targetCores)
    recommendations = [...recommendations, recommended].slice(-settings.downSeconds / PERIOD_SECONDS)
    if (recommended > current) return Math.min(recommended, Math.max(2 * current, current + 4))
    return Math.min(current, Math.max(...recommendations))
  }
}

function recommend({ second, replicas }: LoadSample, targetCores: number): number {
  const to = second - SAMPLE_AGE_SECONDS
  const measured = replicas.filter(({ readyAtSecond }) => second - readyAtSecond >= PERIOD_SECONDS)
  if (measured.length === 0) return replicas.length
  const ratio = mean(measured.map(replica => replica.cores(to - PERIOD_SECONDS, to))) / targetCores
  const needed = ratio * measured.length
  // When scaling up, pods that have no measurement yet count as idle.
  const isUnchanged = ratio > 1 ? needed / replicas.length <= 1 + TOLERANCE : ratio >= 1 - TOLERANCE
  return isUnchanged ? replicas.length : Math.ceil(needed)
}
