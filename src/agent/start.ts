/**
 * Starts each part of the agent, and gives it the parts that it needs. For a new capability, add
 * a folder and a few lines here. A scope owns all started parts, and stops them in reverse order.
 */
import { join } from 'node:path'
import { type ApiBackend, RefusedError, startApi } from '../api/index.ts'
import { componentLog, type Deps, isMainOfContainer, Scope } from '../base/index.ts'
import {
  answerWhy,
  askForVerdict,
  loadReport,
  OtherAgents,
  type Reporter,
  type Sources,
  whyReport,
} from '../diagnostics/index.ts'
import { Agent } from './agent.ts'
import { checkBalancing, startBalancing } from './balancer/balancing.ts'
import { certificateMessages, certificateWarnings } from './certificates/report.ts'
import { keepCertificates, startCertificates } from './certificates/start-certificates.ts'
import { type AgentConfig, saveLastGood } from '../config/index.ts'
import { Configuring } from './apply/configuring.ts'
import {
  followRoutes,
  RouteClaims,
  JsonFile,
  routesTag,
  routeWarnings,
  watchContainers,
} from '../providers/index.ts'
import { Generations } from './apply/generations.ts'
import { startWatching } from './apply/watching.ts'
import { Dashboard } from './dashboard.ts'
import { drainCommands, OperatorDrains } from '../drain/index.ts'
import { claimDirectory, lockRunDir } from './drivers/run-dir-lock.ts'
import { isDiskFull } from './drivers/usage.ts'
import {
  assertTagsFit,
  followAddress,
  isOwnQuery,
  keyWarnings,
  NodeTags,
  pingBalancers,
  startEngine,
  startJoining,
  startPeers,
  TagsFile,
} from '../cluster/index.ts'
import { collectEarlyEvents, startHandlers } from '../handlers/index.ts'
import { EventLog, memberReport } from './journal/event-log.ts'
import { historyOf } from './journal/journal-api.ts'
import { startJournalWriter } from './journal/journal-writer.ts'
import { type AgentLog, rpcWarnings, startRpc } from './rpc/rpc.ts'
import { Deploys, Releases } from '../deploy/index.ts'
import { HostMeter } from './services/host-meter.ts'
import { logsOf } from './services/logs.ts'
import type { ServiceStatus } from '../supervisor/index.ts'
import { HostServices, type StartupAbort, replaceOutdated, startServices } from './services/services.ts'
import { statusOf } from './status.ts'

const HANDOVER_ENDS_CONTAINER =
  'nothing was done: this agent is the main process of a container, which would end with it. Restart the container instead'

interface AgentDeps extends Deps {
  readonly log: AgentLog
  readonly pid: number
  readonly readConfig: () => AgentConfig
  readonly startupAbort: StartupAbort
  /** Gets the output of the main service. */
  readonly printOutput: (line: string) => void
}

/**
 * Starts all that the configuration asks for. Resolves when the node gossips, its services have
 * processes and, on a balancer, HAProxy takes traffic. Joining continues in the background.
 * @throws the first error. All parts are stopped then, except services of an earlier agent
 */
export async function startAgent(loaded: AgentConfig, deps: AgentDeps): Promise<Agent> {
  const { clock, log, pid, readConfig, startupAbort } = deps
  const { signal } = startupAbort
  signal.throwIfAborted()
  await using scope = new Scope()
  for (const warning of loaded.warnings) log.warn({}, warning)

  // First check the configuration, and that no other agent uses the run directory.
  assertTagsFit(loaded.node.tags, loaded.services)
  const lock = await lockRunDir(loaded.run_dir, clock, signal)
  scope.defer(() => lock.release({ remove: true }))
  claimDirectory('state_dir', loaded.state_dir)
  const journalWriter = await startJournalWriter(loaded, deps, scope)
  const { journal } = journalWriter
  let apiBackend: ApiBackend | undefined // until it is set, the API answers that the agent is starting
  const apiDeps = { clock, journal, log: componentLog(log, 'api'), backend: () => apiBackend }
  scope.use(await startApi({ socketPath: loaded.api.socket }, apiDeps))
  const dashboard = await Dashboard.start(loaded, apiDeps, scope)
  await checkBalancing(loaded, { clock, log: componentLog(log, 'balancer') })

  // Start the services before gossip, so that the node's first message lists the ready ones.
  const supervisor = await startServices(loaded, deps, scope)
  journalWriter.followServices(supervisor, scope)
  const { tags_file } = loaded.cluster
  const tagsFile = tags_file === undefined ? undefined : new TagsFile(tags_file)
  const tags = new NodeTags(loaded.node.tags, loaded.services, {
    log,
    supervisor,
    file: tagsFile,
    isMainOfContainer: isMainOfContainer(),
  })
  const containers = loaded.docker.discover ? await watchContainers(loaded, deps, scope) : undefined
  tags.setContainers(containers?.publishedServers() ?? [])
  const firstTags = tags.all()
  const { serf, gossip, keyring } = await startEngine(loaded, firstTags, deps, scope, signal)
  const joinsNow = gossip !== undefined // with `engine: serf`, this node is already in the cluster
  journalWriter.followMembers(serf, joinsNow, scope)
  const earlyEvents = collectEarlyEvents(serf, joinsNow) // for the handlers, which start later
  const node = serf.local().name // with `engine: serf`, it can differ from `node.name`
  const config: AgentConfig = { ...loaded, node: { ...loaded.node, name: node } }
  const { balancer, cluster, state_dir } = config

  const generations = new Generations(join(state_dir, 'generations'), deps)
  const settings = balancer && (await generations.load(balancer))
  const routes = new RouteClaims(new JsonFile(join(state_dir, 'routes.json')), log)
  if (balancer !== undefined) await routes.load()
  if (containers === undefined) routes.set(node)
  const peersDeps = { log, serf, ring: keyring, backend: () => apiBackend }
  const { askNode, askBalancer } = await startPeers(config, peersDeps, scope)
  const certificatesDeps = { ...deps, serf, journal, askBalancer }
  const certificates =
    settings && (await startCertificates(config, settings.settings, certificatesDeps, scope))
  const balancerDeps = { ...deps, serf, gossip, supervisor, journalWriter, containers, routes }
  const balancing = settings && (await startBalancing(config, settings, balancerDeps, scope, signal))
  if (balancing !== undefined) await dashboard.listenForHaproxy()
  // Not while a rollback is in force, because `record` would end it.
  if (balancer && !generations.rolledBackTo) await generations.record(balancer, 'start')

  tags.follow(serf, firstTags)
  scope.defer(supervisor.onChange(() => void tags.announce()))
  if (containers !== undefined) {
    // Without a ring key, other hosts cannot ask for the routes.
    const announce = () =>
      tags.setContainers(
        containers.publishedServers(),
        keyring && routesTag(containers.publishedRoutes()),
      )
    scope.defer(containers.onChange(announce))
    announce()
  }
  const services = new HostServices({ clock, log, serf, supervisor, tags, journal })
  const handlers = startHandlers(
    config,
    { clock, log, serf, isHidden: isOwnQuery },
    scope,
    earlyEvents(),
  )
  const saveFiles = (applied: AgentConfig) => saveLastGood(applied, log)
  await saveFiles(loaded)
  const configuringDeps = {
    ...{
      readConfig,
      saveFiles,
      balancing,
      certificates,
      generations,
      journal,
      services,
      handlers,
      tags,
    },
  }
  const configuring = new Configuring(config, configuringDeps)
  const drains = new OperatorDrains({ clock, serf })
  const deploys = scope.use(new Deploys({ clock, log, journal }))
  const hostMeter = new HostMeter({ clock, stateDir: state_dir, supervisor, containers })
  let reporter: Reporter | undefined // its warnings are among its own sources
  const agent = new Agent({
    node,
    configuring,
    clock,
    log,
    stopTimeoutMs: loaded.stop_timeout,
    serf,
    supervisor,
    services,
    balancing,
    journalWriter,
    endReports: why => reporter?.end(why),
  })

  let addressWarnings: ReturnType<typeof followAddress> | undefined
  const reportDeps = { clock, serf, canShare: askBalancer !== undefined, certificates, balancing }
  const sources: Sources = {
    clock,
    log,
    serf,
    journal,
    balancer: balancing,
    others: new OtherAgents({ clock, log, serf }),
    hasJoinList: cluster.join.length > 0,
    services: () => supervisor.services(),
    warnings: () => [
      ...services.warnings(),
      ...configuring.warnings(),
      ...(isDiskFull(state_dir) ? [{ code: 'disk-full', path: state_dir } as const] : []),
      ...(containers?.warnings() ?? []),
      ...(balancing?.warnings() ?? []),
      ...keyWarnings(config),
      ...routeWarnings(containers, serf, keyring !== undefined),
      ...certificateWarnings(reportDeps),
      ...rpcWarnings(config),
      ...(addressWarnings?.() ?? []),
      ...(reporter?.warnings() ?? []),
    ],
    certificates: () => certificateMessages(reportDeps),
    // After a shutdown of gossip, no balancer can be asked.
    drains: async () => (serf.state() === 'shutdown' ? [] : (await drains.list()).drains),
    fileProblem: () => configuring.fileProblem(),
    keyWarnings: () => configuring.keyWarnings(keyring?.primary),
  }
  scope.defer(answerWhy(sources))
  const events = new EventLog(clock)
  scope.defer(serf.onEvent(event => events.append(event)))
  if (balancing !== undefined) {
    const followDeps = { clock, log, serf, containers, configuring, askNode: keyring && askNode }
    followRoutes(routes, followDeps, scope)
    const { Reporter } = await loadReport()
    reporter = new Reporter({
      ...{ sources, balancing, supervisor, journal },
      config: () => configuring.inForce,
      canAskOthers: keyring !== undefined && config.api.peer_port !== false,
      deploys: () => deploys.jobs(),
    })
    await reporter.start(scope)
    scope.defer(deploys.onChange(() => reporter?.wake()))
  }
  if (gossip !== undefined) {
    pingBalancers(gossip, deps, scope)
    await startRpc(config, { clock, log, serf: gossip, journal, tags, agent }, scope, signal)
  }
  apiBackend = {
    node,
    askNode,
    configuring,
    keys: dashboard.commands(serf, balancing),
    reporter,
    verdict: () => reporter?.verdict() ?? askForVerdict({ serf, clock }),
    ...drainCommands({ node, clock, log, drains, journal, balancer: balancing }),
    restart: async ({ service, user }) => services.restart(service, user),
    rollout: service => services.rollout(service),
    releases: new Releases({
      ...deps,
      node,
      supervisor,
      journal,
      servicesInFiles: () => readConfig().services,
    }),
    deploys,
    host: () => hostMeter.report(),
    routes: () => containers?.publishedRoutes(),
    certificates: ip => certificates?.shareWith(ip),
    reject: ({ service, user }) => services.reject(service, user),
    status: () => statusOf({ node, pid, serf, supervisor, balancing, sources }),
    members: async () => serf.members().map(memberReport),
    events: (since, waitMs) => events.after(since, waitMs),
    history: query => historyOf(journal, query, reporter?.past),
    logs: query => logsOf({ node, clock, supervisor, balancer: balancing?.balancer }, query),
    why: subject => whyReport(sources, subject),
    handover: async () => {
      if (isMainOfContainer()) throw new RefusedError(HANDOVER_ENDS_CONTAINER)
      void agent.handover() // the client gets its answer before the API ends
    },
  }

  startJoining(config, { ...deps, serf, supervisor, onJoined: () => balancing?.updateServers() }, scope)
  replaceOutdated(cluster, services, { clock, serf, supervisor }, scope)
  const reload = () => configuring.applyAgain('acme', 'certificates')
  if (certificates && balancing)
    keepCertificates(certificates, { balancer: balancing.balancer, supervisor, reload }, scope)
  startWatching(configuring, deps, scope)
  if (gossip !== undefined)
    addressWarnings = followAddress(serf.local().ip, { ...deps, restart: () => agent.restart() }, scope)
  journalWriter.recordAtEnd('stopped') // instead of a failed start, because the start is complete
  agent.takeOwnership(scope.move())
  if (config.mainService !== undefined) {
    const endIfFailed = ({ name, state, reason }: ServiceStatus) => {
      if (name === config.mainService && state === 'quarantined') agent.endAfter(reason)
    }
    supervisor.onChange(endIfFailed)
    for (const service of supervisor.services()) endIfFailed(service) // it may have failed meanwhile
  }
  return agent
}
