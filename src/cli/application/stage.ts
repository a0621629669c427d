/**
 * The work that `muster deploy` has done on a host, as root. `muster stage` reads one request, and writes
 * its messages as lines of JSON. The laptop imports only the types of this file.
 */
import { existsSync, readFileSync } from 'node:fs'
import { hostname, setPriority } from 'node:os'
import { makeDirectory, poll, systemClock, VERSION, writeFileAtomic } from '../../base/tools/index.ts'
import { AgentUnreachableError, apiRequest, type RequestOf } from '../../cluster/api/index.ts'
import type { DeployReport } from '../../replicas/deploy/responses.ts'
import { isBalancer } from '../../cluster/tags/tags.ts'
import type { BuildPlan } from '../../config/application.ts'
import { readRelease } from '../../replicas/applications/index.ts'
import { Id, type Release } from '../../replicas/applications/schema.ts'
import { askThrough, waitForRollout } from '../../replicas/deploy/client.ts'
import { waitForCertificates } from '../client/certificate-wait.ts'
import { stopIdleHaproxy } from '../host/idle-haproxy.ts'
import { startUnit } from '../host/systemd.ts'
import { assertIsNewHost, configureHost, InitRefusedError } from '../init/configure.ts'
import { DEFAULTS, type InitOptions } from '../init/options.ts'
import { observeCluster } from '../init/cluster.ts'
import { waitForStart } from '../init/start.ts'
import { Builds } from './builds.ts'
import { ownDigest } from './own-files.ts'
import { sentenceFor } from '../init/sentences.ts'

export interface StageContext {
  readonly application: string
  readonly socket: string
  /** Aborted when the laptop is gone. */
  readonly signal: AbortSignal
  readonly onLine: (line: string) => void
  readonly onReport: (report: DeployReport) => void
}

const FOLLOW_WAIT_MS = 5_000
const AGENT_WAIT_MS = 60_000

export const OPERATIONS = {
  /** Changes nothing. `agent` is undefined if none runs. */
  async survey(_: object, context: StageContext) {
    const own = { version: VERSION, digest: ownDigest() }
    const host = await hostOf(context).catch((failure: unknown) => {
      if (failure instanceof AgentUnreachableError) return undefined
      throw failure
    })
    if (host === undefined) return { ...own, agent: undefined }
    const builds = new Builds(host.stateDir, context.application, context)
    const { members } = await apiRequest(context.socket, 'GET /v1/members')
    const [active] = host.application.complete
    const agent = {
      ...host,
      wallMs: Date.now(),
      salt: existsSync(builds.paths.salt) ? readFileSync(builds.paths.salt, 'utf8') : undefined,
      builds: builds.complete(),
      release: active && readRelease(host.stateDir, context.application, active.release),
      members: members.map(({ name, status, tags }) => ({
        name,
        status,
        isBalancer: isBalancer(tags),
      })),
    }
    return { ...own, agent }
  },

  /** Does what `muster init` does. */
  async init(
    given: Pick<InitOptions, 'balancer' | 'join' | 'key' | 'balancerKey' | 'name' | 'bind'> & {
      listen?: string
    },
    { socket }: StageContext,
  ) {
    const options = { ...DEFAULTS, ...given }
    await assertIsNewHost(false)
    const cluster = await observeCluster(options)
    if (cluster?.state === 'silent')
      throw new Error(
        `${hostname()} cannot reach ${cluster.peer}. Open the ports 7946 (TCP and UDP), 7947 and 20000 to 29999 between the hosts. If they have other addresses for each other, write those as cluster.bind in "hosts"`,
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
    return {}
  },

  async prepare({ build, salt }: { build: string; salt: string }, context: StageContext) {
    return await (await buildsOf(context)).prepare(Id.parse(build), salt)
  },

  async build({ build, plan }: { build: string; plan: BuildPlan }, context: StageContext) {
    setPriority(10) // the running release comes first
    await (await buildsOf(context)).make(Id.parse(build), plan)
    return {}
  },

  async read({ id }: { id: string }, context: StageContext) {
    return readRelease((await hostOf(context)).stateDir, context.application, Id.parse(id))
  },

  /** Writes a release, unless the host has it, and lets the agent check it. */
  async store(
    request: { id: string; release?: Release | undefined; keepsDatabases: boolean },
    context: StageContext,
  ) {
    const { application, socket } = context
    const { stateDir } = await hostOf(context)
    const builds = new Builds(stateDir, application, context)
    const id = Id.parse(request.id)
    const path = builds.paths.release(id)
    await makeDirectory(builds.paths.releases)
    if (request.release !== undefined && !existsSync(path))
      await writeFileAtomic(path, JSON.stringify(request.release))
    const { keepsDatabases } = request
    const report = await apiRequest(socket, 'POST /internal/offer', {
      application,
      release: id,
      keepsDatabases,
    })
    const { build } = readRelease(stateDir, application, id)
    if (build !== undefined) await builds.activate(build)
    return report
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

  async certificates(_: object, { socket }: StageContext) {
    return { areValid: await waitForCertificates(socket) }
  },

  async prune(_: object, context: StageContext) {
    await (await buildsOf(context)).prune()
    return {}
  },
}

export type Operations = typeof OPERATIONS

function hostOf({ socket, application }: StageContext) {
  return apiRequest(socket, 'GET /internal/application', { application })
}

async function buildsOf(context: StageContext): Promise<Builds> {
  return new Builds((await hostOf(context)).stateDir, context.application, context)
}
