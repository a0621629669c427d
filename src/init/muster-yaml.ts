import { stringify } from 'yaml'
import { formatAddress } from '../base/tools/index.ts'
import { GOSSIP_PORT } from './options.ts'
import type { ResolvedInitOptions } from './plan.ts'

/**
 * Returns the text of the agent's configuration file, with comments for the person who will edit it.
 */
export function renderAgentConfig(setup: ResolvedInitOptions): string {
  const sections = [
    '# Configuration of the Muster agent on this host. After editing it, run muster plan and then muster apply.',
    ...(setup.name === undefined ? [] : [`node:\n  name: ${toYamlScalar(setup.name)}\n`]),
    clusterSection(setup),
    'firewall:\n  enabled: true # only hosts in the cluster can reach the services\n',
    ...(setup.balancer ? [balancerSection(setup)] : []),
  ]
  return sections.join('\n')
}

function clusterSection(setup: ResolvedInitOptions): string {
  const { join, key, balancerKey } = setup
  const lines = ['cluster:', ...addressLines(setup)]
  if (join.length > 0) lines.push('  join: # only one of these hosts needs to be reachable')
  lines.push(...join.map(peer => `    - ${toYamlScalar(peer)}`))
  lines.push('  rejoin_after_leave: true # after a reboot, also try to join previously known hosts')
  if (key !== undefined)
    lines.push(
      `  encrypt: ${toYamlScalar(key)} # the cluster key; keep it secret. To see the current key: muster keys --list`,
    )
  if (balancerKey !== undefined)
    lines.push(
      `  balancer_key: ${toYamlScalar(balancerKey)} # protects the certificates; keep it secret, and set it only on load balancers`,
    )
  return [...lines, ''].join('\n')
}

function addressLines({ bind, interface: name, gossipPort: port }: ResolvedInitOptions): string[] {
  if (name === undefined)
    return [
      `  bind: ${toYamlScalar(formatAddress({ ip: bind, port }))} # the address at which other hosts reach this host`,
    ]
  return [
    `  interface: ${toYamlScalar(name)} # other hosts use the address of this interface, even if it changes`,
    ...(port === GOSSIP_PORT ? [] : [`  bind: 0.0.0.0:${port}`]),
  ]
}

function balancerSection({ listen }: ResolvedInitOptions): string {
  return `balancer:
  frontends:
    http:
      bind: ${toYamlScalar(listen)}
  pools: {} # muster deploy adds the pools of your applications. To add one manually: { web: { domains: [example.org] } }
`
}

/** Formats a string as a YAML scalar, adding quotes only if they are needed. */
function toYamlScalar(text: string): string {
  return stringify(text, { lineWidth: 0, blockQuote: false }).trim()
}
