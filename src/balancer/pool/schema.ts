/** The schema of the `balancer.pools.NAME.from` setting, which has one key for each provider. */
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

const registryName = line.regex(/^\w[^/]{0,254}$/, 'must be a name such as web, without a slash')

/**
 * Returns the schema for a Consul or Nomad service, which is written either as a name or as a map with
 * further settings.
 */
function taggedServiceSchema<T extends z.ZodRawShape>(more: T) {
  const map = settings({
    service: registryName.describe('The name of the service.'),
    tags: listOf('must be a tag', line.min(1, 'must not be empty'))
      .optional()
      .describe('Uses only the instances that have all of these tags.'),
    ...more,
  })
  const short = registryName.transform(service => ({ service }) as z.output<typeof map>)
  return z.union([short, map], 'must be the name of a service, or a map with "service"').optional()
}

const kubernetesService = text.regex(
  /^(?:[a-z\d][a-z\d-]{0,62}\/)?[a-z\d][a-z\d-]{0,62}$/,
  'must be a service such as api or prod/api. With a port: { service: prod/api, port: http }',
)
const kubernetes = settings({
  service: kubernetesService.describe(
    'The service, as `NAMESPACE/NAME`. A plain `NAME` refers to the namespace of the current context or of the pod.',
  ),
  port: z
    .union([port, text.regex(/^(?!\d+$)[a-z\d-]{1,63}$/)], 'must be a port name or number')
    .optional()
    .describe('The name or number of the port to use, if the service has several ports.'),
  deployment: text
    .regex(/^[a-z\d][a-z\d.-]{0,252}$/, "must be a deployment in the service's namespace, such as api")
    .optional()
    .describe(
      'The deployment that `scale` resizes. Default: the deployment whose pods the service selects.',
    ),
})

const interval = duration.refine(ms => ms >= 100 && ms <= 3_600_000, 'must be between 100ms and 1h')

const dnsName = line
  .regex(
    /^(?=.{1,253}$)(\w[\w-]{0,62}\.)*\w[\w-]{0,62}\.?$/,
    'must be a DNS name such as web.example.org. For a port, write { name: …, port: 8080 }',
  )
  .refine(name => !/^[\d.]+$/.test(name), 'must be a DNS name, not an IP address')

const dnsSettings = settings({
  name: dnsName.describe(
    'The DNS name to look up. If it ends with a dot, the `search` domains in resolv.conf are not used.',
  ),
  type: z
    .enum(['A', 'AAAA', 'SRV'], 'must be A, AAAA or SRV')
    .optional()
    .describe(
      'The record type. Default: SRV if the name starts with `_`, and otherwise A, or AAAA if there is no A record.',
    ),
  port: port
    .optional()
    .describe("The servers' port, for A and AAAA records. Default: the pool's `port`."),
  interval: interval.prefault('1s').describe('The interval between DNS lookups.'),
  hold: duration
    .refine(ms => ms <= 3_600_000, 'must be at most 1h')
    .prefault('0s')
    .describe(
      'How long to keep a server after its record disappears. Use this with name servers that return only some of the records in each response.',
    ),
})

const dns = z
  .union(
    [dnsName.transform(name => dnsSettings.parse({ name })), dnsSettings],
    'must be a DNS name, or a map with "name"',
  )
  .transform((given, context) => {
    const type = given.type ?? (given.name.startsWith('_') ? 'SRV' : undefined)
    if (type === 'SRV' && given.port !== undefined)
      context.issues.push(conflict(['port'], 'has no effect, because SRV records include the port'))
    return { ...given, type }
  })

const commandLine = line.min(1, 'must not be empty')

const commandSettings = settings({
  run: commandLine.describe(
    'The command line, which is run by `sh`. `$POOL` contains the name of the pool.',
  ),
  interval: interval.prefault('10s').describe('The interval between runs of the command.'),
  timeout: interval.prefault('30s').describe('The command is killed if it runs for longer than this.'),
})

const command = z.union(
  [commandLine.transform(run => commandSettings.parse({ run })), commandSettings],
  'must be a command line, or a map with "run"',
)

const swarmName = text.regex(/^[A-Za-z0-9][\w.-]{0,127}$/, 'must be a name such as site_web')

export const from = settings({
  file: path
    .refine(
      name => !name.includes('*'),
      'must be one file; patterns with * are not supported. To join files: jq -s add *.json',
    )
    // YAML is refused because a partly written YAML file is still valid, so reading it during a write
    // would drop servers.
    .refine(name => !/\.ya?ml$/.test(name), 'must be JSON; YAML is not supported')
    .optional()
    .describe("Reads the servers from a JSON file in Prometheus's `file_sd` format."),
  consul: taggedServiceSchema({
    datacenter: registryName
      .optional()
      .describe('The Consul datacenter to query. Default: the datacenter of the Consul agent.'),
    nomad_job: registryName
      .optional()
      .describe(
        "The Nomad job that runs the service. If you set this, `scale` adjusts the job's count.",
      ),
    nomad_group: line
      .optional()
      .describe(
        'The group to scale. Only needed if several groups of the Nomad job provide the service.',
      ),
  }).describe("Reads the servers from a service in Consul's catalog."),
  nomad: taggedServiceSchema({
    datacenter: registryName
      .optional()
      .describe('Uses only the instances in this datacenter. Default: all datacenters of the region.'),
    namespace: registryName
      .optional()
      .describe('The Nomad namespace. Default: `NOMAD_NAMESPACE`, or else `default`.'),
    job: registryName
      .optional()
      .describe('The job that `scale` resizes. Only needed if several jobs provide the service.'),
    group: line
      .optional()
      .describe(
        'The group that `scale` resizes. Only needed if several groups of the job provide the service.',
      ),
  }).describe("Reads the servers from a service in Nomad's built-in service registry."),
  kubernetes: z
    .union(
      [
        kubernetesService.transform((service): z.output<typeof kubernetes> => ({ service })),
        kubernetes,
      ],
      'must be a service such as prod/api, or a map with "service"',
    )
    .optional()
    .describe(
      'Reads the servers from a Kubernetes service. Give its name, such as `prod/api`, or a map of settings.',
    ),
  command: command
    .optional()
    .describe(
      "Runs a command that prints the servers in the same format as `file`, for example by calling your cloud provider's API.",
    ),
  dns: dns.optional().describe('Reads the servers from the A, AAAA or SRV records of a DNS name.'),
  swarm: z
    .union(
      [
        swarmName.transform(service => ({ service, network: undefined })),
        settings({
          service: swarmName.describe(
            'The name of the Swarm service. If the service is part of a stack, prefix it with the stack name, as in `site_web`.',
          ),
          network: swarmName
            .optional()
            .describe(
              'Connects to the tasks at their addresses on this network. By default, Muster uses a port that is published with `mode=host`, or else a network that the load balancer is attached to.',
            ),
        }),
      ],
      'must be the name of a service, or a map with "service" and "network"',
    )
    .optional()
    .describe(
      "Reads the servers from a Docker Swarm service. Set the pool's `port` to the port inside the service's containers.",
    ),
  etcd: text
    .regex(/^[!-~]{1,256}$/, 'must be a prefix such as /services/web/')
    .optional()
    .describe(
      'Reads the servers from the etcd keys with this prefix, such as `/services/web/`. Each key is one server.',
    ),
  zookeeper: text
    .regex(/^(?=.{2,256}$)(\/(?!\.\.?(\/|$))[!-.0-~]+)+$/, 'must be a path such as /services/web')
    .optional()
    .describe(
      'Reads the servers from the children of this ZooKeeper node, such as `/services/web`. Each child is one server.',
    ),
  loopback: flag
    .default(false)
    .describe(
      'Allows a registry to list loopback addresses such as 127.0.0.1. Anyone who can write to the registry can then reach every local port of the load balancer.',
    ),
  cluster: flag
    .default(false)
    .describe(
      "Lets cluster members join the pool in addition to the other providers' servers. A pool without `from` gets its servers only from the cluster.",
    ),
}).transform((given, context) => {
  if (Object.values({ ...given, loopback: false }).every(value => value === false))
    context.issues.push(
      conflict(
        [],
        'does not name any source of servers; omit "from" to let cluster members join the pool',
      ),
    )
  return given
})

export type ProviderSelection = z.output<typeof from>

/**
 * Returns the keys in a pool's `from` setting that refer to an orchestrator, which runs the pool's
 * servers and can scale them.
 */
export function listOrchestrators(given: ProviderSelection | null | undefined): string[] {
  const orchestrators = Object.keys(given ?? {}).filter(key =>
    ['swarm', 'nomad', 'kubernetes'].includes(key),
  )
  return given?.consul?.nomad_job === undefined ? orchestrators : [...orchestrators, 'consul']
}

/** The schema of the `balancer.pools.NAME.scale` setting. */
export const poolScale = settings({
  ...replicaLimits,
  concurrency: replicaConcurrency.describe(
    "The number of requests that one replica can handle at a time: workers × threads, or about 3 for an event loop. Required if `max` is greater than `min`. Default: the pool's `max_connections`.",
  ),
  command: line
    .min(1)
    .optional()
    .describe(
      "A command line, run by `sh`, that tells another system to run a total of `$SCALE_REPLICAS` servers. `$SCALE_POOL` contains the name of the pool. You don't need a command if `from` uses Swarm, Nomad or Kubernetes.",
    ),
  timeout: duration
    .refine(ms => ms >= 1_000 && ms <= 3_600_000, 'must be between 1s and 1h')
    .prefault('2m')
    .describe(
      "The command is killed if it runs for longer than this. It doesn't have to wait for the servers to become ready.",
    ),
}).transform((given, context) => {
  checkReplicaLimits(given, context)
  return { ...given, down_after: given.down_after ?? DOWN_AFTER_MS }
})

export type PoolScale = z.output<typeof poolScale>
