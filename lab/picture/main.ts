/** Makes docs/dashboard.png: a real ring under load, in which one server keeps crashing. `npm run picture` */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { openPage, startBrowser } from '../harness/browser.ts'
import { programPath, WEBAPP } from '../harness/programs.ts'
import { loadOn, PATIENT_CHECK, Tier, type TierAgent, untilReady } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'

/** The lines of the figures show this much traffic before the crash, and a third of it after it. */
const CALM_MS = 120_000
/** Once the file `$0` exists, the application needs a database that is not there. */
const APPLICATION = `test -e "$0" && exec "$1" -e "net.connect(5432, '127.0.0.1').on('error', error => {
  console.error(String(error)); process.exit(1) })"; exec "$@"`
/** Logs of other hosts need a key. */
const RING = { encrypt: 'c2l4dGVlbiBieXRlIGtleQ==' }

const shrinker = programPath('pngquant')
await using browser = await startBrowser() // first, or its start would show in the answer times
await using tier = await Tier.open()
const balancer = tier.balancer(
  RING,
  { dashboard: { listen: `${tier.ip(1)}:7375`, name: 'Shop', colour: '#6d4bb0' } },
  {},
  {
    frontends: {
      http: { bind: new URL(tier.site).host, routes: [{ path: '/api', pool: 'api' }], pool: 'web' },
    },
    pools: { web: { check: PATIENT_CHECK }, api: { check: PATIENT_CHECK } },
  },
)
const servers = ['web-1', 'web-2', 'web-3', 'api-1', 'api-2'].map((name, index) =>
  startServer(name, index + 2),
)
await untilReady(balancer, ['web-1', 'web-2', 'web-3'])
await eventually(
  () => fetch(`${tier.site}api`),
  ({ status }) => status !== 503,
)
const loads = [
  loadOn(tier, { ratePerSecond: 120 }),
  loadOn(tier, { url: `${tier.site}api`, ratePerSecond: 40 }),
]
await pause(CALM_MS)

writeFileSync(join(tier.directory, 'web-2.broken'), '')
await tier.signal((await servers[1]?.status())?.services[0]?.pid as number, 'TERM')
await pause(CALM_MS / 3)

const { link } = JSON.parse(await tier.ask(balancer, 'dashboard', '-o', 'json')) as { link: string }
const page = await openPage(browser, link, { viewport: { width: 1360, height: 1000 } })
await page.getByRole('heading', { name: 'web-2 keeps crashing.' }).waitFor()
await page.locator('.lines').getByText('ECONNREFUSED').first().waitFor()
const path = join(import.meta.dirname, '../../docs/dashboard.png')
await page.screenshot({ path })
await tier.exec(shrinker, '--force', '--nofs', '--output', path, path)
await Promise.all(loads.map(load => load.stop()))

function startServer(name: string, host: number): TierAgent {
  const pool = name.slice(0, 3)
  const command = [
    'sh',
    '-c',
    APPLICATION,
    join(tier.directory, `${name}.broken`),
    process.execPath,
    WEBAPP,
  ]
  const service = {
    command,
    pool,
    port: tier.ports.web,
    env: { HOST: tier.ip(host) },
    ready: { http: '/' },
  }
  return tier.muster(name, host, {
    cluster: { ...RING, join: [tier.gossip(1)] },
    services: { [pool]: service },
  })
}
