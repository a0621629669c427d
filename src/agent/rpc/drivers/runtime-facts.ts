import { arch, availableParallelism, platform } from 'node:os'

/** Maps architectures of Node.js to Go's names, which programs expect in `serf info`. */
const GO_NAMES: Readonly<Record<string, string>> = { x64: 'amd64', ia32: '386' }

/** Returns the section `runtime` of `serf info`. `goroutines` counts open resources. */
export function runtimeFacts(): Record<string, string> {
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
