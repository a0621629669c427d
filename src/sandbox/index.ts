/**
 * Runs a real cluster on the local machine, for `muster demo` and the scenarios of `muster prove`. The
 * cluster consists of agents, HAProxy and a sample application on loopback addresses, and doesn't need
 * root. Its processes and files are removed when it is disposed, and also if this process is killed.
 */
export { withDeadline } from './deadline.ts'
export { ChildProgram, findProgram } from './drivers/child-program.ts'
export { type DelayRelay, startDelayRelay } from './drivers/delay-relay.ts'
export { get } from './drivers/get.ts'
export { readExecutablePath, listWorkerPids } from './drivers/haproxy-process.ts'
export { GUARD_FLAG, runCleanupGuard } from './drivers/leftovers.ts'
export { createSandbox, startSandbox } from './drivers/open-sandbox.ts'
export { findFreePort, PORTS, type Ports } from './drivers/ports.ts'
export { waitUntilGone } from './drivers/processes.ts'
export type { Sandbox, SandboxAgent, SandboxServer, SandboxTemplate } from './drivers/sandbox.ts'
export { MUSTER, WEBAPP, WORKERS_APP } from './programs.ts'
