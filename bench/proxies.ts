/** Starts the proxies that Muster is compared with. All addresses have the form `ip:port`. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { condaProgram } from '../test/harness/conda.ts'
import { programPath } from '../test/harness/programs.ts'
import type { TestProcess } from '../test/harness/test-process.ts'
import type { Tier } from '../test/harness/tier.ts'

export interface ProxyOptions {
  /** A file with a certificate for 127.0.0.1 and its key, which turns on HTTPS. */
  readonly pem?: string
  /** Writes an access log to a file. */
  readonly hasAccessLog?: boolean
  /** Makes Traefik and Caddy check their servers once a second. HAProxy always checks them. */
  readonly hasHealthChecks?: boolean
}

/**
 * Starts HAProxy with a small hand-written configuration.
 * @param more extra lines for the configuration's only section
 */
export function startHaproxy(
  tier: Tier,
  site: string,
  servers: readonly string[],
  more: readonly string[],
  { pem, hasAccessLog }: ProxyOptions = {},
): TestProcess {
  const lines = [
    'listen web',
    `bind ${site}${pem ? ` ssl crt ${pem} alpn h2,http/1.1` : ''}`,
    'mode http',
    ...(hasAccessLog ? ['log stdout format raw local0', 'option httplog'] : []),
    'balance leastconn',
    'timeout connect 5s',
    'timeout client 30s',
    'timeout server 30s',
    ...more,
    ...servers.map((address, index) => `server web${index} ${address} check`),
  ]
  const config = write(tier, 'haproxy.cfg', `${lines.join('\n  ')}\n`)
  return tier.run('haproxy', [
    'sh',
    '-c',
    'exec "$0" -f "$1" >>"$1.log"',
    programPath('haproxy'),
    config,
  ])
}

export function startTraefik(
  tier: Tier,
  site: string,
  addresses: readonly string[],
  { pem, hasAccessLog, hasHealthChecks }: ProxyOptions = {},
): TestProcess {
  const healthCheck = hasHealthChecks ? { path: '/', interval: '1s', timeout: '500ms' } : undefined
  const servers = addresses.map(address => ({ url: `http://${address}` }))
  const http = {
    routers: { web: { rule: 'PathPrefix(`/`)', service: 'web', tls: pem && {} } },
    services: { web: { loadBalancer: { servers, healthCheck } } },
  }
  const tls = pem && { stores: { default: { defaultCertificate: { certFile: pem, keyFile: pem } } } }
  return tier.run('traefik', [
    condaProgram('traefik'),
    '--global.checkNewVersion=false',
    `--entryPoints.web.address=${site}`,
    ...(hasAccessLog ? [`--accessLog.filePath=${join(tier.directory, 'traefik.log')}`] : []),
    `--providers.file.filename=${write(tier, 'routes.yaml', JSON.stringify({ http, tls }))}`,
  ])
}

export function startCaddy(
  tier: Tier,
  site: string,
  servers: readonly string[],
  { pem, hasAccessLog, hasHealthChecks }: ProxyOptions = {},
): TestProcess {
  const checks = hasHealthChecks
    ? ' {\n health_uri /\n health_interval 1s\n health_timeout 500ms\n }'
    : ''
  const [ip, port] = site.split(':')
  const head = pem === undefined ? `http://${site} {` : `https://:${port} {\n tls ${pem} ${pem}`
  const log = hasAccessLog ? ` log {\n output file ${join(tier.directory, 'caddy.log')}\n }\n` : ''
  const text = `{\n admin off\n auto_https off\n default_sni 127.0.0.1\n}\n${head}\n bind ${ip}\n${log} reverse_proxy ${servers.join(' ')}${checks}\n}\n`
  const homes = { XDG_CONFIG_HOME: tier.directory, XDG_DATA_HOME: tier.directory }
  return tier.run(
    'caddy',
    [programPath('caddy'), 'run', '--config', write(tier, 'Caddyfile', text)],
    homes,
  )
}

/** Writes a file into the tier's directory. @returns its path */
export function write(tier: Tier, name: string, text: string): string {
  const path = join(tier.directory, name)
  writeFileSync(path, text)
  return path
}
