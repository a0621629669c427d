/**
 * Runs the real Kubernetes API server, controllers and etcd on host 1 of a tier. There is no kubelet,
 * so a test has to start the pods' programs and report their status itself. Pods can't use loopback
 * addresses, because EndpointSlices reject them.
 */
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { request } from 'node:https'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { type CertificateFiles, makeCertificate } from './certificates.ts'
import { condaProgram } from './conda.ts'
import { Etcd } from './etcd.ts'
import type { TestProcess } from './test-process.ts'
import type { Tier } from './tier.ts'
import { eventually } from './wait.ts'

/** The namespace that exists from the start. */
export const NAMESPACE = 'prod'
export const PODS = `/api/v1/namespaces/${NAMESPACE}/pods`
export const SERVICES = `/api/v1/namespaces/${NAMESPACE}/services`
export const SLICES = `/apis/discovery.k8s.io/v1/namespaces/${NAMESPACE}/endpointslices`
export const DEPLOYMENTS = `/apis/apps/v1/namespaces/${NAMESPACE}/deployments`

/**
 * The service account behind the `muster` token and the client certificate. It has only the permissions
 * that a test grants. The token is static, so it stays valid when etcd loses its data.
 */
const ACCOUNT = `system:serviceaccount:${NAMESPACE}:muster`
const TOKENS = `admin,admin,1,system:masters\nmuster,${ACCOUNT},2\n`
const NODE = 'node-1'

export interface Pod {
  readonly metadata: { readonly name: string; readonly deletionTimestamp?: string }
  readonly status: { readonly podIP?: string }
}

export class Kubernetes {
  readonly url: string
  /** The CA certificate, and a client certificate for the service account `muster`. */
  readonly files: CertificateFiles
  readonly #tier: Tier
  readonly #etcd: Etcd
  readonly #hasControllers: boolean
  #running = new Map<string, TestProcess>()

  private constructor(tier: Tier, etcd: Etcd, files: CertificateFiles, hasControllers: boolean) {
    this.url = `https://${tier.ip(1)}:6443`
    this.files = files
    this.#tier = tier
    this.#etcd = etcd
    this.#hasControllers = hasControllers
  }

  /**
   * Starts the cluster, which is stopped with the tier. The test process must be able to reach host 1.
   */
  static async start(tier: Tier, { hasControllers = true } = {}): Promise<Kubernetes> {
    const files = await makeCertificate(tier, [tier.ip(1)], `/CN=${ACCOUNT}`)
    const cluster = new Kubernetes(tier, await Etcd.start(tier), files, hasControllers)
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
    cluster.#write('accounts.key', privateKey.export({ type: 'sec1', format: 'pem' }))
    await cluster.#startServers()
    return cluster
  }

  /** Writes a kubeconfig. @returns its path */
  kubeconfig(token: 'admin' | 'muster'): string {
    const cluster = { server: this.url, 'certificate-authority': this.files.ca_file }
    const content = {
      'current-context': 'test',
      contexts: [{ name: 'test', context: { cluster: 'test', user: 'test', namespace: NAMESPACE } }],
      clusters: [{ name: 'test', cluster }],
      users: [{ name: 'test', user: { token } }],
    }
    return this.#write(`${token}.kubeconfig`, JSON.stringify(content))
  }

  /** Sends a request as the administrator. A `PATCH` is a merge patch. @throws unless it succeeds */
  async ask<T>(method: string, path: string, body?: object): Promise<T> {
    const type = method === 'PATCH' ? 'application/merge-patch+json' : 'application/json'
    const headers = { authorization: 'Bearer admin', 'content-type': type }
    const sent = request(`${this.url}${path}`, {
      method,
      headers,
      ca: readFileSync(this.files.ca_file),
    })
    const [response] = (await once(sent.end(body && JSON.stringify(body)), 'response')) as [
      IncomingMessage,
    ]
    const content = await text(response)
    if ((response.statusCode ?? 500) >= 300) throw new Error(`${method} ${path}: ${content}`)
    return (content.startsWith('{') ? JSON.parse(content) : content) as T
  }

  /** Applies a manifest with `kubectl apply`. */
  async apply(yaml: string): Promise<void> {
    const flags = [`--kubeconfig=${this.kubeconfig('admin')}`, '--cache-dir=', '--validate=false']
    await this.#tier.exec(
      condaProgram('kubectl'),
      ...flags,
      'apply',
      '-f',
      this.#write('apply.yaml', yaml),
    )
  }

  /** Returns a pod, or a pod template, that is already assigned to the node. */
  podOf(labels: object, container: object = {}) {
    const containers = [{ name: 'app', image: 'app:1', ...container }]
    return { metadata: { labels }, spec: { nodeName: NODE, containers } }
  }

  async pods(): Promise<Pod[]> {
    return (await this.ask<{ items: Pod[] }>('GET', PODS)).items
  }

  /** Reports that a pod is running, as its kubelet would. */
  async report(pod: string, ips: readonly string[], isReady = true): Promise<void> {
    const conditions = [{ type: 'Ready', status: isReady ? 'True' : 'False' }]
    const status = { phase: 'Running', podIP: ips[0], podIPs: ips.map(ip => ({ ip })), conditions }
    await this.ask('PATCH', `${PODS}/${pod}/status`, { status })
  }

  /** Deletes a pod immediately, as its kubelet does once the pod's containers have exited. */
  async remove(pod: string): Promise<void> {
    await this.ask('DELETE', `${PODS}/${pod}?gracePeriodSeconds=0`)
  }

  /** Kills the API server and the controllers. etcd keeps running. */
  async killServers(): Promise<void> {
    for (const [name, { exited }] of this.#running) {
      await this.#tier.signal(name, 'KILL')
      await exited
    }
    this.#running = new Map()
  }

  /** Restarts the cluster with an empty etcd. Call `killServers` first. */
  async startEmpty(): Promise<void> {
    await this.#etcd.kill()
    await this.#etcd.startEmpty()
    await this.#startServers()
  }

  async #startServers(): Promise<void> {
    const ip = this.#tier.ip(1)
    const key = join(this.#tier.directory, 'accounts.key')
    const server = this.#run('kube-apiserver', {
      'etcd-servers': this.#etcd.url,
      'bind-address': ip,
      'advertise-address': ip,
      'endpoint-reconciler-type': 'none',
      'tls-cert-file': this.files.cert_file,
      'tls-private-key-file': this.files.key_file,
      'client-ca-file': this.files.ca_file,
      'token-auth-file': this.#write('tokens.csv', TOKENS),
      'authorization-mode': 'RBAC',
      'service-account-key-file': key,
      'service-account-signing-key-file': key,
      'service-account-issuer': 'test',
      'service-cluster-ip-range': '10.96.0.0/24,fd96::/112',
      'disable-admission-plugins': 'ServiceAccount',
    })
    await eventually(() => this.ask('GET', '/readyz'), Boolean).catch((cause: Error) => {
      throw new Error(`${cause.message}\n${server.output.slice(-3_000)}`, { cause })
    })
    await this.ask('POST', '/api/v1/namespaces', { metadata: { name: NAMESPACE } })
    await this.ask('POST', '/api/v1/nodes', { metadata: { name: NODE } })
    if (!this.#hasControllers) return
    this.#run('kube-controller-manager', {
      kubeconfig: this.kubeconfig('admin'),
      'leader-elect': 'false',
      'secure-port': '0',
      controllers: 'deployment,replicaset,endpointslice',
    })
  }

  #run(program: string, flags: Readonly<Record<string, string>>): TestProcess {
    const words = Object.entries(flags).map(([name, value]) => `--${name}=${value}`)
    const started = this.#tier.run(program, [condaProgram(program), ...words])
    this.#running.set(program, started)
    return started
  }

  /** Replaces the file atomically, because a running program may be reading it. */
  #write(name: string, content: string | Buffer): string {
    const path = join(this.#tier.directory, name)
    writeFileSync(`${path}.new`, content)
    renameSync(`${path}.new`, path)
    return path
  }
}
