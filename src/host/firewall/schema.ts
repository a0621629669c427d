import type * as z from 'zod'
import { flag, networks, section } from '../../base/tools/schema.ts'

export const firewall = section({
  enabled: flag
    .optional()
    .describe(
      "Allows only the cluster's hosts to connect to services, except on their `public_ports`. Requires nftables and root. By default, only the services of deployed applications are protected. `muster init` sets this to `true`.",
    ),
  allow: networks
    .prefault([])
    .describe(
      'Additional IP addresses or networks that may connect to services, such as your Prometheus or Traefik servers.',
    ),
})

export type FirewallSettings = z.output<typeof firewall>
