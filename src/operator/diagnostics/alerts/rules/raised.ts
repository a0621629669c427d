/**
 * Combines the alerts that other modules raise. Each module defines the codes, fields and messages of
 * its own alerts.
 */
import { CERTIFICATE_ALERTS, type CertificateAlert } from '../../../../balancer/acme/sentences.ts'
import { CLUSTER_ALERTS, type ClusterAlert } from '../../../../cluster/node/sentences.ts'
import { DRAIN_ALERTS, type DrainAlert } from '../../../../balancer/drain/sentences.ts'
import { BALANCER_ALERTS, type BalancerAlert } from '../../../../balancer/haproxy/sentences.ts'
import { SITE_ALERTS, type SiteAlert } from '../../../../balancer/probes/sentences.ts'
import { REGISTRY_ALERTS, type RegistryAlert } from '../../../../balancer/providers/sentences.ts'
import { ROUTE_ALERTS, type RouteAlert } from '../../../../balancer/routes/sentences.ts'
import { SCALING_ALERTS, type ScalingAlert } from '../../../../replicas/autoscaler/sentences.ts'
import type { SerfAlert } from '../../../../gossip/serf/index.ts'
import { SERF_ALERTS } from '../../../../gossip/serf/sentences.ts'
import { FIREWALL_ALERTS, type FirewallAlert } from '../../../../host/firewall/sentences.ts'
import { type ServiceAlert, SUPERVISOR_ALERTS } from '../../../../host/supervisor/sentences.ts'
import type { AddressProblem, HookAlert } from '../../../../balancer/vip/index.ts'
import { ADDRESS_ALERTS } from '../../../../balancer/vip/sentences.ts'
import {
  APPLICATION_ALERTS,
  type ApplicationAlert,
} from '../../../../replicas/applications/sentences.ts'
import { BACKUP_ALERTS, type BackupAlert } from '../../../../replicas/backups/sentences.ts'
import { SCHEDULE_ALERTS, type ScheduleAlert } from '../../../../replicas/cron/sentences.ts'
import { SINK_ALERTS, type SinkAlert } from './sinks.ts'

export type ModuleAlert =
  | SerfAlert
  | ClusterAlert
  | ServiceAlert
  | FirewallAlert
  | BalancerAlert
  | CertificateAlert
  | AddressProblem
  | HookAlert
  | RouteAlert
  | RegistryAlert
  | DrainAlert
  | ScalingAlert
  | ApplicationAlert
  | ScheduleAlert
  | BackupAlert
  | SinkAlert
  | SiteAlert

export const RAISED_ALERTS = {
  ...SERF_ALERTS,
  ...CLUSTER_ALERTS,
  ...SUPERVISOR_ALERTS,
  ...FIREWALL_ALERTS,
  ...BALANCER_ALERTS,
  ...CERTIFICATE_ALERTS,
  ...ADDRESS_ALERTS,
  ...ROUTE_ALERTS,
  ...REGISTRY_ALERTS,
  ...DRAIN_ALERTS,
  ...SCALING_ALERTS,
  ...APPLICATION_ALERTS,
  ...SCHEDULE_ALERTS,
  ...BACKUP_ALERTS,
  ...SINK_ALERTS,
  ...SITE_ALERTS,
}
