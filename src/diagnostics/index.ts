/**
 * diagnostics: finds what is wrong, and whether users have noticed. It only reads; it changes nothing.
 *
 * The outcome of requests decides the verdict. Facts become findings, which explain it:
 * - `drivers/`: the network link, and the files that tell when an agent last ran.
 * - `findings/`: `rules.ts` finds codes in the facts. `diagnoses/` has one row for each code, with all its words.
 * - `traffic/`: watches the samples of `metrics` for troubles, keeps them for a week, and adds up those of all balancers.
 * - `why/`: collects the facts, also from other agents, and answers `muster why`, `doctor` and `status`.
 * - `report/`: on a balancer, judges the harm to users, and keeps the report for the dashboard.
 */
export { askForVerdict } from './report/other-balancers.ts'
export { recentFailureOf, replacementOf } from './why/local-facts.ts'
export { OtherAgents } from './why/other-agents.ts'
export { answerWhy } from './why/query.ts'
export { scaleList } from './why/scale.ts'
export { SinkWatch } from './why/sinks.ts'
export { quickReport, whyReport } from './why/why.ts'
export type { Sources } from './why/sources.ts'

/** Loads the code of the report, which only balancers need. */
export const loadReport = async () => ({
  ...(await import('./report/reporter.ts')),
  ...(await import('./report/hosts.ts')),
  ...(await import('./report/site-traffic.ts')),
  ...(await import('./traffic/traffic-store.ts')),
})

/** Loads the code that asks the balancers for their figures. Other hosts need it only for `muster why`. */
export const loadFigures = () => import('./traffic/ask-balancers.ts')
