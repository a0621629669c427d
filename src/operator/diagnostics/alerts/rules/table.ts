/** The table of all alert types. See `docs/internals/extending.md` for how to add one. */
import { CONTAINER_ALERTS, type ContainerAlert } from './containers.ts'
import { MEMBER_ALERTS, type MemberAlert } from './members.ts'
import { NODE_ALERTS, type NodeAlert } from './node.ts'
import { POOL_ALERTS, type PoolAlert } from './pools.ts'
import { type ModuleAlert, RAISED_ALERTS } from './raised.ts'
import { REPLICA_ALERTS, type ReplicaAlert } from './replicas.ts'
import { REQUEST_ALERTS } from './requests.ts'
import { SERVER_ALERTS, type ServerAlert } from './servers.ts'
import { SERVICE_ALERTS, type ServiceAlert } from './services.ts'
import type { RequestAlert } from '../request-alert.ts'

/**
 * A condition that is currently true. Its `code` is a key of `ALERT_TYPES`, and its other fields are
 * used in the alert's messages.
 */
export type Condition =
  | ModuleAlert
  | RequestAlert
  | ServiceAlert
  | MemberAlert
  | ServerAlert
  | PoolAlert
  | ContainerAlert
  | ReplicaAlert
  | NodeAlert

export const ALERT_TYPES = {
  ...RAISED_ALERTS,
  ...REQUEST_ALERTS,
  ...SERVICE_ALERTS,
  ...MEMBER_ALERTS,
  ...SERVER_ALERTS,
  ...POOL_ALERTS,
  ...CONTAINER_ALERTS,
  ...REPLICA_ALERTS,
  ...NODE_ALERTS,
}
