/**
 * Measures how long a client that is 50 ms away needs to upload and to download 10 MiB over HTTPS. A relay
 * adds the delay, so the times show the proxy's flow control, and not TCP's slow start.
 */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { formatAddress } from '../src/base/tools/index.ts'
import { makeSitePem } from '../test/harness/certificates.ts'
import { startDelayRelay } from '../src/sandbox/index.ts'
import { median } from '../test/harness/median.ts'
import { eventually } from '../test/harness/wait.ts'
import type { Bench } from './bench.ts'
import { CostTier, pidsOf } from './cost-tier.ts'
import { startCaddy, startTraefik, write } from './proxies.ts'

const BYTES = 10 * 2 ** 20
const ROUND_TRIP_MS = 50
const ROUNDS = 7
const PROTOCOLS = { 'HTTP/2': '2', 'HTTP/1.1': '1.1' }
const NAMES = ['Muster', 'Traefik', 'Caddy']

export async function distanceTable(bench: Bench): Promise<void> {
  await using tier = new CostTier(bench)
  await using relays = new AsyncDisposableStack()
  const server = `${tier.ip(11)}:3000`
  const env = { HOST: tier.ip(11), BYTES: String(BYTES) }
  tier.spawn([process.execPath, join(import.meta.dirname, 'transfer.mjs')], env)
  const pem = await makeSitePem(tier, '127.0.0.1')
  const siteOf = (host: number) => ({ ip: tier.ip(host), port: 8443 })
  const tls = { bind: formatAddress(siteOf(1)), certificates: [pem] }
  const from = { file: write(tier, 'servers.json', JSON.stringify([{ targets: [server] }])) }
  const balancer = {
    stats: false,
    frontends: { https: { tls, pool: 'web' } },
    pools: { web: { from } },
  }
  await pidsOf(tier.muster('lb', 1, { balancer }))
  startTraefik(tier, formatAddress(siteOf(2)), [server], { pem })
  startCaddy(tier, formatAddress(siteOf(3)), [server], { pem })
  const urls: string[] = []
  for (const host of [1, 2, 3]) {
    const relay = relays.use(
      await startDelayRelay({ target: siteOf(host), roundTripMs: ROUND_TRIP_MS }),
    )
    urls.push(`https://${formatAddress(relay.address)}/`)
  }

  const upload = write(tier, 'upload', 'u'.repeat(BYTES))
  printRow(`10 MiB at a round trip of ${ROUND_TRIP_MS} ms, in ms`, NAMES)
  for (const [protocol, version] of Object.entries(PROTOCOLS))
    for (const [direction, file] of Object.entries({ upload, download: undefined })) {
      for (const url of urls) await eventually(() => timeTransfer(url, version, file), Boolean)
      const times = urls.map((): number[] => [])
      for (let round = 0; round < ROUNDS; round++)
        for (const [at, url] of urls.entries()) times[at]?.push(await timeTransfer(url, version, file))
      const name = `${direction} over ${protocol}`
      const [ours = 0, ...peers] = times.map(each => Math.round(median(each)))
      bench.each(name, times)
      printRow(name, [ours, ...peers])
      bench.ratio(`${name}: Muster / the faster peer`, ours / Math.min(...peers))
    }
}

/**
 * Returns the milliseconds from opening a connection until the response is complete.
 * @param upload The file to send. Without one, this is a download.
 */
async function timeTransfer(url: string, version: string, upload: string | undefined): Promise<number> {
  // Browsers don't send `Expect: 100-continue`.
  const body = upload === undefined ? [] : ['-H', 'Expect:', '--data-binary', `@${upload}`]
  const fields = `%{http_version} %{size_${upload === undefined ? 'download' : 'upload'}} %{time_total}`
  const options = ['-fsk', '-m', '120', `--http${version}`, '-o', '/dev/null', '-w', fields]
  const { stdout } = await promisify(execFile)('curl', [...options, ...body, url])
  if (!stdout.startsWith(`${version} ${BYTES} `)) throw new Error(`unexpected transfer: ${stdout}`)
  return 1_000 * Number(stdout.split(' ')[2])
}

function printRow(name: string, cells: readonly (string | number)[]): void {
  console.log(name.padEnd(42) + cells.map(cell => String(cell).padStart(12)).join(''))
}
