/**
 * Builds routes from container labels, and decides which of them a load balancer accepts. `labels/`
 * parses the labels of Traefik, Caddy, nginx-proxy and Muster. `LabelRoutes` decides which routes and
 * servers are admitted. The routes in the agent's configuration always take precedence. This module
 * does no I/O, so it talks neither to Docker nor to other hosts.
 */
export {
  type LabeledServerStatus,
  listLabeledServerStatuses,
  type MemberContainers,
} from './labeled-servers.ts'
export { LabelRoutes, type RoutePlan } from './label-routes.ts'
export {
  CONTAINERS_MAX,
  HostContainers,
  type LabeledContainer,
  NOTES_MAX,
  type LabeledPort,
  TEXT_CHARS_MAX,
} from './labeled-container.ts'
export { sanitizeLabelText, parseContainerLabels } from './labels/read-container.ts'
export {
  type LabeledServer,
  formatLabelProblems,
  type ParsedLabels,
  refuseContainer,
} from './labels/parsed-labels.ts'
export { buildRouteGroups } from './labels/route-groups.ts'
export { applyTraefikPriorities } from './labels/traefik-priority.ts'
export { RouteClaims, SavedRoutes } from './route-claims.ts'
export { coversHost, coversPath, type RouteGroup, routeKey } from './route-group.ts'
