/** Combines the public API's routes with the internal routes of all modules. */
import { ACME_ROUTES } from '../balancer/acme/routes.ts'
import { DRAIN_ROUTES } from '../balancer/drain/routes.ts'
import { METRICS_ROUTES } from '../balancer/metrics/routes.ts'
import { PROBE_ROUTES } from '../balancer/probes/routes.ts'
import { VIP_ROUTES } from '../balancer/vip/routes.ts'
import type { RouteTable } from '../cluster/api/index.ts'
import { ROUTES } from '../cluster/api/server.ts'
import { RECORD_ROUTES } from '../cluster/records/routes.ts'
import { STATE_ROUTES } from '../cluster/state/routes.ts'
import { DIAGNOSTICS_ROUTES } from '../operator/diagnostics/routes.ts'
import { APPLICATION_ROUTES } from '../replicas/applications/routes.ts'
import { AUTOSCALER_ROUTES } from '../replicas/autoscaler/routes.ts'
import { BACKUP_ROUTES } from '../replicas/backups/routes.ts'
import { DEPLOY_ROUTES } from '../replicas/rollout/routes.ts'
import { SCHEDULER_ROUTES } from '../replicas/scheduler/routes.ts'
import { SCHEDULE_ROUTES } from '../replicas/cron/routes.ts'

const INTERNAL_ROUTES = {
  ...RECORD_ROUTES,
  ...STATE_ROUTES,
  ...VIP_ROUTES,
  ...ACME_ROUTES,
  ...METRICS_ROUTES,
  ...PROBE_ROUTES,
  ...DRAIN_ROUTES,
  ...APPLICATION_ROUTES,
  ...SCHEDULER_ROUTES,
  ...AUTOSCALER_ROUTES,
  ...DEPLOY_ROUTES,
  ...SCHEDULE_ROUTES,
  ...BACKUP_ROUTES,
  ...DIAGNOSTICS_ROUTES,
}
type Internal = typeof INTERNAL_ROUTES

// Extend `Routes`, so that handlers, `peers.ask` and `apiRequest` know the types of the internal
// routes.
declare module '../cluster/api/index.ts' {
  interface Routes extends Internal {}
}

export const ALL_ROUTES: RouteTable = { ...ROUTES, ...INTERNAL_ROUTES }
