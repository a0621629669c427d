/**
 * probes: requests a site by its public name, as a user does, and checks that one of our own load balancers saw the
 * request. `muster status`, a deploy and the load balancers all use it (docs/decisions/0076).
 */
export { probeSite } from './drivers/probe-site.ts'
export { type AskForLogs, judgeProbes, type Probe } from './judge.ts'
export { followRedirects, LOOP_STATUS } from './redirects.ts'
export { SiteWatch, WATCHED_SITES } from './site-watch.ts'
