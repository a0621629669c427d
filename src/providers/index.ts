/**
 * providers: finds the servers of pools. Each folder is one source of servers.
 */
export { type Admission, admit, claimKey, isAdmitted } from './docker/admission.ts'
export { ContainerWatcher, watchContainers } from './docker/container-watcher.ts'
export { JsonFile } from './drivers/json-file.ts'
export { followRoutes, routeWarnings } from './docker/follow-routes.ts'
export { LABEL_POOL_PREFIX } from './docker/reading.ts'
export { findRefusedRoutes } from './docker/refused-routes.ts'
export { type RouteClaim, RouteClaims, routesTag } from './docker/route-claims.ts'
export { MemberPings } from './gossip/member-pings.ts'
export { livenessOf, ServerView } from './gossip/servers.ts'
