/**
 * The diagnostics module counts requests and derives alerts. It only observes the system and never
 * changes it.
 *
 * Rules turn facts and request counts into alerts. The status is determined by the most severe firing
 * alert, and the headline consists of a request count and that alert. The module never claims to know
 * whether users are affected.
 * - `drivers/` reads the state of the network link, and the files that show when an agent last ran.
 * - `alerts/` contains the rules and messages of alerts. `alerts.ts` combines these alerts with those
 *   that other modules raise.
 * - `traffic/` watches the samples from `metrics`, and builds charts from the counts of all load
 *   balancers.
 * - `why/` collects facts from this and other agents, and responds to `muster why`, `doctor` and
 *   `status`.
 * - `report/` runs on load balancers. It decides when alerts fire, records them, sends notifications,
 *   and maintains the dashboard's report.
 */
export { createSentenceLog, reasonFields, toSentence } from './alerts/to-sentence.ts'
export type { RaisedAlert } from './alerts/facts.ts'
export { askForSummary } from './report/other-balancers.ts'
export { findRecentFailure, findReplacementReason } from './why/local-facts.ts'
export { OtherAgents } from './why/other-agents.ts'
export { createFactsHandler } from './why/own-facts.ts'
export { buildScaleList } from './why/scale.ts'
export { findRoutes } from './why/site-search.ts'
export { SinkMonitor } from './why/sinks.ts'
export { buildQuickReport, buildWhyReport } from './why/why.ts'
export type { Sources } from './why/sources.ts'

/** Loads the code that builds the report, which only load balancers need. */
export const loadReport = async () => ({
  ...(await import('./report/reporter.ts')),
  ...(await import('./report/applications.ts')),
  ...(await import('./report/builds.ts')),
  ...(await import('./report/hosts.ts')),
  ...(await import('./report/cluster-traffic.ts')),
})

/** Loads the code that runs `notify` on a host that is not a load balancer. */
export const loadStandIn = () => import('./report/fallback-notifier.ts')

/**
 * Loads the code that adds up the metrics of all load balancers. Other hosts need it only for
 * `muster why`.
 */
export const loadTrafficMetrics = () => import('./traffic/cluster-metrics.ts')
