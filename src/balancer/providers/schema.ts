/**
 * The section `providers`: how to reach registries and orchestrators. Each setting overrides the
 * matching environment variable of that tool, such as `CONSUL_HTTP_ADDR`.
 */
import type * as z from 'zod'
import { line, listOf, path, secret, settings } from '../../base/tools/schema.ts'
import { login, missingHalves, tlsFiles, tokenFile } from '../../base/outbound/schema.ts'

const ADDRESSES_MAX = 16

const addresses = (description: string) =>
  listOf(
    'takes an address',
    line
      .min(1, 'must not be empty')
      .refine(text => !text.includes('@'), 'must not have a user or a password in it'),
  )
    .refine(
      all => all.length >= 1 && all.length <= ADDRESSES_MAX,
      `takes 1 to ${ADDRESSES_MAX} addresses`,
    )
    .optional()
    .describe(description)

function connection<T extends z.ZodRawShape>(address: string, more: T) {
  return settings({ address: addresses(address), ...more, ...tlsFiles })
    .check(({ value, issues }) => void issues.push(...missingHalves(value)))
    .optional()
}

export const providers = {
  consul: connection('One or several, such as `10.0.0.8:8500` or `https://consul.example.org`.', {
    token_file: tokenFile,
  }).describe('Default: `CONSUL_HTTP_ADDR` and the other variables of Consul.'),

  nomad: connection('One or several, such as `10.0.0.8:4646`.', {
    token_file: tokenFile,
  }).describe('Default: `NOMAD_ADDR` and the other variables of Nomad.'),

  kubernetes: connection('The API servers, such as `https://10.0.0.8:6443`.', {
    kubeconfig: secret(path).optional().describe('A kubeconfig. It is read for each request.'),
    context: line.min(1, 'must not be empty').optional().describe('Default: its `current-context`.'),
    token_file: tokenFile,
  }).describe('Default: `KUBECONFIG`, the service account of the pod, or `~/.kube/config`.'),

  swarm: connection(
    'The managers, such as `unix:///var/run/docker.sock` or `tcp://10.0.0.8:2376`.',
    {},
  ).describe('Default: `DOCKER_HOST` and the other variables of Docker, or `docker.socket`.'),

  etcd: connection('One or several, such as `10.0.0.8:2379`.', login).describe(
    'Default: `ETCDCTL_ENDPOINTS` and the other variables of etcdctl.',
  ),

  zookeeper: connection(
    'One or several, such as `10.0.0.8:2181`, or `zk1,zk2,zk3/prod` with a chroot.',
    login,
  ).describe('Default: `127.0.0.1:2181`.'),

  dns: settings({ address: addresses('Name servers, such as `10.0.0.2` or `127.0.0.1:8600`.') })
    .optional()
    .describe('Default: `/etc/resolv.conf`.'),
}

export type ProviderSettings = z.output<z.ZodObject<typeof providers>>
