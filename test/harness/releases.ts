/**
 * Deploys a release through the agents' API, as `muster deploy` does once it has prepared the hosts
 * over SSH.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { apiRequest } from '../../src/cluster/api/index.ts'
import type { DeployReport } from '../../src/replicas/rollout/responses.ts'
import { toStoredRelease } from '../../src/replicas/applications/index.ts'
import { applicationPaths, type Release } from '../../src/replicas/applications/schema.ts'
import type { TierAgent } from './tier.ts'
import { eventually } from './wait.ts'

const application = 'shop'
let lastNumber = 0

export interface RunningDeploy {
  /** Waits until the deploy has an event with this code. */
  untilEvent(code: DeployReport['events'][number]['code']): Promise<DeployReport>
  untilEnd(): Promise<DeployReport>
  /** Interrupts the deploy, as Ctrl-C would. */
  interrupt(): Promise<unknown>
}

/**
 * Starts a deploy of the application `shop`. The first host runs the deploy job.
 * @param servicesOf Returns a host's services, whose names must start with `shop_`.
 */
export async function beginDeploy(
  hosts: readonly TierAgent[],
  servicesOf: (host: TierAgent) => object,
  watchFor = 0,
): Promise<RunningDeploy> {
  const number = ++lastNumber
  const id = String(number).padStart(12, '0')
  for (const host of hosts) {
    const ask = () => apiRequest(host.socket, 'GET /internal/application', { application })
    const paths = applicationPaths((await eventually(ask, Boolean)).stateDir, application)
    mkdirSync(paths.releases, { recursive: true })
    const release = { databases: [], settings: { services: servicesOf(host) } }
    writeFileSync(paths.release(id), JSON.stringify(toStoredRelease(release as Release)))
    await apiRequest(host.socket, 'POST /internal/offer', { application, release: id, number })
  }
  const { socket } = hosts[0] as TierAgent
  const names = hosts.map(({ name }) => name)
  const body = { id, application, number, hosts: names, watchFor, skipsPreDeploy: false }
  await apiRequest(socket, 'POST /internal/application-deploy', { body })
  const report = () =>
    apiRequest(socket, 'GET /internal/deploy', { service: application, id, after: 0 })
  return {
    untilEvent: code => eventually(report, ({ events }) => events.some(event => event.code === code)),
    untilEnd: () => eventually(report, ({ end }) => end !== undefined),
    interrupt: () => apiRequest(socket, 'POST /internal/deploy-interrupt', { id }),
  }
}

/** Starts a deploy as `beginDeploy` does, and waits for it to finish. */
export async function runDeploy(...args: Parameters<typeof beginDeploy>): Promise<DeployReport> {
  return await (await beginDeploy(...args)).untilEnd()
}

/** Returns the output of a deploy's migration, followed by the message that says how it ended. */
export function migrationText({ events }: DeployReport): string {
  const lines = events.flatMap(event => {
    if (event.code === 'pre-deploy-output') return event.lines
    return event.code === 'pre-deploy-ended' ? event.sentence : []
  })
  return lines.join('\n')
}
