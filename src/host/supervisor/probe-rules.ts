/** Chooses the target of a readiness probe, and explains its failure. */
import type { ProbeResult, ProbeTarget } from '../../base/tools/index.ts'
import type { ReadyAdvice } from './reason.ts'
import type { Instance } from './runtime.ts'
import { toProbeTarget, type ServiceSpec } from './spec.ts'

interface Explanation {
  /** Why the probe failed, or undefined if it passed. */
  readonly problem: string | undefined
  readonly advice: ReadyAdvice | undefined
}

/**
 * The minimum interval between checks of which ports a process listens on. Each check reads many files
 * in /proc.
 */
const PORT_CHECK_MS = 1_000

/**
 * Returns the target of an instance's readiness probe, or undefined if the service has no probe. A
 * container is probed at its own IP address, if it has one.
 */
export function resolveReadinessTarget(spec: ServiceSpec, instance: Instance): ProbeTarget | undefined {
  const target = toProbeTarget(spec)
  if (target === undefined) return undefined
  const { containerIp, ip = target.ip } = instance
  const isOwnPort = containerIp !== undefined && target.port === spec.port
  const port = (isOwnPort ? spec.containerPort : undefined) ?? target.port
  return { ...target, ip: containerIp ?? ip, port }
}

/**
 * Explains why a service's probes fail. If the connection was refused, the explanation lists the ports
 * on which the process actually listens.
 */
export class ProbeExplainer {
  readonly #portsOf: (pid: number) => readonly number[] | undefined
  #listening:
    | { readonly pid: number; readonly ports: readonly number[]; readonly atMs: number }
    | undefined

  /** @param portsOf returns the ports on which a process listens */
  constructor(portsOf: (pid: number) => readonly number[] | undefined) {
    this.#portsOf = portsOf
  }

  explain(
    { failure, problem, advice }: ProbeResult & { readonly advice?: ReadyAdvice },
    target: ProbeTarget,
    pid: number,
    nowMs: number,
  ): Explanation {
    const elsewhere =
      failure === 'refused' ? this.#explainRefusedConnection(target, pid, nowMs) : undefined
    const isResponse = target.kind === 'http' && (failure === 'status' || advice !== undefined)
    return elsewhere ?? { problem: isResponse ? `GET ${target.path} ${problem}` : problem, advice }
  }

  #explainRefusedConnection(
    { ip, port }: ProbeTarget,
    pid: number,
    nowMs: number,
  ): Explanation | undefined {
    const before = this.#listening?.pid === pid ? this.#listening : undefined
    const isFresh = before !== undefined && nowMs < before.atMs + PORT_CHECK_MS
    this.#listening = isFresh ? before : { pid, ports: this.#portsOf(pid) ?? [], atMs: nowMs }
    const { ports } = this.#listening
    if (ports.length === 0) return undefined
    if (!ports.includes(port)) {
      const problem = `its process listens on port ${ports.join(', ')}, not on port ${port}`
      return { problem, advice: { code: 'ready-other-port' } }
    }
    // Only blame the address if the previous check also found the port open. Otherwise, the process may
    // simply have opened the port just after the probe was refused.
    if (before?.ports.includes(port) !== true) return undefined
    const problem = `its process listens on port ${port}, but not on the address ${ip}`
    return { problem, advice: { code: 'ready-other-address' } }
  }
}
