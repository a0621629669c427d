/** The setting `balancer.pools.NAME.from`. It has one key for each provider. */
import * as z from 'zod'
import { DOWN_AFTER_MS } from '../../base/tools/index.ts'
import {
  checkReplicaLimits,
  conflict,
  duration,
  flag,
  line,
  listOf,
  path,
  port,
  replicaConcurrency,
  replicaLimits,
  settings,
  text,
} from '../../base/tools/schema.ts'

const registryName = line.regex(/^\w[^/]{0,254}$/, 'takes a name such as web, without a slash')

/** A service of Consul or Nomad: its name, or a map with more settings. */
function taggedService<T extends z.ZodRawShape>(more: T) {
  const map = settings({
    service: registryName.describe('The name of the service.'),
    tags: listOf('takes a tag', line.min(1, 'must not be empty'))
      .optional()
      .describe('Only instances that have all these tags.'),
    ...more,
  })
  const short = registryName.transform(service => ({ service }) as z.output<typeof map>)
  return z.union([short, map], 'takes the name of a service, or a map with "service"').optional()
}

const kubernetesService = text.regex(
  /^(?:[a-z\d][a-z\d-]{0,62}\/)?[a-z\d][a-z\d-]{0,62}$/,
  'takes a service such as api or prod/api. With a port: { service: prod/api, port: http }',
)
const kubernetes = settings({
  service: kubernetesService.describe(
    '`NAMESPACE/NAME`, or `NAME` in the namespace of the context or the pod.',
  ),
  port: z
    .union([port, text.regex(/^(?!\d+$)[a-z\d-]{1,63}$/)], 'takes the name or the number of a port')
    .optional()
    .describe('The name or the number of a port of the service, if it has several.'),
  deployment: text
    .regex(/^[a-z\d][a-z\d.-]{0,252}$/, "takes a deployment in the service's namespace, such as api")
    .optional()
    .describe('The deployment for `scale`. Default: the one whose pods the service selects.'),
})

const interval = duration.refine(ms => ms >= 100 && ms <= 3_600_000, 'takes 100ms to 1h')

const dnsName = line
  .regex(
    /^(?=.{1,253}$)(\w[\w-]{0,62}\.)*\w[\w-]{0,62}\.?$/,
    'takes a name such as web.example.org. For a port, write { name: …, port: 8080 }',
  )
  .refine(name => !/^[\d.]+$/.test(name), 'takes a name, not an IP address')

const dnsSettings = settings({
  name: dnsName.describe('The name. With a dot at its end, `search` of resolv.conf is not used.'),
  type: z
    .enum(['A', 'AAAA', 'SRV'], 'takes A, AAAA or SRV')
    .optional()
    .describe('Default: SRV if the name begins with `_`. Else A, or AAAA if there is no A.'),
  port: port.optional().describe("For A and AAAA. Default: the pool's `port`."),
  interval: interval.prefault('1s').describe('The pause between two questions.'),
  hold: duration
    .refine(ms => ms <= 3_600_000, 'takes at most 1h')
    .prefault('0s')
    .describe(
      'A record that is gone stays for this time. For name servers that give only some records in each answer.',
    ),
})

const dns = z
  .union(
    [dnsName.transform(name => dnsSettings.parse({ name })), dnsSettings],
    'takes a name, or a map with name',
  )
  .transform((given, context) => {
    const type = given.type ?? (given.name.startsWith('_') ? 'SRV' : undefined)
    if (type === 'SRV' && given.port !== undefined)
      context.issues.push(conflict(['port'], 'has no effect, because SRV records have ports'))
    return { ...given, type }
  })

const commandLine = line.min(1, 'must not be empty')

const commandSettings = settings({
  run: commandLine.describe('A command line for `sh`. `$POOL` is the name of the pool.'),
  interval: interval.prefault('10s').describe('The pause between two runs.'),
  timeout: interval.prefault('30s').describe('The command is killed after this time.'),
})

const command = z.union(
  [commandLine.transform(run => commandSettings.parse({ run })), commandSettings],
  'takes a command line, or a map with run',
)

const swarmName = text.regex(/^[A-Za-z0-9][\w.-]{0,127}$/, 'takes a name such as site_web')

export const from = settings({
  file: path
    .refine(
      name => !name.includes('*'),
      'must be one file; patterns with * are not supported. To join files: jq -s add *.json',
    )
    // Half of a YAML file is valid YAML, so a file that is being written would lose servers.
    .refine(name => !/\.ya?ml$/.test(name), 'must be JSON; YAML is not supported')
    .optional()
    .describe("A JSON file with targets, in the format of Prometheus's `file_sd`."),
  consul: taggedService({
    datacenter: registryName.optional().describe("Default: that of Consul's agent."),
    nomad_job: registryName
      .optional()
      .describe('The job of Nomad that runs the service. Then `scale` sets its count.'),
    nomad_group: line.optional().describe('Only if several groups of that job have the service.'),
  }).describe("A service in Consul's catalog."),
  nomad: taggedService({
    datacenter: registryName.optional().describe('Only instances there. Default: all of the region.'),
    namespace: registryName.optional().describe('Default: `NOMAD_NAMESPACE`, or `default`.'),
    job: registryName.optional().describe('For `scale`, if several jobs have the service.'),
    group: line.optional().describe('For `scale`, if several groups of the job have the service.'),
  }).describe('A service that jobs register in Nomad itself.'),
  kubernetes: z
    .union(
      [
        kubernetesService.transform((service): z.output<typeof kubernetes> => ({ service })),
        kubernetes,
      ],
      'takes a service such as prod/api, or a map with "service"',
    )
    .optional()
    .describe('A service of Kubernetes, such as `prod/api`, or a map.'),
  command: command
    .optional()
    .describe('A command that prints such a file, for example from the API of a cloud.'),
  dns: dns.optional().describe('A name with A, AAAA or SRV records.'),
  swarm: z
    .union(
      [
        swarmName.transform(service => ({ service, network: undefined })),
        settings({
          service: swarmName.describe('The name of the service. In a stack it is `STACK_NAME`.'),
          network: swarmName
            .optional()
            .describe(
              "Use the tasks' addresses on this network. Default: a port with `mode=host`, or else a network that the balancer is on.",
            ),
        }),
      ],
      'takes the name of a service, or a map with service and network',
    )
    .optional()
    .describe("A service of Docker Swarm. The pool's `port` is the port in its containers."),
  etcd: text
    .regex(/^[!-~]{1,256}$/, 'takes a prefix such as /services/web/')
    .optional()
    .describe('A prefix of keys in etcd, such as `/services/web/`. Each key is one server.'),
  zookeeper: text
    .regex(/^(?=.{2,256}$)(\/(?!\.\.?(\/|$))[!-.0-~]+)+$/, 'takes a path such as /services/web')
    .optional()
    .describe('A node in ZooKeeper, such as `/services/web`. Each child is one server.'),
  loopback: flag
    .default(false)
    .describe(
      "A registry may list the balancer's own loopback, such as 127.0.0.1. Then its writers reach each local port.",
    ),
  cluster: flag
    .default(false)
    .describe('Members can join the pool, too. Without `from`, only members can.'),
}).transform((given, context) => {
  if (Object.values({ ...given, loopback: false }).every(value => value === false))
    context.issues.push(
      conflict([], 'names no source of servers; without "from", members join the pool'),
    )
  return given
})

export type From = z.output<typeof from>

/**
 * Returns the keys in `from` that name an orchestrator, which runs the pool's servers and can scale
 * them.
 */
export function orchestratorsIn(given: From | null | undefined): string[] {
  const orchestrators = Object.keys(given ?? {}).filter(key =>
    ['swarm', 'nomad', 'kubernetes'].includes(key),
  )
  return given?.consul?.nomad_job === undefined ? orchestrators : [...orchestrators, 'consul']
}

/** The setting `balancer.pools.NAME.scale`. */
export const poolScale = settings({
  ...replicaLimits,
  concurrency: replicaConcurrency.describe(
    'The requests that a replica works on at once: workers × threads, or about 3 for an event loop. Needed if `max` is above `min`. Default: `max_connections`.',
  ),
  command: line
    .min(1)
    .optional()
    .describe(
      'A command line for `sh` that makes somebody else run `$SCALE_REPLICAS` servers in all. `$SCALE_POOL` is the name of the pool. Not needed if `from` names Swarm, Nomad or Kubernetes.',
    ),
  timeout: duration
    .refine(ms => ms >= 1_000 && ms <= 3_600_000, 'takes 1s to 1h')
    .prefault('2m')
    .describe('The command is killed after this time. It need not wait until the servers are ready.'),
}).transform((given, context) => {
  checkReplicaLimits(given, context)
  return { ...given, down_after: given.down_after ?? DOWN_AFTER_MS }
})

export type PoolScale = z.output<typeof poolScale>
