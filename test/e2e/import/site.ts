import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { Namespace } from '../../harness/namespaces.ts'
import { Tier } from '../../harness/tier.ts'

/** The HAProxy configurations in this directory. `openSite` makes them available in `/etc/haproxy`. */
export const CONFIGS = readdirSync(import.meta.dirname)
  .filter(name => name.endsWith('.cfg'))
  .map(name => ({
    path: `/etc/haproxy/${name}`,
    text: readFileSync(join(import.meta.dirname, name), 'utf8'),
  }))

/** The test data in the comments at the top of an HAProxy configuration. */
export interface Expectations {
  /** Environment variables for HAProxy. */
  readonly env: Readonly<Record<string, string>>
  /** The requests to send, in the format of `ask.mjs`. */
  readonly requests: readonly string[]
  /** A pool, and a request that must reach a new member of that pool. */
  readonly member: readonly [pool: string, request: string] | undefined
  /** The beginning of the error message, if the import must refuse the file. */
  readonly refusal: string | undefined
}

/** Reads the comments `# env`, `# ask`, `# member` and `# refused` of a configuration. */
export function expectationsOf(text: string): Expectations {
  const all = (kind: string) =>
    [...text.matchAll(new RegExp(`^# ${kind} (.*?)\\r?$`, 'gm'))].map(([, rest = '']) => rest)
  return {
    env: Object.fromEntries(all('env').map(line => line.split('='))),
    requests: all('ask'),
    member: all('member').map(line => line.split(' ') as [string, string])[0],
    refusal: all('refused')[0],
  }
}

/**
 * Creates the network, in which the load balancer is 10.0.0.1, and all of 10.0.1.0/24 belongs to a
 * second host. Also installs the files that the configurations refer to.
 */
const SETUP = `: >"$0/net" && unshare --net="$0/net" ip link set lo up
ip link set lo up
ip link add balancer type veth peer name servers netns "$0/net"
ip addr add 10.0.0.1/16 dev balancer && ip link set balancer up
nsenter --net="$0/net" sh -ec 'ip addr add 10.0.1.1/16 dev servers && ip link set servers up
  ip route add local 10.0.1.0/24 dev lo'
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=shop.example \\
  -days 2 -keyout "$0/key" -out "$0/crt"
mkdir "$0/certs" && cat "$0/key" "$0/crt" >"$0/certs/site.pem"
mount -t tmpfs tmpfs /run && mkdir -m 777 /run/haproxy
mkdir -p /etc/haproxy && mount --bind "$0" /etc/haproxy && mount --bind "$0/hosts" /etc/hosts`

/** The number of the host that runs the web servers. The load balancer is host 1. */
export const SERVERS_HOST = 2

/** Opens a tier with the network and the files that the configurations expect. Needs root. */
export async function openSite(): Promise<Tier> {
  const namespace = await Namespace.open({ ownNetwork: true })
  const tier: Tier = new Tier({
    ip: host => (host === SERVERS_HOST ? '10.0.1.1' : '10.0.0.1'),
    siteIp: '10.0.0.1',
    enter: host => [
      ...namespace.enter,
      ...(host === SERVERS_HOST ? ['nsenter', `--net=${tier.directory}/net`, '--'] : []),
    ],
    [Symbol.asyncDispose]: () => namespace[Symbol.asyncDispose](),
  })
  cpSync(join(import.meta.dirname, 'etc'), tier.directory, { recursive: true })
  for (const { path, text } of CONFIGS) writeFileSync(join(tier.directory, basename(path)), text)
  await namespace.exec('sh', '-ec', SETUP, tier.directory)
  return tier
}

/** Runs a command on the load balancer, and waits for it to exit. */
export async function outcomeOf(
  site: Tier,
  command: readonly string[],
  env: Readonly<Record<string, string>> = {},
) {
  const started = site.spawn(command, env)
  return { status: await started.exited, output: started.output }
}
