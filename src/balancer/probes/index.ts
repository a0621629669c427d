/**
 * Requests a site by its public domain, as a user would, and checks that one of the cluster's own load
 * balancers saw the request. This module is used by `muster status`, by deploys and by the load
 * balancers (docs/decisions/0076).
 */
export { probeSite } from './drivers/probe-site.ts'
export { type AskForLogs, verifyProbesAgainstLogs, type Probe } from './judge.ts'
export { followRedirects, LOOP_STATUS } from './redirects.ts'
export { SiteWatch, WATCHED_SITES } from './site-watch.ts'
