/**
 * The schema of the `balancer` section, which combines the settings for HAProxy and for virtual IPs.
 */
import { settings } from '../base/tools/schema.ts'
import { BALANCER_KEYS, completeBalancerSettings } from '../balancer/haproxy/config/schema.ts'
import { failover, sharedAddresses } from '../balancer/vip/schema.ts'

export const balancer = settings({ ...BALANCER_KEYS, address: sharedAddresses, failover }).transform(
  (given, context) => completeBalancerSettings(given, context),
)
