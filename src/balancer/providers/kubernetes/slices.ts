/** Converts a Kubernetes service and its EndpointSlices into entries. This file does no I/O. */
import * as z from 'zod'
import { joinNames, quoteLine } from '../../../base/tools/index.ts'
import type { Entries, Entry } from '../registry.ts'

export const KubernetesService = z.object({
  spec: z.object({
    type: z.string().optional(),
    selector: z.record(z.string(), z.string()).optional(),
    ipFamilies: z.array(z.string()).optional(),
    ports: z
      .array(
        z.object({
          name: z.string().default(''),
          port: z.number(),
          protocol: z.string().default('TCP'),
        }),
      )
      .default([]),
  }),
})
export type KubernetesService = z.output<typeof KubernetesService>['spec']

const Endpoint = z.object({
  // Only the first address is used, as in kube-proxy.
  addresses: z.tuple([z.string()], z.unknown()),
  conditions: z
    .object({
      ready: z.boolean().nullish(),
      serving: z.boolean().nullish(),
      terminating: z.boolean().nullish(),
    })
    .nullish(),
  targetRef: z.object({ name: z.string().optional() }).nullish(),
})

/**
 * Parses an EndpointSlice. Each slice is parsed only once, when it arrives, so a change only requires
 * parsing the 100 endpoints of one slice rather than all of the service's endpoints.
 */
export const Slice = z
  .object({
    metadata: z.object({ name: z.string(), resourceVersion: z.string() }),
    addressType: z.string(),
    ports: z.array(z.object({ name: z.string().nullish(), port: z.number().nullish() })).nullish(),
    endpoints: z.array(z.unknown()).nullish(),
  })
  .transform(({ metadata, addressType, ports, endpoints }) => {
    const all = (endpoints ?? []).map(toEndpoint)
    const readable = all.filter(endpoint => endpoint !== undefined)
    return {
      metadata,
      addressType,
      ports: ports ?? [],
      endpoints: readable,
      unreadable: all.length - readable.length,
    }
  })
export type Slice = z.output<typeof Slice>

type Condition = 'ready' | 'unready' | 'stopping' | 'stopping-but-serving'

function toEndpoint(given: unknown) {
  const { data } = Endpoint.safeParse(given)
  if (data === undefined) return undefined
  const { ready, serving, terminating } = data.conditions ?? {}
  const stopping = (serving ?? ready) === true ? 'stopping-but-serving' : 'stopping'
  // Check `terminating` first, because with `publishNotReadyAddresses` a terminating pod is still
  // marked `ready`.
  const condition: Condition = terminating ? stopping : ready === false ? 'unready' : 'ready'
  return { pod: data.targetRef?.name, host: data.addresses[0], condition }
}

/**
 * Converts the endpoints of a service into entries. While no pod is ready, terminating pods that are
 * still serving stay in rotation, as with kube-proxy.
 * @param wanted the name or number of the service port to use
 * @throws if it is not clear which port is meant
 */
export function toEntries(
  service: KubernetesService,
  slices: readonly Slice[],
  wanted?: string | number,
): Entries {
  const portName = choosePortName(service, wanted)
  const refused: string[] = []
  const family = service.ipFamilies?.[0]
  const first = slices.some(({ addressType }) => addressType === family) ? family : undefined
  const usable = slices.flatMap(slice => {
    const { metadata, ports, unreadable } = slice
    if (unreadable > 0)
      refused.push(`slice ${quoteLine(metadata.name)} has an endpoint in an unexpected format`)
    const endpoints = dropDualStackDuplicates(slice, first)
    const port = ports.find(({ name }) => (name ?? '') === portName)?.port ?? undefined
    if (port !== undefined || portName === undefined) return [{ endpoints, port }]
    for (const { pod, host } of endpoints)
      refused.push(`${quoteLine(pod ?? host)} has no port that matches the service's targetPort`)
    return []
  })
  const isAnyReady = usable.some(({ endpoints }) =>
    endpoints.some(({ condition }) => condition === 'ready'),
  )
  const entries = usable.flatMap(({ endpoints, port }) =>
    endpoints.map(({ pod: name, host, condition }): Entry => {
      if (condition === 'ready' || (condition === 'stopping-but-serving' && !isAnyReady))
        return { name, host, port, state: 'ready' }
      const why = condition === 'unready' ? 'says that it is not ready' : 'says that it is terminating'
      return { name, host, port, state: 'draining', why }
    }),
  )
  return { entries, refused }
}

/**
 * Returns a slice's endpoints, without the pods in the service's second IP family, because a dual-stack
 * service lists each pod twice.
 * @param primaryFamily the service's first IP family, or undefined if no slice uses it
 */
function dropDualStackDuplicates(slice: Slice, primaryFamily: string | undefined) {
  const isSecond = primaryFamily !== undefined && slice.addressType !== primaryFamily
  return isSecond ? slice.endpoints.filter(({ pod }) => pod === undefined) : slice.endpoints
}

/**
 * Returns the name of the service's port that the pool uses. Slices list the pods' port numbers under
 * that name.
 * @returns undefined if the service has no ports
 */
function choosePortName(
  { ports }: KubernetesService,
  wanted: string | number | undefined,
): string | undefined {
  if (ports.length === 0 && wanted === undefined) return undefined
  const tcp = ports.filter(({ protocol }) => protocol === 'TCP')
  const [found, second] = tcp.filter(({ name, port }) => [undefined, name, port].includes(wanted))
  if (found !== undefined && second === undefined) return found.name
  if (tcp.length === 0) throw new Error('it has no TCP port')
  const names = joinNames(
    tcp.map(({ name, port }) => (name ? `${port} (${quoteLine(name)})` : `${port}`)),
  )
  const problem =
    wanted === undefined ? `it has several ports: ${names}` : `it has no port ${wanted}, only ${names}`
  throw new Error(`${problem}; choose one with from.kubernetes.port`)
}

/** Returns a message that explains why a service has no endpoints. */
export function explainNoEndpoints({ selector = {} }: KubernetesService): string {
  const labels = Object.entries(selector).map(pair => pair.join('='))
  return labels.length === 0
    ? 'it has no selector, and no EndpointSlice has an address for it'
    : `no running pod has the labels ${quoteLine(labels.join(','))}`
}
