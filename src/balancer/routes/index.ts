/**
 * routes: makes routes from the labels of containers, and decides which of them a balancer takes. `labels/` reads
 * the labels of Traefik, Caddy, nginx-proxy and Muster. `LabelRoutes` admits routes and servers. The routes of
 * `muster.yaml` always come first. This module knows no container engine, and no other host.
 */
export { type LabeledServerStatus, labeledServers, type MemberContainers } from './labeled-servers.ts'
export { LabelRoutes, type RoutePlan } from './label-routes.ts'
export {
  CONTAINERS_MAX,
  HostContainers,
  type LabeledContainer,
  NOTES_MAX,
  type LabeledPort,
  TEXT_CHARS_MAX,
} from './labeled-container.ts'
export { printable, readContainer } from './labels/read-container.ts'
export { type LabeledServer, problemTexts, type ParsedLabels, refused } from './labels/reading.ts'
export { routeGroupsOf } from './labels/route-groups.ts'
export { withPriorities } from './labels/traefik-priority.ts'
export { RouteClaims, SavedRoutes } from './route-claims.ts'
export { coversHost, coversPath, type RouteGroup, routeKey } from './route-group.ts'
