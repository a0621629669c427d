/** The parts of Swarm's objects that Muster reads. */
import * as z from 'zod'

const id = z.string().regex(/^\w{1,64}$/)
const listOf = <T extends z.ZodType>(item: T) =>
  z
    .array(item)
    .nullish()
    .transform(items => items ?? [])

export const SwarmService = z.object({
  ID: id,
  Version: z.object({ Index: z.number() }),
  Spec: z.object({
    Name: z.string(),
    Labels: z.record(z.string(), z.string()).nullish(),
    Mode: z.object({ Replicated: z.object({ Replicas: z.int().min(0) }).optional() }),
  }),
  UpdateStatus: z.object({ State: z.string().optional() }).optional(),
})
export type SwarmService = z.output<typeof SwarmService>

export const Task = z.object({
  ID: id,
  /** The task's replica number. Missing for a global service. */
  Slot: z.number().optional(),
  /** Empty until the task is assigned to a node. */
  NodeID: z.string().default(''),
  DesiredState: z.string(),
  Status: z.object({
    State: z.string(),
    Err: z.string().optional(),
    /** Lists only the ports that are published with `mode=host`. */
    PortStatus: z
      .object({
        Ports: listOf(
          z.object({ Protocol: z.string(), TargetPort: z.number(), PublishedPort: z.number() }),
        ),
      })
      .prefault({}),
  }),
  NetworksAttachments: listOf(
    z.object({
      Network: z.object({ Spec: z.object({ Name: z.string(), Ingress: z.boolean().optional() }) }),
      /** The task's addresses in CIDR notation, such as `10.0.1.5/24`. */
      Addresses: listOf(z.string()),
    }),
  ),
})
export type Task = z.output<typeof Task>

export const Node = z.object({
  ID: id,
  Description: z.object({ Hostname: z.string().optional() }).optional(),
  Status: z.object({ State: z.string(), Addr: z.string().optional() }),
  ManagerStatus: z.object({ Addr: z.string().optional() }).optional(),
})
export type Node = z.output<typeof Node>
