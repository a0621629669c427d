import { stringify } from 'yaml'
import { formatAddress } from '../../base/index.ts'
import { GOSSIP_PORT } from './options.ts'
import type { Setup } from './plan.ts'

/** Writes the configuration for a person to read and to change. */
export function musterYaml(setup: Setup): string {
  const sections = [
    '# What Muster does on this host. After a change: muster plan, then muster apply',
    ...(setup.name === undefined ? [] : [`node:\n  name: ${scalar(setup.name)}\n`]),
    clusterSection(setup),
    ...(setup.run === undefined ? [] : [serviceSection(setup, setup.run)]),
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
      `  encrypt: ${scalar(key)} # the ring key: a secret. To see the present one: muster keys --list`,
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

function serviceSection(setup: Setup, run: string): string {
  const { dir, user = '', port, pool } = setup
  return `services:
  web:
    command: ${scalar(run)}
    cwd: ${scalar(dir)}
    user: ${scalar(user)}
    port: ${port} # the application's variable PORT. "auto": a new version starts beside the old one
    pool: ${scalar(pool)} # balancers send it the requests for this pool
${scaleLine(setup)}    ready:
      ${readyLines(setup).join('\n      ')}
`
}

function scaleLine({ scale }: Setup): string {
  if (scale === undefined) return ''
  const { min, max } = scale
  if (min === max) return `    scale: ${min} # replicas in the whole ring\n`
  return `    scale: { min: ${min}, max: ${max} } # replicas in the whole ring; the number follows the traffic\n`
}

function readyLines({ ready, readyHost, readyTimeout }: Setup): string[] {
  const timeout =
    readyTimeout === undefined ? [] : [`timeout: ${scalar(readyTimeout)} # the time for its start`]
  if (ready === 'tcp') return ['tcp: true # it gets requests when its port is open', ...timeout]
  const host = readyHost === undefined ? '# host: example.org' : `host: ${scalar(readyHost)}`
  return [
    `http: ${scalar(ready)} # it gets requests when this page answers 200 to 399`,
    `${host} # the Host header for this page`,
    ...timeout,
  ]
}

function balancerSection({ listen, pool, domain, protocol }: Setup): string {
  const settings = protocol === undefined ? '{}' : `{ protocol: ${scalar(protocol)} }`
  const tls = `      tls: { hosts: [${domain.map(name => JSON.stringify(name)).join(', ')}] } # Muster gets their certificates
      redirect_to_https: false # set this when HTTPS works
`
  return `balancer:
  frontends:
    http:
      bind: ${scalar(listen)}
      pool: ${scalar(pool)}
${domain.length === 0 ? '' : tls}  pools:
    ${scalar(pool)}: ${settings} # all hosts with a service for this pool
`
}

function scalar(text: string): string {
  return stringify(text, { lineWidth: 0, blockQuote: false }).trim()
}
