/**
 * The operations that `muster deploy` runs on a host, as root. The laptop imports only the types of this file.
 */
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { hostname } from 'node:os'
import { isDeepStrictEqual } from 'node:util'
import { hostNamesOf } from '../../balancer/haproxy/index.ts'
import {
  electedAddressesOf,
  failover as failoverSchema,
  sharedAddresses,
} from '../../balancer/vip/schema.ts'
import {
  parseHostPort,
  poll,
  systemClock,
  VERSION,
  waitForLock,
  writeFileAtomic,
} from '../../base/tools/index.ts'
import { AgentUnreachableError, apiRequest, type RequestOf } from '../../cluster/api/index.ts'
import type { DeployReport } from '../../replicas/rollout/responses.ts'
import { applicationOf, isBalancer } from '../../cluster/tags/tags.ts'
import type { AssetsPlan, BuildCommand } from '../../config/application.ts'
import { applicationsIn, readRelease, readSaved } from '../../replicas/applications/index.ts'
import {
  EMPTY_RELEASE,
  hasRoutes,
  Id,
  isPartial,
  type Release,
} from '../../replicas/applications/schema.ts'
import { askThrough, waitForRollout } from '../../replicas/rollout/client.ts'
import { releasesOfRuns } from '../../replicas/cron/index.ts'
import { waitForCertificates } from '../client/certificate-wait.ts'
import { stopIdleHaproxy } from '../host/idle-haproxy.ts'
import { startUnit } from '../host/systemd.ts'
import { assertIsNewHost, CONFIG_FILE, configureHost, InitRefusedError } from '../init/configure.ts'
import { DEFAULTS, type InitOptions } from '../init/options.ts'
import { observeCluster } from '../init/cluster.ts'
import { waitForStart } from '../init/start.ts'
import { HostFiles, readReleaseIfAny } from './host-files.ts'
import {
  awaitHandshakes,
  configureTunnel,
  dial,
  listenForDial,
  observeNetwork,
  tunnelIdentity,
} from './host-network.ts'
import { demote, promote, renewJoinList } from './host-role.ts'
import { ownDigest } from './own-files.ts'
import type { Range } from './tree.ts'
import type { Tunnel } from './tunnel-plan.ts'
import { INSTALL_LOCK, succeeds } from './programs.ts'
import { sentenceFor } from '../init/sentences.ts'

export interface StageContext {
  readonly application: string
  readonly socket: string
  readonly host: StageHost
  /** Aborted when the laptop is gone. */
  readonly signal: AbortSignal
  readonly onLine: (line: string) => void
  readonly onReport: (report: DeployReport) => void
}

/** The state of one `muster stage`. */
export class StageHost {
  readonly listening = new AbortController()
  readonly #application: string
  readonly #socket: string
  #files: HostFiles | undefined

  constructor(application: string, socket: string) {
    this.#application = application
    this.#socket = socket
  }

  async files(): Promise<HostFiles> {
    const [application, socket] = [this.#application, this.#socket]
    const known =
      this.#files ?? new HostFiles((await hostOf({ application, socket })).stateDir, application)
    return (this.#files ??= known)
  }

  async close(): Promise<void> {
    await this.#files?.close()
  }
}

const FOLLOW_WAIT_MS = 5_000
/** An intruder can draw a stop out. After this time, the processes are killed. */
const CLEAN_STOP_MS = 15_000
const AGENT_WAIT_MS = 60_000

export const OPERATIONS = {
  /** Changes nothing. `agent` is undefined if none runs. */
  async survey(_: object, context: StageContext) {
    const own = { version: VERSION, digest: ownDigest(), network: await observeNetwork() }
    const host = await hostOf(context).catch((failure: unknown) => {
      if (failure instanceof AgentUnreachableError) return undefined
      throw failure
    })
    if (host === undefined) return { ...own, agent: undefined }
    const { paths, trees } = await context.host.files()
    const { members } = await apiRequest(context.socket, 'GET /v1/members')
    const { stateDir, withApplication } = host
    const releases = host.application.complete.map(({ release }) =>
      readReleaseIfAny(stateDir, context.application, release),
    )
    const agent = {
      ...host,
      wallMs: Date.now(),
      salt: existsSync(paths.salt) ? readFileSync(paths.salt, 'utf8') : undefined,
      trees: trees.names(),
      hasDatabase: applicationsIn(stateDir).some(name => hasDatabase(stateDir, name)),
      applications: applicationsIn(stateDir).flatMap(name => summaryOf(name, stateDir)),
      /** This host's part of each release in `application.complete`. Null if its file is damaged. */
      releases: releases.map(release => release ?? null),
      members: members.map(({ name, address, status, tags }) => ({
        name,
        ip: parseHostPort(address, 0)?.host ?? '',
        status,
        isBalancer: isBalancer(tags),
        hasApplication: withApplication.includes(name),
      })),
    }
    return { ...own, agent }
  },

  /** Does what `muster init` does. */
  async init(
    given: Pick<InitOptions, 'balancer' | 'join' | 'key' | 'balancerKey' | 'name' | 'bind'> & {
      listen?: string
    },
    { socket, signal }: StageContext,
  ) {
    using _lock = await waitForLock(INSTALL_LOCK, Number.POSITIVE_INFINITY, systemClock, signal)
    if (existsSync(CONFIG_FILE)) return { wasSetUp: true }
    const options = { ...DEFAULTS, ...given }
    await assertIsNewHost(false)
    const cluster = await observeCluster(options)
    if (cluster?.state === 'silent')
      throw new Error(
        `${hostname()} cannot reach ${cluster.peer}. Open the ports 7946 (TCP and UDP), 7947 and 20000 to 32767 between the hosts, or with a tunnel its whole interface, as by: ufw allow in on muster. If they have other addresses for each other, write those as cluster.bind in "hosts"`,
      )
    await configureHost(options).catch((failure: unknown) => {
      // Its message says that nothing was changed, but packages were installed.
      throw failure instanceof InitRefusedError
        ? new Error(failure.problems.map(sentenceFor).join('\n'))
        : failure
    })
    if (!(await startUnit())) throw new Error('this host has no systemd')
    await stopIdleHaproxy()
    await waitForStart(socket, true)
    return { wasSetUp: false }
  },

  /** Makes this host a balancer, or with no key a plain host. */
  async setRole(
    { balancerKey, listen }: { balancerKey?: string; listen?: string },
    context: StageContext,
  ) {
    using _lock = await waitForLock(INSTALL_LOCK, Number.POSITIVE_INFINITY, systemClock, context.signal)
    await (balancerKey === undefined
      ? demote(context)
      : promote({ balancerKey, ...(listen && { listen }) }, context))
    return {}
  },

  async renewJoinList(
    { lost, others }: { lost: readonly string[]; others: readonly string[] },
    context: StageContext,
  ) {
    using _lock = await waitForLock(INSTALL_LOCK, Number.POSITIVE_INFINITY, systemClock, context.signal)
    await renewJoinList(lost, others, context)
    return {}
  },

  /** With `dial` on another host, this shows whether both share a private network. */
  listen({ word }: { word: string }, { host }: StageContext) {
    return listenForDial(word, host.listening.signal)
  },

  async dial({ ips, port, word }: { ips: readonly string[]; port: number; word: string }) {
    return { way: await dial(ips, port, word) }
  },

  async stopListening(_: object, { host }: StageContext) {
    host.listening.abort()
    return {}
  },

  tunnelIdentity: (_request: object) => tunnelIdentity(),

  async tunnel(tunnel: Tunnel, { signal }: StageContext) {
    using _lock = await waitForLock(INSTALL_LOCK, Number.POSITIVE_INFINITY, systemClock, signal)
    await configureTunnel(tunnel)
    return {}
  },

  async handshakes({ keys }: { keys: readonly string[] }, { signal }: StageContext) {
    return { silent: await awaitHandshakes(keys, signal) }
  },

  /** @param volumes the names of Docker's volumes, and paths */
  async missingVolumes({ volumes }: { volumes: readonly string[] }) {
    const isThere = (name: string) =>
      name.startsWith('/') ? hasContent(name) : succeeds(['docker', 'volume', 'inspect', '--', name])
    const found = await Promise.all(volumes.map(async name => isThere(name)))
    return { missing: volumes.filter((_, index) => !found[index]) }
  },

  singlePoints(_: object, { application, socket }: StageContext) {
    return apiRequest(socket, 'GET /internal/single-points', { application })
  },

  /** @param isClean true also deletes the caches of the builds */
  async prepare(
    { salt, isClean }: { salt: string | undefined; isClean: boolean },
    context: StageContext,
  ) {
    const files = await context.host.files()
    await files.prepare(salt)
    if (isClean) await files.forgetBuilds(context)
    return {}
  },

  async listTree({ tree }: { tree: string }, { host }: StageContext) {
    return { payload: await (await host.files()).trees.open(tree).list() }
  },

  async readTree({ tree, ranges }: { tree: string; ranges: readonly Range[] }, { host }: StageContext) {
    return { payload: await (await host.files()).trees.open(tree).read(ranges) }
  },

  async beginTree({ tree, payload }: { tree: string; payload: Buffer }, { host }: StageContext) {
    return { batches: await (await host.files()).receiverOf(tree, true).begin(payload) }
  },

  async writeTree(
    { tree, ranges, payload }: { tree: string; ranges: readonly Range[]; payload: Buffer },
    { host }: StageContext,
  ) {
    await (await host.files()).receiverOf(tree).write(ranges, payload)
    return {}
  },

  async endTree({ tree }: { tree: string }, { host }: StageContext) {
    await (await host.files()).receiverOf(tree).end()
    return {}
  },

  async build(
    { code, commands, prefix }: { code: string; commands: readonly BuildCommand[]; prefix: string },
    context: StageContext,
  ) {
    return { tree: await (await context.host.files()).build(code, commands, prefix, context) }
  },

  /** Writes a release, lets the agent check it, and makes it ready to start. */
  async store(
    request: { id: string; release: Release; assets: readonly AssetsPlan[]; keepsDatabases: boolean },
    context: StageContext,
  ) {
    const { application, socket } = context
    const { release, assets, keepsDatabases } = request
    const files = await context.host.files()
    const id = Id.parse(request.id)
    const host = await hostOf(context)
    const write = (part: Release) => writeFileAtomic(files.paths.release(id), JSON.stringify(part))
    const read = (name: string | undefined) =>
      name === undefined ? undefined : readReleaseIfAny(host.stateDir, application, name)
    const [stored, running] = [read(id), read(host.application.complete[0]?.release)]
    const isReplaced = isPartial(stored, host.isBalancer)
    if (stored === undefined || isReplaced) await write(release)
    const offer = { application, release: id, keepsDatabases }
    const check = async () => {
      // The agent comes first, because it refuses a hook that others than root can change.
      const report = await apiRequest(socket, 'POST /internal/offer', offer)
      if (!keepsDatabases) await checkHook(release, running, host.node, context) // a rollback needs no provider
      return report
    }
    const report = await check().catch(async (failure: unknown) => {
      if (stored !== undefined && isReplaced) await write(stored)
      throw failure
    })
    const data = await files.activate(release, assets, host.application, context)
    if (isReplaced) await apiRequest(socket, 'POST /internal/offer', { ...offer, isReplaced })
    return { ...report, data }
  },

  /** Ends and deletes all that the application has here, except its data. Its services must be stopping. */
  async clean(_: object, context: StageContext) {
    const { application, socket, signal } = context
    const [files, { stateDir }] = [await context.host.files(), await hostOf(context)]
    const databases = databasesOf(stateDir, application)
    const hasStopped = async () => {
      const { services } = await apiRequest(socket, 'GET /v1/status')
      return (
        releasesOfRuns(stateDir, application).length === 0 &&
        services.every(({ name }) => applicationOf(name) !== application || databases.includes(name))
      )
    }
    await poll(hasStopped, { pauseMs: 200, timeoutMs: CLEAN_STOP_MS, signal })
    signal.throwIfAborted()
    await files.clean()
    context.onLine('waiting until its containers have stopped')
    await poll(hasStopped, { pauseMs: 200, signal })
    signal.throwIfAborted()
    return {}
  },

  offer(
    request: Omit<RequestOf<'POST /internal/offer'>, 'application'>,
    { application, socket }: StageContext,
  ) {
    return apiRequest(socket, 'POST /internal/offer', { ...request, application })
  },

  /** Starts the agents' job, unless another one runs. */
  begin(
    request: Omit<RequestOf<'POST /internal/application-deploy'>['body'], 'application'>,
    { application, socket }: StageContext,
  ) {
    return apiRequest(socket, 'POST /internal/application-deploy', {
      body: { ...request, application },
    })
  },

  /** Reports the events of a job until it ends. It waits for an agent that restarts. */
  async follow(
    { id, node }: { id: string; node: string },
    { application: service, socket, signal, onReport }: StageContext,
  ) {
    for (let after = 0; ; ) {
      const request = { service, id, node, after, wait: FOLLOW_WAIT_MS }
      const ask = () => apiRequest(socket, 'GET /internal/deploy', request, signal)
      // If the agent stays silent, the last request throws its error.
      const report =
        (await poll(() => ask().catch(() => undefined), {
          pauseMs: 500,
          timeoutMs: AGENT_WAIT_MS,
          signal,
        })) ?? (await ask())
      onReport(report)
      if (report.end !== undefined) return report
      after = report.count
    }
  },

  interrupt({ id }: { id: string }, { socket }: StageContext) {
    return apiRequest(socket, 'POST /internal/deploy-interrupt', { id })
  },

  /** Waits until a host that has caught up runs its services. @returns those that fail, with the reason */
  async settle({ services }: { services: readonly string[] }, { socket, signal }: StageContext) {
    const ask = askThrough(socket, undefined)
    return await Promise.all(
      services.map(service => waitForRollout({ ask, clock: systemClock, service }, signal)),
    )
  },

  async certificates(
    { hosts, awaitsDns }: { hosts: readonly string[]; awaitsDns: boolean },
    { socket, onLine }: StageContext,
  ) {
    return { areValid: await waitForCertificates(socket, onLine, hosts, awaitsDns) }
  },

  async prune(_: object, context: StageContext) {
    await (await context.host.files()).prune()
    return {}
  },
}

export type Operations = typeof OPERATIONS

/** A deploy makes an empty `DATA_DIR`, and Docker an empty folder for a missing volume. */
function hasContent(path: string): boolean {
  const stats = statSync(path, { throwIfNoEntry: false })
  return stats !== undefined && (!stats.isDirectory() || readdirSync(path).length > 0)
}

function hostOf({ socket, application }: Pick<StageContext, 'socket' | 'application'>) {
  return apiRequest(socket, 'GET /internal/application', { application })
}

/** Lets a new or changed hook check its token and its names. @throws with the hook's last line */
async function checkHook(
  release: Release,
  running: Release | undefined,
  node: string,
  { signal, onLine }: StageContext,
): Promise<void> {
  const [inputs, before] = [release, running].map(each => hookInputsOf(each, node))
  if (isDeepStrictEqual(inputs, before)) return
  const { callHook } = await import('../../balancer/vip/index.ts')
  for (const input of inputs ?? []) {
    const problem = await callHook('check', input, systemClock, signal)
    if (problem !== undefined)
      throw new Error(`the check of balancer.failover.hook has failed: ${problem}`)
    onLine('balancer.failover.hook has passed its check')
  }
}

function hookInputsOf(release: Release | undefined, node: string) {
  const { address = [], failover, pools } = release?.settings.balancer ?? { pools: {} }
  const settings = { address: sharedAddresses.parse(address), failover: failoverSchema.parse(failover) }
  const { hook: command, env, public_ips: publicIps } = settings.failover
  if (command === null) return []
  return electedAddressesOf(settings).map(ip => ({
    command,
    env,
    ip,
    node,
    publicIps,
    domains: hostNamesOf(pools),
  }))
}

/** Says where an application runs, and what this host has of it. Empty if it is removed, or its files are damaged. */
function summaryOf(name: string, stateDir: string) {
  try {
    const [deploy] = readSaved(stateDir, name).complete
    if (deploy === undefined || deploy.release.startsWith(EMPTY_RELEASE)) return []
    const release = readRelease(stateDir, name, deploy.release)
    const { hosts = {}, balancers = [], lacks = [], origin, settings } = release
    const ports = Object.values(origin?.ports ?? {})
    return {
      name,
      hosts,
      balancers,
      domains: hostNamesOf(settings.balancer?.pools ?? {}),
      ports,
      lacks,
      hasRoutes: hasRoutes(release),
    }
  } catch {
    return []
  }
}

function databasesOf(stateDir: string, application: string): readonly string[] {
  const { databases } = readSaved(stateDir, application)
  return (databases && readReleaseIfAny(stateDir, application, databases)?.databases) || []
}

function hasDatabase(stateDir: string, application: string): boolean {
  try {
    return databasesOf(stateDir, application).length > 0
  } catch {
    return false // the damaged file of a neighbour must not stop this deploy
  }
}
