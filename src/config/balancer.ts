/** The section `balancer`. It has the settings of HAProxy, and those of the shared addresses. */
import { settings } from '../base/tools/schema.ts'
import { BALANCER_KEYS, completeBalancer } from '../balancer/haproxy/config/schema.ts'
import { failover, sharedAddresses } from '../balancer/vip/schema.ts'

export const balancer = settings({ ...BALANCER_KEYS, address: sharedAddresses, failover }).transform(
  (given, context) => completeBalancer(given, context),
)
