/**
 * diagnostics: counts requests, and finds the alerts. It only reads; it changes nothing.
 *
 * Rules turn facts and counts into alerts. The status is the worst alert that fires, and the headline is a
 * count and that alert. Nothing here says whether users are affected.
 * - `drivers/`: the network link, and the files that tell when an agent last ran.
 * - `alerts/`: the rules and texts of alerts. `alerts.ts` joins them with those that other modules raise.
 * - `traffic/`: watches the samples of `metrics`, and makes charts from the counts of all balancers.
 * - `why/`: collects the facts, also from other agents, and answers `muster why`, `doctor` and `status`.
 * - `report/`: on a balancer, lets alerts fire, records and notifies them, and keeps the dashboard's report.
 */
export { logWithSentences, reasonFields, toSentence } from './alerts/to-sentence.ts'
export type { RaisedAlert } from './alerts/facts.ts'
export { askForSummary } from './report/other-balancers.ts'
export { recentFailureOf, replacementOf } from './why/local-facts.ts'
export { OtherAgents } from './why/other-agents.ts'
export { answerFacts } from './why/own-facts.ts'
export { scaleList } from './why/scale.ts'
export { findRoutes } from './why/site-search.ts'
export { SinkWatch } from './why/sinks.ts'
export { quickReport, whyReport } from './why/why.ts'
export type { Sources } from './why/sources.ts'

/** Loads the code of the report, which only balancers need. */
export const loadReport = async () => ({
  ...(await import('./report/reporter.ts')),
  ...(await import('./report/applications.ts')),
  ...(await import('./report/builds.ts')),
  ...(await import('./report/hosts.ts')),
  ...(await import('./report/cluster-traffic.ts')),
})

/** Loads the code that runs `notify` on a host that is no balancer. */
export const loadStandIn = () => import('./report/stand-in.ts')

/** Loads the code that adds up the metrics of the balancers. Other hosts need it only for `muster why`. */
export const loadTrafficMetrics = () => import('./traffic/cluster-metrics.ts')
