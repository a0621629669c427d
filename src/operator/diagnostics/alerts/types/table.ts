/**
 * The types of all alerts, by their codes. Scripts compare the codes, so a code never changes.
 * docs/internals/extending.md says how to add one.
 */
import type { AlertType } from '../../../../base/tools/index.ts'
import { CHECK_ALERTS } from './checks.ts'
import { CONTAINER_ALERTS } from './containers.ts'
import { MEMBER_ALERTS } from './members.ts'
import { NODE_ALERTS } from './node.ts'
import { POOL_ALERTS, SITE_ALERTS } from './pools.ts'
import { RAISED_ALERTS } from './raised.ts'
import { REPLICA_ALERTS, REPLICA_HOST_ALERTS } from './replicas.ts'
import { REQUEST_ALERTS } from './requests.ts'
import { SERVER_ALERTS } from './servers.ts'
import { ENVIRONMENT_ALERTS, SERVICE_ALERTS } from './services.ts'

/** The types of the alerts that the rules of this module find in the facts. */
const FOUND_ALERTS = {
  ...SERVICE_ALERTS,
  ...ENVIRONMENT_ALERTS,
  ...MEMBER_ALERTS,
  ...SERVER_ALERTS,
  ...CHECK_ALERTS,
  ...POOL_ALERTS,
  ...SITE_ALERTS,
  ...CONTAINER_ALERTS,
  ...REPLICA_ALERTS,
  ...REPLICA_HOST_ALERTS,
  ...NODE_ALERTS,
}

export const ALERT_TYPES = { ...FOUND_ALERTS, ...REQUEST_ALERTS, ...RAISED_ALERTS }

export type Code = keyof typeof ALERT_TYPES
export type FoundCode = keyof typeof FOUND_ALERTS

/** The values that the texts of the alert with code `C` need. */
export type FieldsOf<C extends FoundCode> =
  (typeof FOUND_ALERTS)[C] extends AlertType<infer Fields> ? Fields : never
