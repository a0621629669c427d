import * as z from 'zod'

/** A load balancer's response that says which probes appear in its access log. */
export const ProbeLog = z.object({
  /**
   * The marks that were found in the access log. A mark is a string that identifies a probe's request,
   * such as its request ID.
   */
  seen: z.array(z.string().max(128)).max(64).readonly(),
  /** False if the load balancer has no access log, or couldn't search far enough back. */
  isComplete: z.boolean(),
  /**
   * The IP addresses of the load balancer's interfaces, plus the public addresses that a deploy
   * recorded.
   */
  ips: z.array(z.string().max(45)).max(256).readonly(),
})
export type ProbeLog = z.output<typeof ProbeLog>
