import { HPA_DEFAULTS, type HpaSettings, kubernetesScaler } from './kubernetes.ts'
import { musterScaler } from './muster.ts'
import { runSite, type SiteResult, type SiteRun } from './site.ts'

export type Comparison = SiteResult & {
  /** The Horizontal Pod Autoscaler's settings, or undefined if this is the result for Muster's rule. */
  readonly hpa: HpaSettings | undefined
}

const TARGET_STEP = 0.88
const TARGET_MIN = 0.1

/**
 * Runs Muster's rule and the Horizontal Pod Autoscaler (HPA) on the same requests. Because more
 * replicas always help, the HPA runs not only with its defaults, but also with Muster's scale-down
 * delay of 10 minutes, and then with a target so low that it uses at least as many replicas as Muster.
 */
export function compareScalers(run: SiteRun): Comparison[] {
  const withHpa = (hpa: HpaSettings) => ({
    hpa,
    ...runSite(run, () => kubernetesScaler(run.application, hpa)),
  })
  const muster = { hpa: undefined, ...runSite(run, first => musterScaler(run.application, first)) }
  const slowDown = withHpa({ ...HPA_DEFAULTS, downSeconds: 600 })
  let equal = slowDown
  while (equal.meanReplicas < muster.meanReplicas && equal.hpa.target > TARGET_MIN)
    equal = withHpa({ ...equal.hpa, target: equal.hpa.target * TARGET_STEP })
  return [muster, withHpa(HPA_DEFAULTS), ...new Set([slowDown, equal])]
}
