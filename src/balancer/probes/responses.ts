import * as z from 'zod'

/** A load balancer's answer about which probes appear in its access log. */
export const ProbeLog = z.object({
  /** The marks that its access log has. */
  seen: z.array(z.string().max(128)).max(64).readonly(),
  /** False if it has no access log, or couldn't read back far enough. */
  isComplete: z.boolean(),
  /** The addresses of its interfaces, and the public ones that a deploy has recorded. */
  ips: z.array(z.string().max(45)).max(256).readonly(),
})
export type ProbeLog = z.output<typeof ProbeLog>
