import { type Clock, type Log, messageOf, Scope, sleep } from '../../base/tools/index.ts'
import { Balancer, type BalancerDeps } from './balancer.ts'
import { assertRunDir, type BalancerConfig, maintenancePath, socketPaths } from './config/config.ts'
import { RequestQueue, queuedPools } from './drivers/request-queue.ts'
import { servingPoolsQuery } from './drivers/queries.ts'
import { HaproxyControl } from './drivers/haproxy-control.ts'
import {
  descriptorLimit,
  findHaproxy,
  findMaster,
  findWorkerUser,
  readIfThere,
} from './drivers/haproxy-process.ts'
import { bindAddresses, parseStructure } from './file/config-structure.ts'
import { findRunning } from './drivers/lost-sockets.ts'
import { makeDirectories, writeIfChanged } from './drivers/files.ts'
import { assertBindable, hasIpv6 } from './drivers/test-bind.ts'
import {
  ConfigRefusedError,
  HaproxyStartError,
  type HaproxyProblem,
  TemplateError,
} from './config/errors.ts'
import { loadTemplate } from './load-template.ts'
import { Layout } from './plan/layout.ts'
import { renderSample } from './plan/static-servers.ts'
import type { FormerState } from './apply/adoption.ts'
import { Reconciler } from './apply/reconciler.ts'
import type { HaproxySpec } from './drivers/supervised-process.ts'
import { maintenanceMap } from './file/protections.ts'
import type { Render } from './file/template.ts'

const START_TIMEOUT_MS = 10_000
/** More time for each ordered certificate. HAProxy loads one in 3 ms of CPU time, but a host that boots is busy. */
const START_MS_PER_CERTIFICATE = 100
const START_POLL_MS = 10
/** Extra time for HAProxy to stop, because it may still queue and retry its last requests. */
const STOP_SPARE_MS = 10_000
const OTHER_FILE =
  'HAProxy was started with a different file from the one in balancer.config, and will not switch files until you stop HAProxy'
const BROKEN_TEMPLATE =
  'the template is broken; HAProxy is running with the last good configuration. ' +
  'Correct the template, then send SIGHUP'

/**
 * Starts HAProxy, or adopts the one that runs, and keeps it in the wanted state. A new HAProxy
 * starts with the servers of the last file. An adopted HAProxy is reloaded only if its
 * configuration differs. After an error, everything that was started is stopped again.
 * @throws HaproxyMissingError, HaproxyTooOldError, BalancerConfigError, BindError,
 * HaproxyStartError. TemplateError and ConfigRefusedError only if there is no last good file
 */
export async function startBalancer(
  wantedConfig: BalancerConfig,
  deps: BalancerDeps,
  signal?: AbortSignal,
): Promise<Balancer> {
  assertRunDir(wantedConfig)
  const { clock, log, haproxyProcess } = deps
  const haproxy = await findHaproxy(wantedConfig.haproxy)
  const running = await findRunning(socketPaths(wantedConfig).master, clock)
  const configPath = running?.configPath ?? wantedConfig.configPath
  const config = {
    ...wantedConfig,
    configPath,
    workerUser: await findWorkerUser(log),
    hasIpv6: await hasIpv6(),
  }
  if (config.configPath !== wantedConfig.configPath)
    log.warn({ reads: config.configPath, configured: wantedConfig.configPath }, OTHER_FILE)
  await makeDirectories(config.runDir, config.configPath)
  await writeIfChanged(maintenancePath(config), maintenanceMap(deps.maintenance ?? new Map(), config))
  const paths = { config: config.configPath, ...socketPaths(config) }
  const makeControl = deps.makeControl ?? ((...parts) => new HaproxyControl(...parts))
  const control = makeControl(haproxy, paths, clock, log)
  const { render, startProblem } = await loadTemplateOrLastFile(config, control, log)
  const layout = new Layout(config, render, await descriptorLimit())
  const reconciler = new Reconciler(layout, { clock, log, control })
  const wasHaproxyRunning = running !== undefined
  const savedServers = layout.hasUserTemplate ? await control.readSavedServers() : undefined
  if (wasHaproxyRunning) await adoptHaproxy(control, reconciler, savedServers)
  else await writeFirstFile(control, reconciler, savedServers, log)
  await using scope = new Scope()
  const queryServingPools = servingPoolsQuery(socketPaths(config), clock)
  // The request queue has the sockets where requests wait while a pool has no server.
  const requestQueue = new RequestQueue({ clock, log, queryServingPools })
  scope.defer(() => requestQueue.stop())
  await requestQueue.setPools(queuedPools(config))
  await haproxyProcess.start(haproxySpec(config, haproxy.path), running?.pid)
  if (!wasHaproxyRunning) {
    scope.defer(() => control.removeSockets())
    scope.defer(() => haproxyProcess.stop())
    await waitUntilReady(control, config, deps, signal)
  }
  const parts = { control, reconciler, requestQueue, startProblem, wasHaproxyRunning }
  const balancer = new Balancer({ ...deps, ...parts })
  scope.move() // `balancer.stop()` will stop the request queue and HAProxy
  balancer.wake()
  return balancer
}

/**
 * Returns the command that runs HAProxy, and how to stop it. `-db` keeps HAProxy in the
 * foreground, where the supervisor can watch it, even if its file says `daemon`. A stop may take
 * as long as the slowest server needs to answer. Pools in mode tcp do not count, because their
 * connections may never end.
 */
export function haproxySpec(config: BalancerConfig, haproxyPath: string): HaproxySpec {
  const master = `${socketPaths(config).master},mode,600,level,admin`
  const command = [haproxyPath, '-W', '-db', '-S', master, '-f', config.configPath]
  const httpPools = Object.values(config.pools).filter(({ mode }) => mode === 'http')
  const slowestMs = Math.max(0, ...httpPools.map(({ timeouts }) => timeouts.server))
  const stopTimeoutMs = slowestMs + STOP_SPARE_MS
  return { name: 'haproxy', command, stopSignal: 'SIGUSR1', stopTimeoutMs }
}

async function loadTemplateOrLastFile(
  config: BalancerConfig,
  control: HaproxyControl,
  log: Log,
): Promise<{ readonly render: Render; readonly startProblem: HaproxyProblem | undefined }> {
  try {
    return { render: await loadTemplate(config), startProblem: undefined }
  } catch (failure) {
    const lastFile = await control.adoptFile()
    if (lastFile === undefined || !(failure instanceof TemplateError)) throw failure
    log.error({ error: failure.message }, BROKEN_TEMPLATE)
    const startProblem = { code: failure.code, message: `${failure.message}: ${BROKEN_TEMPLATE}` }
    return { render: () => lastFile, startProblem }
  }
}

async function adoptHaproxy(
  control: HaproxyControl,
  reconciler: Reconciler,
  savedServers: FormerState['savedServers'],
): Promise<void> {
  await control.attach()
  const { servers } = await control.observe()
  reconciler.takeOver({ text: control.fileText ?? '', loaded: control.loaded, servers, savedServers })
}

/** Writes the file for a new HAProxy. If HAProxy refuses the file, or the disk is full, the last good one stays. */
async function writeFirstFile(
  control: HaproxyControl,
  reconciler: Reconciler,
  savedServers: FormerState['savedServers'],
  log: Log,
): Promise<void> {
  const lastFile = await control.adoptFile()
  const text = lastFile ?? ''
  reconciler.takeOver({ text, loaded: parseStructure(text), servers: undefined, savedServers })
  const newFile = reconciler.renderFile()
  // HAProxy may not notice that a port is in use: it can share the port (SO_REUSEPORT).
  await assertBindable(bindAddresses(parseStructure(newFile)))
  try {
    await control.install(newFile)
  } catch (failure) {
    if (lastFile === undefined) throw failure
    const why = failure instanceof ConfigRefusedError ? 'was refused' : 'cannot be written'
    log.error(
      { error: messageOf(failure) },
      `the new configuration ${why}; starting with the last good one`,
    )
  }
}

/** Waits until HAProxy answers on its master socket. @throws HaproxyStartError after 10 s or more */
async function waitUntilReady(
  control: HaproxyControl,
  { frontends }: BalancerConfig,
  { clock, haproxyProcess }: BalancerDeps,
  signal?: AbortSignal,
): Promise<void> {
  const certificates = Object.values(frontends).flatMap(({ tls }) => tls?.hosts ?? []).length
  const deadlineMs = clock.nowMs() + START_TIMEOUT_MS + certificates * START_MS_PER_CERTIFICATE
  let cause: unknown
  while (clock.nowMs() < deadlineMs) {
    try {
      if ((await findMaster(control.masterSocket, clock)) !== undefined) return await control.attach()
    } catch (failure) {
      cause = failure
    }
    await sleep(clock, START_POLL_MS, signal)
  }
  const reason = haproxyProcess.status().reason ?? 'its master socket did not answer'
  throw new HaproxyStartError(reason, { cause })
}

/**
 * Checks whether a balancer with this configuration can be started. Call this before anything else is
 * started. If HAProxy has no file yet, renders a file without servers, and writes it if `haproxy -c`
 * accepts it.
 * @throws HaproxyMissingError, HaproxyTooOldError, BalancerConfigError, BindError, ConfigRefusedError.
 * TemplateError only if there is no last good file
 */
export async function assertStartable(
  config: BalancerConfig,
  { clock, log }: { readonly clock: Clock; readonly log: Log },
): Promise<void> {
  assertRunDir(config)
  const haproxy = await findHaproxy(config.haproxy)
  const paths = { config: config.configPath, ...socketPaths(config) }
  const running = await findRunning(paths.master, clock)
  const lastFile = await readIfThere(running?.configPath ?? config.configPath)
  try {
    const render = await loadTemplate(config)
    if (running !== undefined) return // HAProxy keeps its old file if it refuses the new one
    const text = await firstFileOf(config, render)
    await assertBindable(bindAddresses(parseStructure(text)))
    if (lastFile !== undefined) return // HAProxy can start with the last file
    await makeDirectories(config.runDir, config.configPath)
    await new HaproxyControl(haproxy, paths, clock, log).install(text)
  } catch (failure) {
    const startsWithLastFile = lastFile !== undefined && failure instanceof TemplateError
    if (!startsWithLastFile) throw failure
  }
}

async function firstFileOf(config: BalancerConfig, render: Render): Promise<string> {
  const settings = { ...config, workerUser: await findWorkerUser(), hasIpv6: await hasIpv6() }
  return new Layout(settings, render, await descriptorLimit()).renderFile([]).text
}

/**
 * Renders HAProxy's file twice: `first` has no members, and `sample` has a made-up member in each pool.
 * @throws TemplateError
 */
export async function filesOf(config: BalancerConfig): Promise<{ first: string; sample: string }> {
  const render = await loadTemplate(config)
  return { first: await firstFileOf(config, render), sample: renderSample(render, config).text }
}
