/**
 * providers: finds the servers of pools. Each folder is one source of servers.
 */
export { type Admission, admit, claimKey, isAdmitted } from './docker/admission.ts'
export { Discovery, startDiscovery } from './docker/discovery.ts'
export { SitesFile } from './docker/drivers/sites-file.ts'
export { followSites, sitesWarnings } from './docker/follow-sites.ts'
export { SITE_PREFIX } from './docker/reading.ts'
export { findRefusedSites } from './docker/refused-sites.ts'
export { type Claim, Sites, sitesTag } from './docker/sites.ts'
export { MemberPings } from './gossip/member-pings.ts'
export { livenessOf, namedServers, ServerView } from './gossip/servers.ts'
