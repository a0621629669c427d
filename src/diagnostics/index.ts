/**
 * diagnostics: finds what is wrong, and whether users have noticed. It only reads; it changes nothing.
 */
export { askForVerdict } from './report/other-balancers.ts'
export { EarlyEndReader } from './traffic/early-ends.ts'
export { TrafficCounts } from './traffic/traffic-counts.ts'
export { TrafficMeter } from './traffic/traffic-meter.ts'
export { recentFailureOf } from './why/local-facts.ts'
export { OtherAgents } from './why/other-agents.ts'
export { answerWhy } from './why/query.ts'
export { quickReport, whyReport } from './why/why.ts'
export type { Sources } from './why/sources.ts'

/** Loads the code of the report, which only balancers need. */
export const loadReport = () => import('./report/reporter.ts')
