import { type Deps, type Log, messageOf, type Scope, sleep } from '../../base/tools/index.ts'
import type { AgentConfig } from '../../config/index.ts'
import type { ConfigManager } from './config-manager.ts'
import { type FileVersions, readFileVersions } from './drivers/file-versions.ts'

const POLL_MS = 1_000

type Configurable = Pick<ConfigManager, 'active' | 'apply'>

/**
 * Implements `balancer.watch`, which reapplies the configuration whenever a configuration file, the
 * HAProxy template or a certificate changes. The files are polled once a second, because the kernel
 * doesn't report changes on network file systems or in newly mounted directories.
 */
export function startWatchingConfig(
  configuring: Configurable,
  deps: Omit<Deps, 'random'>,
  scope: Scope,
): void {
  if (configuring.active.balancer === undefined) return // adding a load balancer requires a restart
  scope.run(signal => pollConfigFiles(configuring, deps, signal))
}

async function pollConfigFiles(
  configuring: Configurable,
  { clock, log }: Omit<Deps, 'random'>,
  signal: AbortSignal,
): Promise<void> {
  /** The file versions that the agent applied last, or undefined while watching is turned off. */
  let applied: FileVersions | undefined
  let previous: FileVersions = new Map()
  const poll = async () => {
    const { active } = configuring
    if (!active.balancer?.watch) {
      if (applied !== undefined) log.info({}, 'no longer watching the configuration')
      applied = undefined
      return
    }
    const paths = watchedPaths(active)
    const current = await readFileVersions(paths)
    if (applied === undefined) log.info({ paths }, 'watching the configuration')
    // An editor may still be writing the files, so wait until two consecutive polls see the same
    // versions.
    const isChanged =
      applied !== undefined && hasChangedFile(current, applied) && !hasChangedFile(current, previous)
    if (isChanged) await applyChangedConfig(configuring, log) // if this fails, it is retried when the files next change
    // If a change was just applied, record the current version of every file as applied. Otherwise,
    // keep the recorded versions, and only add the files that weren't watched before.
    const before = isChanged ? undefined : applied
    applied = new Map([...current].map(([path, version]) => [path, before?.get(path) ?? version]))
    previous = current
  }
  while (!signal.aborted) {
    await poll()
    await sleep(clock, POLL_MS, signal).catch(() => undefined)
  }
}

function watchedPaths({ files, balancer }: AgentConfig): string[] {
  const { template = '', frontends = {} } = balancer ?? {}
  const certificates = Object.values(frontends).flatMap(frontend => frontend.tls?.certificates ?? [])
  return [...new Set([...files, ...(template.startsWith('/') ? [template] : []), ...certificates])]
}

/**
 * Returns true if any file's version has changed. Files that aren't in `before` are ignored, because
 * they have only just been added to the watch list.
 */
function hasChangedFile(now: FileVersions, before: FileVersions): boolean {
  return [...now].some(([path, version]) => before.has(path) && before.get(path) !== version)
}

async function applyChangedConfig(configuring: Configurable, log: Log): Promise<void> {
  try {
    await configuring.apply({ user: 'watch', dryRun: false })
  } catch (failure) {
    log.error(
      { reason: messageOf(failure) },
      'cannot apply the changed configuration; keeping the old one',
    )
  }
}
