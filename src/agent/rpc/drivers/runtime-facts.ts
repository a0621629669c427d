import { arch, availableParallelism, platform } from 'node:os'

/**
 * Maps Node.js architecture names to the Go names that programs expect in the output of `serf info`.
 */
const GO_NAMES: Readonly<Record<string, string>> = { x64: 'amd64', ia32: '386' }

/**
 * Returns the `runtime` section of `serf info`. Node.js has no goroutines, so `goroutines` is the
 * number of active resources.
 */
export function readRuntimeInfo(): Record<string, string> {
  const cpus = String(availableParallelism())
  return {
    os: platform(),
    arch: GO_NAMES[arch()] ?? arch(),
    version: process.version,
    cpu_count: cpus,
    max_procs: cpus,
    goroutines: String(process.getActiveResourcesInfo().length),
  }
}
