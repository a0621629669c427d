import {
  type Clock,
  componentLog,
  type Log,
  messageOf,
  type RunningScript,
  runScript,
  type Scope,
  type ScriptCall,
  type ScriptResult,
} from '../../base/tools/index.ts'
import {
  coalesceEvents,
  type Serf,
  type HandledEvent,
  matchesFilter,
  type SerfEvent,
} from '../serf/index.ts'
import { type HandlerSpec, parseHandler } from './handler-spec.ts'
import { scriptEnvironment, scriptInput } from './script-input.ts'

export interface EventHandlersOptions {
  readonly specs: readonly HandlerSpec[]
  readonly selfName: string
  /** Returns this node's current tags. */
  readonly tags: () => Readonly<Record<string, string>>
  /**
   * Starts a script. It never throws: if the script can't be started, the result's `ended` promise
   * rejects.
   */
  readonly spawn: (call: ScriptCall) => RunningScript
  readonly log: Log
  readonly clock: Clock
}

/**
 * Runs event handler scripts in the same way as HashiCorp's Serf, except that each script has its own
 * queue, so a slow script doesn't delay the others. Handlers that use the same script share a queue,
 * because concurrent runs of a script could overwrite each other's files.
 */
export class EventHandlers {
  readonly #options: EventHandlersOptions
  #queues: readonly ScriptQueue[]
  /** Queues that no longer receive new events, but may still be processing earlier events. */
  readonly #closedQueues = new Set<ScriptQueue>()

  constructor(options: EventHandlersOptions) {
    this.#options = options
    this.#queues = buildScriptQueues(options.specs, options, [])
  }

  get isEmpty(): boolean {
    return this.#queues.length === 0
  }

  handle(event: SerfEvent): void {
    if (event.kind === 'conflict-lost') return // HashiCorp's Serf has no such event, so scripts don't expect it
    for (const queue of this.#queues) queue.handle(event)
  }

  /**
   * Replaces the handlers. The old handlers still run for the events that are already in their queues.
   */
  replace(specs: readonly HandlerSpec[]): void {
    const oldQueues = this.#queues
    this.#queues = buildScriptQueues(specs, this.#options, this.#allQueues())
    for (const queue of oldQueues) {
      if (this.#queues.includes(queue)) continue
      this.#closedQueues.add(queue)
      void queue.waitUntilIdle().then(() => this.#closedQueues.delete(queue))
    }
  }

  /** Resolves once all queues are empty and no script is running. */
  async waitUntilIdle(): Promise<void> {
    await Promise.all(this.#allQueues().map(queue => queue.waitUntilIdle()))
  }

  /**
   * Stops accepting events, and resolves once no script is running. After `graceMs`, queued events are
   * dropped and running scripts get SIGTERM, followed by SIGKILL one second later.
   */
  async stop(graceMs = 0): Promise<void> {
    const queues = this.#allQueues()
    this.#queues = []
    for (const queue of queues) this.#closedQueues.add(queue) // so that `waitUntilIdle()` still waits for these queues
    const { clock } = this.#options
    const timers = [
      clock.after(graceMs, () => queues.forEach(queue => queue.kill('SIGTERM'))),
      clock.after(graceMs + SIGKILL_DELAY_MS, () => queues.forEach(queue => queue.kill('SIGKILL'))),
    ]
    await Promise.all(queues.map(queue => queue.waitUntilIdle()))
    for (const timer of timers) timer.cancel()
    this.#closedQueues.clear()
  }

  #allQueues(): ScriptQueue[] {
    return [...this.#queues, ...this.#closedQueues]
  }
}

/**
 * The maximum number of events in a script's queue (HashiCorp's Serf allows 64). At one event per
 * second, the queue takes about an hour to fill up.
 */
const QUEUED_EVENTS_MAX = 4096
/** A warning is logged if a script runs for longer than this, as in Serf. */
const SLOW_MS = 1000
const SIGKILL_DELAY_MS = 1000

/**
 * The queue of events for one script, together with the filters of all handlers that use the script.
 */
class ScriptQueue {
  readonly script: string
  filters: HandlerSpec['filters'] = []
  readonly #options: EventHandlersOptions
  #events: HandledEvent[] = []
  #runningScript: RunningScript | undefined
  #processing: Promise<void> | undefined
  #droppedCount = 0

  constructor(script: string, options: EventHandlersOptions) {
    this.script = script
    this.#options = options
  }

  /** Queues the event once for each matching filter, as Serf does. */
  handle(event: HandledEvent): void {
    for (const filter of this.filters) if (matchesFilter(filter, event)) this.#enqueue(event)
  }

  async waitUntilIdle(): Promise<void> {
    while (this.#processing !== undefined) await this.#processing // new events can arrive while we wait
  }

  kill(signal: 'SIGTERM' | 'SIGKILL'): void {
    this.#events = []
    this.#runningScript?.kill(signal)
  }

  #enqueue(event: HandledEvent): void {
    if (this.#events.length < QUEUED_EVENTS_MAX) this.#events.push(event)
    else if (this.#droppedCount++ === 0) {
      const fields = { script: this.script, waiting: QUEUED_EVENTS_MAX }
      this.#options.log.error(fields, 'an event handler is too slow; dropping its events')
    }
    this.#processing ??= this.#processQueue()
  }

  /** Runs the script for each event in the queue. Never rejects. */
  async #processQueue(): Promise<void> {
    for (let event = this.#events.shift(); event !== undefined; event = this.#events.shift()) {
      try {
        await this.#run(event)
      } catch (failure) {
        this.#options.log.error(
          { script: this.script, reason: messageOf(failure) },
          'an event handler failed',
        )
      }
    }
    this.#processing = undefined
    if (this.#droppedCount > 0) {
      const fields = { script: this.script, dropped: this.#droppedCount }
      this.#options.log.warn(fields, 'an event handler has caught up, but some events were dropped')
    }
    this.#droppedCount = 0
  }

  async #run(event: HandledEvent): Promise<void> {
    const { clock, log, selfName, spawn, tags } = this.#options
    const env = scriptEnvironment(event, { name: selfName, tags: tags() })
    this.#runningScript = spawn({ script: this.script, env, input: scriptInput(event) })
    const slowTimer = clock.after(SLOW_MS, () =>
      log.warn({ script: this.script }, 'an event handler is still running after 1s'),
    )
    try {
      await this.#handleScriptResult(event, await this.#runningScript.ended)
    } finally {
      slowTimer.cancel()
      this.#runningScript = undefined
    }
  }

  async #handleScriptResult(event: HandledEvent, result: ScriptResult): Promise<void> {
    const { log } = this.#options
    const output = Buffer.from(result.output).toString()
    log.debug({ event: event.kind, script: this.script, output }, 'event script output')
    if (result.exitStatus !== 0) {
      const { exitStatus, signal } = result
      const fields = { script: this.script, event: event.kind, exitStatus, signal, output }
      return log.error(fields, 'an event handler failed')
    }
    if (event.kind !== 'query' || result.output.length === 0) return
    try {
      await event.respond(result.output)
    } catch (failure) {
      const fields = { query: event.name, script: this.script, reason: messageOf(failure) }
      log.warn(fields, "a handler's output was not sent as a response")
    }
  }
}

function buildScriptQueues(
  specs: readonly HandlerSpec[],
  options: EventHandlersOptions,
  existing: readonly ScriptQueue[],
): ScriptQueue[] {
  return [...Map.groupBy(specs, ({ script }) => script)].map(([script, sameScript]) => {
    const queue = existing.find(old => old.script === script) ?? new ScriptQueue(script, options)
    queue.filters = sameScript.flatMap(({ filters }) => filters)
    return queue
  })
}

/** How long scripts may keep running after the agent begins to stop. */
const STOP_GRACE_MS = 2_000

/** The maximum number of events to buffer until the handlers start, which takes a second or two. */
const EARLY_EVENTS_MAX = 4096

/**
 * Buffers Serf events until the handlers start. The handlers start late because their scripts may call
 * the agent. As in Serf, the first event is this node's own join.
 * @returns a function that stops buffering and returns the buffered events
 */
export function collectEarlyEvents(serf: Serf): () => SerfEvent[] {
  const events: SerfEvent[] = [{ kind: 'member-join', members: [serf.local()] }]
  const stop = serf.onEvent(event => {
    if (events.length < EARLY_EVENTS_MAX) events.push(event)
  })
  return () => {
    stop()
    return events.splice(0)
  }
}

/**
 * Starts the configured event handlers. As in HashiCorp's Serf, events are coalesced, and no handler
 * runs when this node itself leaves. Unlike Serf, Muster also reports a member that fails and recovers
 * within a second.
 * @param deps `isHidden` returns true for Muster's internal events, which don't trigger any script
 * @param early the events that `collectEarlyEvents` buffered
 */
export function startHandlers(
  config: { readonly event_handlers: readonly string[]; readonly node: { readonly name: string } },
  deps: { clock: Clock; log: Log; serf: Serf; isHidden: (event: SerfEvent) => boolean },
  scope: Scope,
  early: readonly SerfEvent[] = [],
): EventHandlers {
  const { serf, clock } = deps
  const handlers = new EventHandlers({
    specs: config.event_handlers.map(parseHandler),
    selfName: config.node.name,
    tags: () => serf.tags(),
    spawn: runScript,
    log: componentLog(deps.log, 'handlers'),
    clock,
  })
  scope.defer(() => handlers.stop(STOP_GRACE_MS))
  const coalescer = coalesceEvents(event => handlers.handle(event), clock, { keepsAll: true })
  scope.defer(() => coalescer.flush())
  const listener = (event: SerfEvent) => {
    if (!handlers.isEmpty && !deps.isHidden(event) && !isLeaveEventForNode(config.node.name, event))
      coalescer(event)
  }
  for (const event of early) listener(event)
  scope.defer(serf.onEvent(listener))
  return handlers
}

function isLeaveEventForNode(name: string, event: SerfEvent): boolean {
  return event.kind === 'member-leave' && event.members.every(member => member.name === name)
}
