/**
 * The schema of the document in which a host describes its labeled containers to the load balancers.
 */
import * as z from 'zod'
import { RouteGroups, ROUTES_MAX, word } from './route-group.ts'
import type { ContainerReason } from './sentences.ts'

/** The maximum number of containers with labels on one member. */
export const CONTAINERS_MAX = 2_000
const HOST_ROUTES_MAX = 10_000
export const NOTES_MAX = 20
export const TEXT_CHARS_MAX = 1_000

const text = z.string().max(TEXT_CHARS_MAX)
const port = z.int().min(1).max(65535)

const Reason: z.ZodType<ContainerReason> = z.union([
  z.object({
    code: z.enum([
      'container-off',
      'container-created',
      'container-paused',
      'container-no-address',
      'container-of-swarm',
    ]),
  }),
  z.object({ code: z.literal('container-stopped'), exitStatus: z.int().optional() }),
  z.object({ code: z.literal('container-starting'), port }),
  z.object({
    code: z.enum(['container-unchecked', 'container-unhealthy', 'container-check-broken']),
    output: text.optional(),
    isAnswering: z.boolean().optional(),
  }),
  z.object({ code: z.literal('container-port-silent'), port, problem: text }),
  z.object({ code: z.literal('container-port-outer'), port, innerPort: port }),
  z.object({ code: z.literal('container-unpublished'), port, ip: text.optional() }),
  z.object({ code: z.literal('container-refused'), problems: text }),
])

/**
 * One port of a container, with the routes that it asks for. The port is ready if it has no `reason`.
 */
const LabeledPort = z.object({
  /** The pool that the port serves. Undefined if the container can't serve the port's routes. */
  pool: word.optional(),
  /**
   * The routes, such as `example.org/api`. Empty if the port joins a pool from the agent's
   * configuration.
   */
  routes: z.array(text).max(ROUTES_MAX),
  /** The address as `ip:port`. It is only set while the container is running. */
  address: word.optional(),
  reason: Reason.optional(),
})
export type LabeledPort = z.output<typeof LabeledPort>

export const LabeledContainer = z.object({
  name: text,
  project: text.optional(),
  service: text.optional(),
  image: text.optional(),
  health: z.enum(['starting', 'healthy', 'unhealthy']).optional(),
  /** Notes about labels that have no effect, or not the intended effect. */
  notes: z.array(text).max(NOTES_MAX),
  ports: z.array(LabeledPort).min(1).max(ROUTES_MAX),
})
export type LabeledContainer = z.output<typeof LabeledContainer>

export const HostContainers = z.object({
  routes: RouteGroups,
  containers: z
    .array(LabeledContainer)
    .max(CONTAINERS_MAX)
    .refine(all => countRoutes(all) <= HOST_ROUTES_MAX),
})
export type HostContainers = z.output<typeof HostContainers>

function countRoutes(containers: readonly LabeledContainer[]): number {
  return containers
    .flatMap(({ ports }) => ports)
    .reduce((sum, { routes }) => sum + Math.max(1, routes.length), 0)
}
