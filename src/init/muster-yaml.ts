import { stringify } from 'yaml'
import { formatAddress } from '../base/tools/index.ts'
import { GOSSIP_PORT } from './options.ts'
import type { Setup } from './plan.ts'

/** Returns the text of `muster.yaml`, with comments for the person who will edit it. */
export function musterYaml(setup: Setup): string {
  const sections = [
    '# What Muster does on this host. After a change: muster plan, then muster apply',
    ...(setup.name === undefined ? [] : [`node:\n  name: ${scalar(setup.name)}\n`]),
    clusterSection(setup),
    'firewall:\n  enabled: true # only the hosts of the cluster reach the services\n',
    ...(setup.balancer ? [balancerSection(setup)] : []),
  ]
  return sections.join('\n')
}

function clusterSection(setup: Setup): string {
  const { join, key, balancerKey } = setup
  const lines = ['cluster:', ...addressLines(setup)]
  if (join.length > 0) lines.push('  join: # one that answers is enough')
  lines.push(...join.map(peer => `    - ${scalar(peer)}`))
  lines.push('  rejoin_after_leave: true # after a boot, also tries the hosts that it knew')
  if (key !== undefined)
    lines.push(
      `  encrypt: ${scalar(key)} # the cluster key: a secret. To see the present one: muster keys --list`,
    )
  if (balancerKey !== undefined)
    lines.push(
      `  balancer_key: ${scalar(balancerKey)} # guards the certificates: a secret, only on balancers`,
    )
  return [...lines, ''].join('\n')
}

function addressLines({ bind, interface: name, gossipPort: port }: Setup): string[] {
  if (name === undefined)
    return [
      `  bind: ${scalar(formatAddress({ ip: bind, port }))} # the address of this host for the others`,
    ]
  return [
    `  interface: ${scalar(name)} # other hosts use its address, also if that changes`,
    ...(port === GOSSIP_PORT ? [] : [`  bind: 0.0.0.0:${port}`]),
  ]
}

function balancerSection({ listen }: Setup): string {
  return `balancer:
  frontends:
    http:
      bind: ${scalar(listen)}
  pools: {} # muster deploy adds those of each application. By hand: { web: { domains: [example.org] } }
`
}

/** Writes a text as YAML, with quotes only if it needs them. */
function scalar(text: string): string {
  return stringify(text, { lineWidth: 0, blockQuote: false }).trim()
}
