/**
 * Tests `scale` on a pool from Kubernetes, using the real API server and controllers, and the
 * permissions that the manual lists.
 */
// @module-tag slow
import { setTimeout as pause } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { DEPLOYMENTS, type Kubernetes } from '../harness/kubernetes.ts'
import { WORKERS_APP } from '../harness/programs.ts'
import type { TestProcess } from '../harness/test-process.ts'
import {
  sentencesIn,
  ask,
  loadOn,
  LONG_TIMEOUT_CHECK,
  poolOf,
  Tier,
  type TierAgent,
  verdictOn,
} from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import { addService, openHosts, POD_HOSTS, ROLE, startCluster } from '../support/kubernetes.ts'
import { untilAlert } from '../support/registry-conformance.ts'

const WEB = `${DEPLOYMENTS}/web`
const AUTOSCALERS = '/apis/autoscaling/v2/namespaces/prod/horizontalpodautoscalers'

test('a deployment scales with the traffic, loses no request in a rollout, scales to zero, and wakes on a request', async () => {
  await using site = await Site.start({ min: 0, max: 3, concurrency: 2, down_after: '10s' })
  const { tier, cluster } = site
  await using load = loadOn(tier, { url: `${tier.site}work`, ratePerSecond: 4, timeoutMs: 60_000 })
  load.rateFactor = 10
  await site.untilReplicas(3)
  const old = (await cluster.pods()).map(({ metadata }) => metadata.name)
  await cluster.ask('PATCH', WEB, {
    spec: { template: cluster.podOf({ app: 'web' }, { image: 'app:2' }) },
  })
  await eventually(
    () => cluster.pods(),
    pods => pods.every(({ metadata }) => !old.includes(metadata.name)),
  )
  load.rateFactor = 1
  await site.untilReplicas(1)
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
  await site.untilReplicas(0)
  await eventually(
    () => site.balancer.status(),
    status => !sentencesIn(status).some(alert => alert.includes('Kubernetes')),
  )
  expect(await ask(tier.site)).toMatch(/^web-/)
})

test('a missing permission, a HorizontalPodAutoscaler and a rollout each stop Muster from scaling, and an alert says why', async () => {
  const withoutAutoscalers = ROLE.replace(/.*horizontalpodautoscalers.*\n/, '')
  await using site = await Site.start({ min: 3, max: 5, concurrency: 2 }, withoutAutoscalers)
  const { cluster, balancer } = site
  await untilAlert(balancer, /needs permission to list horizontalpodautoscalers in namespace prod/)

  const scaleTargetRef = { apiVersion: 'apps/v1', kind: 'Deployment', name: 'web' }
  const autoscaler = { metadata: { name: 'keda-hpa-web' }, spec: { scaleTargetRef, maxReplicas: 9 } }
  await cluster.ask('POST', AUTOSCALERS, autoscaler)
  await cluster.apply(ROLE)
  await untilAlert(
    balancer,
    /HorizontalPodAutoscaler keda-hpa-web controls the replica count of deployment prod\/web/,
  )

  site.startsPods = false
  await cluster.ask('PATCH', WEB, {
    spec: { template: cluster.podOf({ app: 'web' }, { image: 'app:2' }) },
  })
  await eventually(
    () => cluster.ask<{ status: { replicas: number } }>('GET', WEB),
    ({ status }) => status.replicas === 2,
  )
  await cluster.ask('DELETE', `${AUTOSCALERS}/keda-hpa-web`)
  await untilAlert(
    balancer,
    /should have 3 replicas, but deployment prod\/web stays at 1 until a rollout has finished/,
  )
  site.startsPods = true
  await site.untilReplicas(3)
})

/**
 * A Kubernetes deployment with one replica behind a load balancer. This class also plays the role of
 * the kubelet.
 */
class Site implements AsyncDisposable {
  readonly tier: Tier
  readonly cluster: Kubernetes
  readonly balancer: TierAgent
  startsPods = true
  readonly #running = new Map<string, { readonly host: number; readonly process: TestProcess }>()
  readonly #kubelet: Promise<void>
  #isOver = false

  private constructor(tier: Tier, cluster: Kubernetes, scale: object) {
    this.tier = tier
    this.cluster = cluster
    const providers = { kubernetes: { kubeconfig: cluster.kubeconfig('muster') } }
    const web = {
      from: { kubernetes: 'prod/web' },
      check: LONG_TIMEOUT_CHECK,
      hold: { time: '25s' },
      scale,
    }
    this.balancer = tier.balancer({}, { providers }, undefined, { pools: { web } })
    this.#kubelet = this.#runPods()
  }

  static async start(scale: object, role = ROLE): Promise<Site> {
    const tier = await Tier.open(await openHosts())
    const cluster = await startCluster(tier, role)
    await addService(cluster, 'web')
    const spec = { selector: { matchLabels: { app: 'web' } }, template: cluster.podOf({ app: 'web' }) }
    await cluster.ask('POST', DEPLOYMENTS, { metadata: { name: 'web' }, spec })
    const site = new Site(tier, cluster, scale)
    await site.untilReplicas(1)
    return site
  }

  /**
   * Waits until the deployment has `count` replicas and the pool has the same number of ready servers.
   */
  async untilReplicas(count: number): Promise<void> {
    const look = async () => ({
      wanted: (await this.cluster.ask<{ spec: { replicas: number } }>('GET', WEB)).spec.replicas,
      states: (await poolOf(this.balancer)).map(({ state }) => state),
    })
    await eventually(
      look,
      ({ wanted, states }) =>
        wanted === count && states.length === count && states.every(state => state === 'ready'),
    )
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isOver = true
    await this.#kubelet
    await this.tier[Symbol.asyncDispose]()
  }

  async #runPods(): Promise<void> {
    for (; !this.#isOver; await pause(200))
      for (const { metadata, status } of await this.cluster.pods()) {
        const { name, deletionTimestamp } = metadata
        if (deletionTimestamp !== undefined)
          await this.#stop(name).catch(() => undefined) // retried in the next round
        else if (status.podIP === undefined && this.startsPods)
          await this.#start(name).catch(() => undefined)
      }
  }

  async #start(name: string): Promise<void> {
    const used = [...this.#running.values()].map(({ host }) => host)
    const host = this.#running.get(name)?.host ?? POD_HOSTS.find(free => !used.includes(free)) ?? 0
    const HOST = this.tier.ip(host)
    const SERVER_LEDGER = `${this.tier.directory}/${name}.ledger`
    const env = { HOST, PORT: '3000', SERVER_NAME: name, SERVER_LEDGER, WORKERS: '50', WORK_MS: '200' }
    if (!this.#running.has(name))
      this.#running.set(name, {
        host,
        process: this.tier.run(name, [process.execPath, WORKERS_APP], env, host),
      })
    // This request stands in for the pod's readiness probe.
    if ((await ask(`http://${HOST}:3000/`)).startsWith(name)) await this.cluster.report(name, [HOST])
  }

  /**
   * Stops a pod once the load balancer has drained it. This simulates a `preStop` pause that is always
   * long enough, even on a busy machine. The last pod is never drained, so it stops immediately.
   */
  async #stop(name: string): Promise<void> {
    const servers = await poolOf(this.balancer)
    const server = servers.find(listed => listed.name === name)
    const isLast = (await this.cluster.pods()).every(({ metadata }) => metadata.deletionTimestamp)
    if (server !== undefined && !isLast && (server.state === 'ready' || server.sessions !== 0)) return
    await this.#running.get(name)?.process.killAndWait('SIGKILL')
    this.#running.delete(name)
    await this.cluster.remove(name)
  }
}
