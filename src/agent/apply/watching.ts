import { type Deps, type Log, messageOf, type Scope, sleep } from '../../base/tools/index.ts'
import type { AgentConfig } from '../../config/index.ts'
import type { Configuring } from './configuring.ts'
import { type FileVersions, readVersions } from './drivers/file-versions.ts'

const POLL_MS = 1_000

type Configurable = Pick<Configuring, 'active' | 'apply'>

/**
 * Implements `balancer.watch`: applies the configuration again when a configuration file, the
 * template or a certificate changes. Polls the files once a second, because the kernel does not
 * report changes on network disks or in newly mounted directories.
 */
export function startWatching(
  configuring: Configurable,
  deps: Omit<Deps, 'random'>,
  scope: Scope,
): void {
  if (configuring.active.balancer === undefined) return // adding a balancer needs a restart
  scope.run(signal => watch(configuring, deps, signal))
}

async function watch(
  configuring: Configurable,
  { clock, log }: Omit<Deps, 'random'>,
  signal: AbortSignal,
): Promise<void> {
  /** The file versions that the agent has last applied. Undefined while the files are not watched. */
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
    const current = await readVersions(paths)
    if (applied === undefined) log.info({ paths }, 'watching the configuration')
    // An editor may still be writing, so the files must be the same in two polls.
    const isChanged = applied !== undefined && differs(current, applied) && !differs(current, previous)
    if (isChanged) await apply(configuring, log) // after an error, tries again at the next change
    // After a change, `applied` becomes `current`. Otherwise, newly watched files are added.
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

/** True if a file has changed. Ignores newly watched files, which appear only in `now`. */
function differs(now: FileVersions, before: FileVersions): boolean {
  return [...now].some(([path, version]) => before.has(path) && before.get(path) !== version)
}

async function apply(configuring: Configurable, log: Log): Promise<void> {
  try {
    await configuring.apply({ user: 'watch', dryRun: false })
  } catch (failure) {
    log.error(
      { reason: messageOf(failure) },
      'cannot apply the changed configuration; keeping the old one',
    )
  }
}
