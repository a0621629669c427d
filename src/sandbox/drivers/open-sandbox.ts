import { mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Clock, messageOf, type Random, type Scope, sleep } from '../../base/tools/index.ts'
import { withDeadline } from '../deadline.ts'
import { MUSTER } from '../programs.ts'
import { get } from './get.ts'
import { startCleanupGuard } from './leftovers.ts'
import { findFreePorts } from './ports.ts'
import { Sandbox, type SandboxTemplate } from './sandbox.ts'

export interface SandboxOptions {
  readonly template: SandboxTemplate
  /** The initial number of servers. */
  readonly servers: number
  /** Adds a server that is announced only through its agent's tags. */
  readonly plainServer?: boolean
  /**
   * Makes the web servers exit immediately on SIGTERM, even during a request, like programs without
   * graceful shutdown.
   */
  readonly diesAtOnce?: boolean
  /**
   * The path of an HAProxy executable. The sandbox runs a copy of it, so that the executable can be
   * replaced later.
   */
  readonly ownHaproxy?: string
  /** Serves HTTPS at `httpsAddress` too, with a self-signed certificate. */
  readonly hasHttps?: boolean
}

interface SandboxDeps {
  readonly scope: Scope
  readonly clock: Clock
  readonly random: Random
  readonly say: (sentence: string) => void
}

const START_MS_MAX = 120_000
/**
 * The longest temporary directory path that the sandbox uses. Unix socket paths are limited to 108
 * bytes, and the agents create their sockets below this directory.
 */
const DIRECTORY_BYTES_MAX = 40

/**
 * Starts a load balancer and its servers on this machine, and waits until every server has responded to
 * a request. They are stopped when `scope` is disposed, and also if this process is killed.
 * @throws If they don't respond in time. The agents' logs are printed first.
 */
export async function startSandbox(
  options: SandboxOptions,
  deps: SandboxDeps,
  signal: AbortSignal,
): Promise<Sandbox> {
  const { clock, say } = deps
  const sandbox = await createSandbox(options, deps)
  if (options.ownHaproxy !== undefined) sandbox.installHaproxy(options.ownHaproxy)
  if (options.hasHttps === true) await sandbox.enableHttps()
  const balancer = sandbox.startBalancer(options.template)
  for (let i = 0; i < options.servers; i++) await sandbox.addServer()
  if (options.plainServer === true) await sandbox.addUnsupervisedServer()
  const agents = [balancer, ...sandbox.servers.map(server => server.agent)]
  try {
    await withDeadline(clock, START_MS_MAX, signal, ended =>
      waitUntilAllServersRespond(sandbox, clock, ended),
    )
  } catch (cause) {
    signal.throwIfAborted()
    for (const { name } of agents) say(`Log of ${name}:\n${sandbox.readLogTail(name)}`)
    throw new Error(
      `the sandbox did not come up within ${START_MS_MAX / 1000} s: ${messageOf(cause)}`,
      {
        cause,
      },
    )
  }
  return sandbox
}

/**
 * Creates a sandbox with free ports, but doesn't start any agents. Processes that are started later are
 * cleaned up as in `startSandbox`.
 */
export async function createSandbox(
  options: Pick<SandboxOptions, 'servers' | 'diesAtOnce'>,
  { scope, clock, random, say }: SandboxDeps,
): Promise<Sandbox> {
  const ips = Array.from({ length: options.servers + 4 }, (_, i) => `127.0.0.${i + 1}`)
  const ports = await findFreePorts(ips, say)
  const directory = mkdtempSync(
    join(tmpdir().length > DIRECTORY_BYTES_MAX ? '/tmp' : tmpdir(), 'muster-demo-'),
  )
  const run = Buffer.from(random.bytes(8)).toString('hex')
  const { diesAtOnce = false } = options
  const sandbox = new Sandbox({ directory, run, ports, diesAtOnce }, clock)
  scope.defer(startCleanupGuard(MUSTER, run, directory))
  return scope.use(sandbox)
}

/**
 * Sends requests to the site until every server has responded, and then waits for the API of the load
 * balancer's agent.
 */
async function waitUntilAllServersRespond(
  sandbox: Sandbox,
  clock: Clock,
  signal: AbortSignal,
): Promise<void> {
  const missing = new Set(sandbox.servers.map(server => server.name))
  while (missing.size > 0) {
    const name = await get(sandbox.site, signal).then(
      response => response.headers['x-backend-name'],
      () => undefined, // The site isn't responding yet.
    )
    if (typeof name !== 'string' || !missing.delete(name)) await sleep(clock, 30, signal)
  }
  // HAProxy can be serving before its agent has finished starting. The caller's deadline limits this
  // wait.
  while (!(await sandbox.balancerAgent.status().catch(() => undefined))) await sleep(clock, 30, signal)
}
