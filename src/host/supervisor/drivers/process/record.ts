import { readFileSync, rmSync } from 'node:fs'
import { constants } from 'node:os'
import {
  type Clock,
  hasCode,
  isAlive,
  type Log,
  messageOf,
  type ProcessIdentity,
  type Timer,
  writeFileAtomic,
} from '../../../../base/tools/index.ts'
import {
  toServiceEndpoint,
  computeSpecHash,
  type ServiceOwner,
  placeholderSpec,
  type ServiceEndpoint,
  type ServiceSpec,
  listWritableVolumes,
} from '../../spec.ts'
import type { PublishedPort } from '../../container-schema.ts'
import type { RuntimeDeps } from '../../runtime.ts'

/**
 * The saved description of a running process. It is read by the next agent, which may be a different
 * version of Muster.
 */
export interface ProcessRecord extends ProcessIdentity {
  readonly version: 1
  /** The owner of the service. `RecordFile` fills it in when it saves the record. */
  readonly owner?: ServiceOwner | undefined
  readonly specHash: string
  readonly ready: boolean
  /** The signal that stops the process if its service is no longer configured. */
  readonly stopSignal: ServiceSpec['stop']['signal']
  readonly stopTimeoutMs: number
  readonly serves: ServiceEndpoint | null
  /** The port that was assigned to the instance for `port: auto`. */
  readonly port?: number | undefined
  /**
   * The port of a service that has the `register` setting. It is saved separately from `serves`, which
   * is null if the service has no pool.
   */
  readonly registeredPort?: number | undefined
  readonly published?: ServiceSpec['published']
  /** The volumes that the process writes to. */
  readonly volumes?: readonly string[] | undefined
  readonly ephemeral?: readonly string[] | undefined
  /** True if an operator has requested a restart of this instance. */
  readonly mustRestart?: boolean
  /** The shim: the parent shell that saves the exit status. See `shim.ts`. */
  readonly shim?: ProcessIdentity | undefined
  /** True if the process is the main process of a container. */
  readonly isContainer?: boolean
  /**
   * The container's ID. Together with `containerIp`, it lets the next agent adopt the container even
   * while Docker isn't responding.
   */
  readonly containerId?: string | undefined
  readonly containerIp?: string | undefined
}

/** The delay before retrying a failed write, for example on a full disk. */
const RETRY_MS = 5_000

/** The file from which the next agent learns about a running service. */
export class RecordFile {
  readonly #path: string
  readonly #owner: ServiceOwner
  readonly #clock: Clock
  readonly #log: Log
  #saving: Promise<void> = Promise.resolve()
  #latest: ProcessRecord | undefined
  #retry: Timer | undefined

  constructor(path: string, { clock, log, owner }: Omit<RuntimeDeps, 'random'>) {
    this.#owner = owner
    this.#path = path
    this.#clock = clock
    this.#log = log
  }

  /** Reads the record. Returns undefined if the file is missing or invalid. */
  read(): ProcessRecord | undefined {
    try {
      return parseRecord(readFileSync(this.#path, 'utf8'))
    } catch (failure) {
      if (!hasCode(failure, 'ENOENT'))
        this.#log.warn(
          { path: this.#path, error: messageOf(failure) },
          "cannot read a service's record",
        )
      return undefined
    }
  }

  /**
   * Writes the record in the background, retrying until the write succeeds. If `record` is undefined,
   * deletes the file instead.
   */
  save(record: ProcessRecord | undefined): void {
    if (JSON.stringify(record) === JSON.stringify(this.#latest)) return
    this.#latest = record
    this.#saving = this.#saving.then(() => this.#write(record))
  }

  /** Waits for the current write to finish, and cancels any pending retry. */
  async close(): Promise<void> {
    await this.#saving
    this.#retry?.cancel()
  }

  async #write(record: ProcessRecord | undefined): Promise<void> {
    if (record !== this.#latest) return // A write with a newer record is already queued.
    const isRetry = this.#retry !== undefined
    this.#retry?.cancel()
    this.#retry = undefined
    try {
      if (record === undefined) rmSync(this.#path, { force: true })
      else await writeFileAtomic(this.#path, JSON.stringify({ ...record, owner: this.#owner }))
    } catch (failure) {
      const fields = { path: this.#path, error: messageOf(failure) }
      if (!isRetry) this.#log.warn(fields, "cannot write a service's record; trying again")
      this.#retry = this.#clock.after(RETRY_MS, () => {
        this.#saving = this.#saving.then(() => this.#write(record))
      })
    }
  }
}

/**
 * Returns true if the recorded instance is running as a container, and false if it is running as a
 * process. Returns undefined if it has exited, or if there is no record.
 */
export function isContainerRunning(path: string): boolean | undefined {
  const record = readRecord(path)
  return record !== undefined && isAlive(record) ? record.isContainer === true : undefined
}

/** Reads a record file. Returns undefined if the file is missing or invalid. */
export function readRecord(path: string): ProcessRecord | undefined {
  try {
    return parseRecord(readFileSync(path, 'utf8'))
  } catch {
    return undefined
  }
}

export function createProcessRecord(spec: ServiceSpec, identity: ProcessIdentity): ProcessRecord {
  const { signal: stopSignal, timeout: stopTimeoutMs } = spec.stop
  const serves = toServiceEndpoint(spec) ?? null
  return {
    version: 1,
    ...identity,
    specHash: computeSpecHash(spec),
    ready: false,
    stopSignal,
    stopTimeoutMs,
    serves,
    port: spec.hasAutoPort ? spec.port : undefined,
    registeredPort: spec.register && spec.port,
    published: spec.published,
    volumes: listWritableVolumes(spec),
    ephemeral: spec.ephemeral,
  }
}

/**
 * Returns undefined if the recorded process was started with `spec`. Otherwise the process is outdated,
 * and this returns as much of its old spec as can be reconstructed from the record.
 */
export function findOutdatedSpec(spec: ServiceSpec, record: ProcessRecord): ServiceSpec | undefined {
  const { specHash, stopSignal, stopTimeoutMs, serves, port, registeredPort } = record
  // Compare the port separately, because the spec's hash doesn't include it.
  const isSamePort = spec.hasAutoPort
    ? port !== undefined
    : serves?.port === toServiceEndpoint(spec)?.port && (registeredPort ?? spec.port) === spec.port
  if (specHash === computeSpecHash(spec) && isSamePort) return undefined
  const placeholder = placeholderSpec(spec.name)
  const stop = { ...placeholder.stop, signal: stopSignal, timeout: stopTimeoutMs }
  return {
    ...placeholder,
    ...(registeredPort && { port: registeredPort }),
    ...serves,
    stop,
    recordedVolumes: record.volumes,
  }
}

/** Parses and validates the JSON of a record. Returns undefined if it is damaged. */
export function parseRecord(text: string): ProcessRecord | undefined {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch {
    return undefined // For example, a power failure truncated the file.
  }
  const record = (value ?? {}) as Record<keyof ProcessRecord, unknown>
  const { version, pid, startTime, bootId, specHash, ready, stopSignal, stopTimeoutMs, serves } = record
  const { owner, port, registeredPort, mustRestart, isContainer, containerId, containerIp } = record
  if (version !== 1 || typeof pid !== 'number' || !Number.isSafeInteger(pid)) return undefined
  if (pid < 2) return undefined // `signalGroup` calls kill(-pid), and kill(-1) signals all processes
  if (typeof startTime !== 'string' || typeof bootId !== 'string') return undefined
  if (typeof specHash !== 'string' || !isSignal(stopSignal)) return undefined
  if (typeof stopTimeoutMs !== 'number' || !(stopTimeoutMs >= 0)) return undefined
  const checked = { version, pid, startTime, bootId, specHash, stopSignal, stopTimeoutMs } as const
  return {
    ...checked,
    owner: typeof owner === 'string' ? owner : undefined,
    ready: ready === true,
    serves: isEndpoint(serves) ? serves : null,
    port: typeof port === 'number' ? port : undefined,
    registeredPort: typeof registeredPort === 'number' ? registeredPort : undefined,
    published: Array.isArray(record.published) ? record.published.filter(isPublishedPort) : undefined,
    volumes: Array.isArray(record.volumes) ? record.volumes.map(String) : undefined,
    ephemeral: Array.isArray(record.ephemeral) ? record.ephemeral.map(String) : undefined,
    mustRestart: mustRestart === true,
    shim: isIdentity(record.shim) ? record.shim : undefined,
    isContainer: isContainer === true,
    containerId: typeof containerId === 'string' ? containerId : undefined,
    containerIp: typeof containerIp === 'string' ? containerIp : undefined,
  }
}

function isIdentity(value: unknown): value is ProcessIdentity {
  const { pid, startTime, bootId } = (value ?? {}) as Record<keyof ProcessIdentity, unknown>
  return Number.isSafeInteger(pid) && typeof startTime === 'string' && typeof bootId === 'string'
}

function isEndpoint(value: unknown): value is ServiceEndpoint {
  const { pool, port, weight } = (value ?? {}) as Record<keyof ServiceEndpoint, unknown>
  return typeof pool === 'string' && typeof port === 'number' && typeof weight === 'number'
}

function isPublishedPort(value: unknown): value is PublishedPort {
  return Number.isSafeInteger((value as Partial<PublishedPort> | null)?.outside)
}

function isSignal(name: unknown): name is ServiceSpec['stop']['signal'] {
  return typeof name === 'string' && Object.hasOwn(constants.signals, name)
}
