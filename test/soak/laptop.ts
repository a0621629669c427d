/** Defines the two stateless applications, and writes their repositories on the operator's machine. */
import { writeFileSync } from 'node:fs'
import { ADDRESS } from '../booted/host.ts'
import { folderOf } from '../booted/laptop.ts'
import { HOOK } from '../booted/provider.ts'
import { sh } from '../booted/shell.ts'
import type { Host } from './host.ts'

export const APPLICATIONS = ['shop', 'blog'] as const
/** `replicas` is the minimum number of replicas, which is enough for the usual traffic. */
export const SERVICES = [
  { application: 'shop', service: 'web', replicas: 3 },
  { application: 'shop', service: 'jobs', replicas: 1 },
  { application: 'blog', service: 'web', replicas: 2 },
] as const

export interface Site {
  readonly balancers: readonly Host[]
  readonly servers: readonly Host[]
  readonly logUrl: string
  /** Allows POSTs to be retried, which is unsafe, to show that the judge can fail a run. */
  readonly retriesPosts: boolean
  /** True for rented servers. `shop` then has a failover hook, and a service that runs every minute. */
  readonly isRented: boolean
}

export async function writeApplications(site: Site): Promise<void> {
  for (const application of APPLICATIONS) {
    const folder = folderOf(application)
    await sh(`git init -q ${folder}; cp test/soak/app.cjs ${folder}`)
    if (site.isRented) writeFileSync(`${folder}/hook.cjs`, HOOK, { mode: 0o755 })
    writeFileSync(`${folder}/muster.yaml`, JSON.stringify(applicationFile(application, site)))
  }
}

/** Returns the settings that are the same in every application's `muster.yaml`. */
export function siteSettingsOf({ balancers, logUrl, isRented }: Site) {
  return {
    balancers: balancers.map(({ ip }) => ip),
    balancer: { trusted_proxies: ['10.0.0.100'], ...(!isRented && { address: ADDRESS }) },
    log: { ship: { syslog: logUrl } },
  }
}

function applicationFile(name: string, site: Site): object {
  const { balancers, servers, retriesPosts, isRented } = site
  const settings = siteSettingsOf(site)
  const hasHook = isRented && name === 'shop'
  const ipsOf = (hosts: readonly Host[]) => hosts.map(({ ip }) => ip)
  const services = SERVICES.filter(({ application }) => application === name).map(
    ({ service, replicas }) => [
      service,
      {
        command: `/mnt/node app.cjs ${name} ${service}`,
        host_paths: '/mnt',
        hosts: ipsOf(servers),
        ...(service === 'web'
          ? {
              domains: [`${name}.example.org`],
              scale: { min: replicas, max: 2 * replicas, concurrency: 2, down_after: '30s' },
            }
          : { scale: { min: replicas, max: replicas } }),
      },
    ],
  )
  return {
    name,
    hosts: ipsOf([...balancers, ...servers]),
    ...settings,
    services: {
      ...Object.fromEntries(services),
      ...(hasHook && {
        tick: {
          command: '/mnt/node app.cjs shop tick',
          host_paths: '/mnt',
          hosts: ipsOf(servers),
          schedule: '* * * * *',
        },
      }),
    },
    balancer: {
      ...settings.balancer,
      ...(hasHook && { address: ADDRESS, failover: { hook: './hook.cjs' } }),
      ...(retriesPosts && { pools: { web: { retries: { unsafe: true } } } }),
    },
  }
}
