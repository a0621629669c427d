/**
 * Sets up the cluster for the screenshots: seven applications that `muster deploy` puts on three hosts.
 */
import { chmodSync, copyFileSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Scope } from '../../src/base/tools/index.ts'
import { DeployTier } from '../../test/harness/deploy-tier.ts'
import type { TierAgent } from '../../test/harness/tier.ts'
import { visit } from './visitors.ts'

/** A cluster of real agents and HAProxy under light load. It is healthy until `hurt` is called. */
export interface Scene {
  readonly balancer: TierAgent
  /** Causes two faults: a deploy of `shop` fails, and then `shop` keeps crashing on one host. */
  hurt(): Promise<void>
}

const HOSTS = [1, 2, 3]
const APPLICATIONS = [
  { name: 'shop', perSecond: 30, user: 'anna', subject: 'Show the delivery date in the cart' },
  { name: 'api', perSecond: 12, user: 'ben', subject: 'Limit the size of uploads' },
  { name: 'www', perSecond: 6, user: 'chen', subject: 'Add the prices for next year' },
  { name: 'blog', perSecond: 2, user: 'anna', subject: 'Repair the feed of comments' },
  { name: 'docs', perSecond: 1, user: 'dana', subject: 'Explain the new webhooks' },
  { name: 'wiki', perSecond: 0.5, user: 'ben', subject: 'Update the editor' },
  { name: 'admin', perSecond: 0.3, user: 'chen', subject: 'Export orders as CSV' },
]

export async function startScene(scope: Scope): Promise<Scene> {
  const fleet = scope.use(
    await DeployTier.open(HOSTS, {
      dashboard: { listen: '0.0.0.0:7375', name: 'Example', colour: '#6d4bb0' },
      balancer: { stats: false, frontends: { http: { bind: ':80' } }, pools: {} },
    }),
  )
  const faults = join(fleet.tier.directory, 'faults')
  mkdirSync(faults)
  chmodSync(faults, 0o755)
  const deploy = async (name: string, user: string, subject: string) => {
    const web = {
      command: 'node app.mjs',
      domains: `http://${name}.example.org`,
      hosts: HOSTS.slice(name === 'shop' ? 0 : 1).map(host => fleet.destination(host)),
      env: {
        TAKES_MS: String(8 + ((name.charCodeAt(1) * 7) % 50)),
        FAULTS: name === 'shop' ? fleet.onHosts(faults) : '',
      },
    }
    const mailer = {
      command: 'sleep 1d',
      hosts: [fleet.destination(3)],
      env: { SMTP_URL: 'smtp://mail' },
      data: true,
    }
    fleet.configure(name, HOSTS, name === 'shop' ? { web, mailer } : { web })
    copyFileSync(join(import.meta.dirname, 'app.mjs'), join(fleet.folderOf(name), 'app.mjs'))
    fleet.commit(name, subject)
    const ended = await fleet.muster(name, ['deploy', '--canary-time', '0'], { GITHUB_ACTOR: user })
    // Check the output instead of the exit status, which is always 1 because the domains don't resolve.
    if (!ended.output.includes(`${name} runs release`)) throw new Error(ended.output)
  }
  await deploy('shop', 'dana', 'Sort the products by their price')
  for (const { name, user, subject } of APPLICATIONS.toReversed()) await deploy(name, user, subject)
  const url = `http://${fleet.tier.ip(1)}/`
  scope.use(
    visit(APPLICATIONS.map(({ name, perSecond }) => ({ url, host: `${name}.example.org`, perSecond }))),
  )
  return {
    balancer: fleet.agent(1),
    async hurt() {
      await deploy('shop', 'ben', 'Take coupons at the checkout')
      writeFileSync(join(faults, fleet.tier.ip(2)), '')
    },
  }
}
