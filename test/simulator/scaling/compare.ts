import { HPA_DEFAULTS, type HpaSettings, kubernetesScaler } from './kubernetes.ts'
import { musterScaler } from './muster.ts'
import { runSite, type SiteResult, type SiteRun } from './site.ts'

export type Comparison = SiteResult & {
  /** Undefined for Muster's rule. */
  readonly hpa: HpaSettings | undefined
}

const TARGET_STEP = 0.88
const TARGET_MIN = 0.1

/**
 * Gives the same requests to Muster's rule and to the HPA. More replicas always help, so the HPA also runs with
 * Muster's 10 minutes, and then with a target so low that it has at least as many replicas as Muster.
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
