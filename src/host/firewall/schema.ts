import type * as z from 'zod'
import { flag, networks, section } from '../../base/tools/schema.ts'

export const firewall = section({
  enabled: flag
    .default(false)
    .describe(
      'Only balancers and this host can connect to the services that have a `pool`. Needs nftables, and root. `muster init` writes `true`.',
    ),
  allow: networks
    .prefault([])
    .describe('Other addresses or networks that can connect, such as those of Prometheus or Traefik.'),
})

export type FirewallSettings = z.output<typeof firewall>
