/**
 * The `providers` section of the settings, which says how to reach registries and orchestrators. Each
 * setting overrides the corresponding environment variable of that tool, such as `CONSUL_HTTP_ADDR`.
 */
import type * as z from 'zod'
import { line, listOf, path, secret, settings } from '../../base/tools/schema.ts'
import { login, findMissingCompanionSettings, tlsFiles, tokenFile } from '../../base/outbound/schema.ts'

const ADDRESSES_MAX = 16

const addresses = (description: string) =>
  listOf(
    'must be an address',
    line
      .min(1, 'must not be empty')
      .refine(text => !text.includes('@'), 'must not contain a user name or password'),
  )
    .refine(
      all => all.length >= 1 && all.length <= ADDRESSES_MAX,
      `must have 1 to ${ADDRESSES_MAX} addresses`,
    )
    .optional()
    .describe(description)

function connectionSchema<T extends z.ZodRawShape>(address: string, more: T) {
  return settings({ address: addresses(address), ...more, ...tlsFiles })
    .check(({ value, issues }) => void issues.push(...findMissingCompanionSettings(value)))
    .optional()
}

export const providers = {
  consul: connectionSchema(
    'One or more Consul addresses, such as `10.0.0.8:8500` or `https://consul.example.org`.',
    {
      token_file: tokenFile,
    },
  ).describe(
    "How to connect to Consul. Default: `CONSUL_HTTP_ADDR` and Consul's other environment variables.",
  ),

  nomad: connectionSchema('One or more Nomad addresses, such as `10.0.0.8:4646`.', {
    token_file: tokenFile,
  }).describe(
    "How to connect to Nomad. Default: `NOMAD_ADDR` and Nomad's other environment variables.",
  ),

  kubernetes: connectionSchema(
    'The addresses of the Kubernetes API servers, such as `https://10.0.0.8:6443`.',
    {
      kubeconfig: secret(path)
        .optional()
        .describe('The path of a kubeconfig file. Muster rereads it for every request.'),
      context: line
        .min(1, 'must not be empty')
        .optional()
        .describe("The kubeconfig context to use. Default: the file's `current-context`."),
      token_file: tokenFile,
    },
  ).describe(
    "How to connect to Kubernetes. Default: `KUBECONFIG`, the pod's service account, or `~/.kube/config`.",
  ),

  swarm: connectionSchema(
    'The addresses of the Swarm managers, such as `unix:///var/run/docker.sock` or `tcp://10.0.0.8:2376`.',
    {},
  ).describe(
    "How to connect to Docker Swarm. Default: `DOCKER_HOST` and Docker's other environment variables, or else `docker.socket`.",
  ),

  etcd: connectionSchema('One or more etcd addresses, such as `10.0.0.8:2379`.', login).describe(
    "How to connect to etcd. Default: `ETCDCTL_ENDPOINTS` and etcdctl's other environment variables.",
  ),

  zookeeper: connectionSchema(
    'One or more ZooKeeper addresses, such as `10.0.0.8:2181`, or `zk1,zk2,zk3/prod` with a chroot.',
    login,
  ).describe('How to connect to ZooKeeper. Default: `127.0.0.1:2181`.'),

  dns: settings({
    address: addresses('The name servers to query, such as `10.0.0.2` or `127.0.0.1:8600`.'),
  })
    .optional()
    .describe('How to look up DNS records. Default: the name servers in `/etc/resolv.conf`.'),
}

export type ProviderSettings = z.output<z.ZodObject<typeof providers>>
