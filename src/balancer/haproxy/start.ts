import { type Clock, type Log, messageOf, Scope, sleep } from '../../base/tools/index.ts'
import { Balancer, type BalancerDeps } from './balancer.ts'
import {
  assertRunDirUsableForSockets,
  type BalancerConfig,
  maintenanceMapPath,
  socketPaths,
} from './config/config.ts'
import { RequestQueue, listQueuedPools } from './drivers/request-queue.ts'
import { createServingPoolsQuery } from './drivers/queries.ts'
import { HaproxyControl } from './drivers/haproxy-control.ts'
import {
  readDescriptorLimit,
  findHaproxy,
  findMaster,
  findWorkerUser,
  readIfExists,
} from './drivers/haproxy-process.ts'
import { listBindAddresses, parseStructure } from './file/config-structure.ts'
import { findRunningHaproxy } from './drivers/lost-sockets.ts'
import { makeDirectories, writeIfChanged } from './drivers/config-files.ts'
import { assertBindable, hasIpv6 } from './drivers/test-bind.ts'
import {
  ConfigRefusedError,
  HaproxyStartError,
  type HaproxyProblem,
  TemplateError,
} from './config/errors.ts'
import { loadTemplate } from './load-template.ts'
import { ServerLayout } from './plan/layout.ts'
import { renderWithSampleServers } from './plan/static-servers.ts'
import type { PreviousAgentState } from './apply/adoption.ts'
import { Reconciler } from './apply/reconciler.ts'
import type { HaproxySpec } from './drivers/supervised-process.ts'
import { maintenanceMap } from './file/protections.ts'
import type { Render } from './file/template.ts'

const START_TIMEOUT_MS = 10_000
/**
 * The additional startup time allowed for each automatically obtained certificate. HAProxy needs only 3
 * ms of CPU time to load a certificate, but a host is busy while it boots.
 */
const START_MS_PER_CERTIFICATE = 100
const START_POLL_MS = 10
/**
 * The additional time that HAProxy gets to stop, because its last requests may still be queued and
 * retried.
 */
const STOP_MARGIN_MS = 10_000
const OTHER_FILE_WARNING =
  'HAProxy was started with a different file from the one in balancer.config, and will not switch files until you stop HAProxy'
const BROKEN_TEMPLATE_MESSAGE =
  'the template is broken; HAProxy is running with the last good configuration. ' +
  'Correct the template, then send SIGHUP'

/**
 * Starts HAProxy, or adopts an HAProxy that is already running, and keeps it in the desired state. A
 * new HAProxy starts with the servers from the previous configuration file. An adopted HAProxy is
 * reloaded only if its configuration differs. If an error occurs, everything that was started is
 * stopped again.
 * @throws HaproxyMissingError, HaproxyTooOldError, BalancerConfigError, BindError or HaproxyStartError.
 *   TemplateError and ConfigRefusedError are thrown only if there is no earlier working configuration
 *   file to fall back on.
 */
export async function startBalancer(
  wantedConfig: BalancerConfig,
  deps: BalancerDeps,
  signal?: AbortSignal,
): Promise<Balancer> {
  assertRunDirUsableForSockets(wantedConfig)
  const { clock, log, haproxyProcess } = deps
  const haproxy = await findHaproxy(wantedConfig.haproxy)
  const running = await findRunningHaproxy(socketPaths(wantedConfig).master, clock)
  const configPath = running?.configPath ?? wantedConfig.configPath
  const config = {
    ...wantedConfig,
    configPath,
    workerUser: await findWorkerUser(log),
    hasIpv6: await hasIpv6(),
  }
  if (config.configPath !== wantedConfig.configPath)
    log.warn({ reads: config.configPath, configured: wantedConfig.configPath }, OTHER_FILE_WARNING)
  await makeDirectories(config.runDir, config.configPath)
  await writeIfChanged(
    maintenanceMapPath(config),
    maintenanceMap(deps.maintenance ?? new Map(), config),
  )
  const paths = { config: config.configPath, ...socketPaths(config) }
  const makeControl = deps.makeControl ?? ((...parts) => new HaproxyControl(...parts))
  const control = makeControl(haproxy, paths, clock, log)
  const { render, startProblem } = await loadTemplateOrLastFile(config, control, log)
  const layout = new ServerLayout(config, render, await readDescriptorLimit())
  const reconciler = new Reconciler(layout, { clock, log, control })
  const wasHaproxyRunning = running !== undefined
  const savedServers = layout.hasUserTemplate ? await control.readSavedServers() : undefined
  if (wasHaproxyRunning) await adoptHaproxy(control, reconciler, savedServers)
  else await writeInitialConfigFile(control, reconciler, savedServers, log)
  await using scope = new Scope()
  const queryServingPools = createServingPoolsQuery(socketPaths(config), clock)
  // The request queue provides the sockets on which requests wait while a pool has no server.
  const requestQueue = new RequestQueue({ clock, log, queryServingPools })
  scope.defer(() => requestQueue.stop())
  await requestQueue.setPools(listQueuedPools(config))
  await haproxyProcess.start(buildHaproxySpec(config, haproxy.path), running?.pid)
  if (!wasHaproxyRunning) {
    scope.defer(() => control.removeSockets())
    scope.defer(() => haproxyProcess.stop())
    await waitUntilReady(control, config, deps, signal)
  }
  const parts = { control, reconciler, requestQueue, startProblem, wasHaproxyRunning }
  const balancer = new Balancer({ ...deps, ...parts })
  scope.move() // From here on, `balancer.stop()` is responsible for stopping the request queue and HAProxy.
  balancer.wake()
  return balancer
}

/**
 * Builds the command that runs HAProxy, and the settings for stopping it. `-db` keeps HAProxy in the
 * foreground even if its configuration says `daemon`, so that the supervisor can monitor it. The stop
 * timeout is based on the longest server timeout of the HTTP pools. TCP pools are ignored, because
 * their connections may never end.
 */
export function buildHaproxySpec(config: BalancerConfig, haproxyPath: string): HaproxySpec {
  const master = `${socketPaths(config).master},mode,600,level,admin`
  const command = [haproxyPath, '-W', '-db', '-S', master, '-f', config.configPath]
  const httpPools = Object.values(config.pools).filter(({ mode }) => mode === 'http')
  const slowestMs = Math.max(0, ...httpPools.map(({ timeouts }) => timeouts.server))
  const stopTimeoutMs = slowestMs + STOP_MARGIN_MS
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
    const lastFile = await control.adoptConfigFile()
    if (lastFile === undefined || !(failure instanceof TemplateError)) throw failure
    log.error({ error: failure.message }, BROKEN_TEMPLATE_MESSAGE)
    const startProblem = {
      code: failure.code,
      message: `${failure.message}: ${BROKEN_TEMPLATE_MESSAGE}`,
    }
    return { render: () => lastFile, startProblem }
  }
}

async function adoptHaproxy(
  control: HaproxyControl,
  reconciler: Reconciler,
  savedServers: PreviousAgentState['savedServers'],
): Promise<void> {
  await control.attach()
  const { servers } = await control.observe()
  reconciler.adoptPreviousState({
    text: control.fileText ?? '',
    loaded: control.loaded,
    servers,
    savedServers,
  })
}

/**
 * Writes the configuration file for a new HAProxy. If HAProxy rejects the file or the disk is full, the
 * last working file is kept.
 */
async function writeInitialConfigFile(
  control: HaproxyControl,
  reconciler: Reconciler,
  savedServers: PreviousAgentState['savedServers'],
  log: Log,
): Promise<void> {
  const lastFile = await control.adoptConfigFile()
  const text = lastFile ?? ''
  reconciler.adoptPreviousState({
    text,
    loaded: parseStructure(text),
    servers: undefined,
    savedServers,
  })
  const newFile = reconciler.renderFile()
  // Check the ports first. HAProxy may not notice that a port is already in use, because it can share
  // the port through SO_REUSEPORT.
  await assertBindable(listBindAddresses(parseStructure(newFile)))
  try {
    await control.installConfig(newFile)
  } catch (failure) {
    if (lastFile === undefined) throw failure
    const why = failure instanceof ConfigRefusedError ? 'was refused' : 'cannot be written'
    log.error(
      { error: messageOf(failure) },
      `the new configuration ${why}; starting with the last good one`,
    )
  }
}

/**
 * Waits until HAProxy responds on its master socket.
 * @throws HaproxyStartError if HAProxy doesn't respond within 10 s, plus some extra time for each
 *   certificate.
 */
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
 * Verifies that a load balancer can be started with this configuration. Call it before starting
 * anything else. If HAProxy has no configuration file yet, this renders one without servers, and writes
 * it if `haproxy -c` accepts it.
 * @throws HaproxyMissingError, HaproxyTooOldError, BalancerConfigError, BindError or
 *   ConfigRefusedError. TemplateError is thrown only if there is no earlier working configuration file
 *   to fall back on.
 */
export async function assertStartable(
  config: BalancerConfig,
  { clock, log }: { readonly clock: Clock; readonly log: Log },
): Promise<void> {
  assertRunDirUsableForSockets(config)
  const haproxy = await findHaproxy(config.haproxy)
  const paths = { config: config.configPath, ...socketPaths(config) }
  const running = await findRunningHaproxy(paths.master, clock)
  const lastFile = await readIfExists(running?.configPath ?? config.configPath)
  try {
    const render = await loadTemplate(config)
    // No further checks are needed if HAProxy is running, because it keeps its old configuration if it
    // rejects the new one.
    if (running !== undefined) return
    const text = await renderFileWithoutServers(config, render)
    await assertBindable(listBindAddresses(parseStructure(text)))
    if (lastFile !== undefined) return // HAProxy can fall back on the previous configuration file.
    await makeDirectories(config.runDir, config.configPath)
    await new HaproxyControl(haproxy, paths, clock, log).installConfig(text)
  } catch (failure) {
    const startsWithLastFile = lastFile !== undefined && failure instanceof TemplateError
    if (!startsWithLastFile) throw failure
  }
}

async function renderFileWithoutServers(config: BalancerConfig, render: Render): Promise<string> {
  const settings = { ...config, workerUser: await findWorkerUser(), hasIpv6: await hasIpv6() }
  return new ServerLayout(settings, render, await readDescriptorLimit()).renderFile([]).text
}

/**
 * Renders two versions of HAProxy's configuration file: `first` has no members, and `sample` has a
 * fictitious member in each pool.
 * @throws TemplateError
 */
export async function renderPreviewFiles(
  config: BalancerConfig,
): Promise<{ first: string; sample: string }> {
  const render = await loadTemplate(config)
  return {
    first: await renderFileWithoutServers(config, render),
    sample: renderWithSampleServers(render, config).text,
  }
}
