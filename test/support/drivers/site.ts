/** A real HAProxy with the built-in template, together with servers and real clients for it. */
import { execFile, execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import type { RequestListener } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { WantedServer } from '../../../src/balancer/pool/index.ts'
import { settingsOf } from '../balancer-settings.ts'
import { endings, freshPort, rig, web } from './haproxy-rig.ts'
import { programPath } from '../../harness/programs.ts'
import { until } from '../../harness/wait.ts'

export const SITE_IP = '127.0.21.1'
type Given = Parameters<typeof settingsOf>[0]

/**
 * Starts a load balancer whose frontend `www` has one port for HTTP and one for HTTPS, and waits until
 * its servers are ready.
 */
export async function siteWith(
  servers: readonly WantedServer[],
  given: Given = {},
  sharesAddress = false,
) {
  const directory = temporaryDirectory()
  const port = freshPort()
  const tlsPort = freshPort()
  const tls = { bind: `${SITE_IP}:${tlsPort}`, certificates: certificateIn(directory) }
  const www = { bind: `${SITE_IP}:${port}`, tls, pool: 'web', ...given.frontends?.['www'] }
  const accessLog = join(directory, 'access.log')
  const settings = settingsOf({ pools: { web: {} }, ...given, frontends: { www } })
  const { start, config } = await rig({ ...settings, sharesAddress }, { accessLog })
  const balancer = await start()
  const setServers = async (wanted: readonly WantedServer[]) => {
    balancer.setServers(wanted)
    const states = () => balancer.status().pools.flatMap(pool => pool.servers.map(({ state }) => state))
    await until(() => states().filter(state => state === 'ready').length === wanted.length)
    await balancer.whenIdle() // the status changes before HAProxy does
  }
  await setServers(servers)
  const requests = () =>
    readFileSync(accessLog, 'latin1')
      .split('\n')
      .flatMap(line => balancer.parseAccessLine(line) ?? [])
  const urls = { http: `http://${SITE_IP}:${port}`, https: `https://${SITE_IP}:${tlsPort}` }
  return { balancer, config, port, tlsPort, setServers, requests, ...urls }
}

/** Starts web servers that all handle requests in the same way. */
export async function serversWith(count: number, onRequest: RequestListener): Promise<WantedServer[]> {
  const started = Array.from({ length: count }, (_, index) =>
    web(`127.0.21.${index + 2}`, freshPort(), onRequest),
  )
  return (await Promise.all(started)).map(({ server }) => server)
}

/** Runs curl, which uses HTTP/2 over TLS. Returns its output, even if it fails. */
export function curl(...args: readonly string[]): Promise<string> {
  const options = ['--silent', '--insecure', '--noproxy', '*', '--max-time', '120']
  const all = args.flatMap(arg => (arg === '--next' ? [arg, ...options] : [arg]))
  return new Promise(resolve =>
    execFile(programPath('curl'), [...options, ...all], (_, stdout) => resolve(stdout)),
  )
}

/** The options that make curl print only the status code. */
export const STATUS = ['--output', '/dev/null', '--write-out', '%{http_code} '] as const

/** Makes a directory that `endAll` removes. */
export function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'site-'))
  endings.push(async () => rmSync(directory, { recursive: true }))
  return directory
}

/** Creates a file with a private key and a self-signed certificate, and returns its path. */
export function certificateIn(directory: string): string {
  const key = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-keyout', '-']
  const args = ['req', '-x509', ...key, '-days', '1', '-subj', '/CN=site.test']
  const path = join(directory, 'site.pem')
  writeFileSync(path, execFileSync('openssl', args, { stdio: ['ignore', 'pipe', 'ignore'] }))
  return path
}
