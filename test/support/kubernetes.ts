/** A Kubernetes cluster with the documented permissions, and pods that run the sample application. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { Machines } from '../harness/machines.ts'
import { Kubernetes, PODS, SERVICES } from '../harness/kubernetes.ts'
import type { Tier } from '../harness/tier.ts'

const DOCS = readFileSync(join(import.meta.dirname, '../../docs/reference/providers.md'), 'utf8')
/** The Role and its RoleBinding, exactly as they appear in the docs. */
export const ROLE = /```yaml kubernetes\n(apiVersion: rbac[^`]+)```/.exec(DOCS)?.[1] ?? ''
export const ROLE_WITHOUT_SCALE = ROLE.replace(/ *# Only for scale[^]*?(?=---)/, '')

export const POD_HOSTS = [2, 3, 4, 5, 6, 7, 8, 9]
export const openHosts = () => Machines.open([1, ...POD_HOSTS], 'lan')

export async function startCluster(tier: Tier, role: string): Promise<Kubernetes> {
  const cluster = await Kubernetes.start(tier)
  await cluster.apply(role)
  return cluster
}

/** Adds a Service. By default, it selects the label `app: NAME`, and maps port 80 to port 3000. */
export async function addService(cluster: Kubernetes, name: string, spec: object = {}): Promise<void> {
  const usual = { selector: { app: name }, ports: [{ port: 80, targetPort: 3000 }] }
  await cluster.ask('POST', SERVICES, { metadata: { name }, spec: { ...usual, ...spec } })
}

/** Adds a ready pod. Its label comes from its name, so that `web-2` gets `app: web`. */
export async function addPod(cluster: Kubernetes, name: string, ips: string[], container?: object) {
  const { metadata, spec } = cluster.podOf({ app: name.replace(/-\w+$/, '') }, container)
  await cluster.ask('POST', PODS, { metadata: { ...metadata, name }, spec })
  await cluster.report(name, ips)
}
