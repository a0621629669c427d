/**
 * Owns resources, and releases them in reverse order. With `await using scope = new Scope()`, they are
 * released at the end of the block, even after an error. To keep them for longer, call `move()`.
 */
export class Scope implements AsyncDisposable {
  #callbacks: (() => void | Promise<void>)[] = []
  #isEnded = false

  /** Takes ownership of `resource` and returns it. */
  use<T extends AsyncDisposable | Disposable>(resource: T): T {
    this.defer(async () => {
      if (Symbol.asyncDispose in resource) await resource[Symbol.asyncDispose]()
      else resource[Symbol.dispose]()
    })
    return resource
  }

  /** Calls `callback` when the scope ends. */
  defer(callback: () => void | Promise<void>): void {
    if (this.#isEnded) throw new Error('scope has already ended')
    this.#callbacks.push(callback)
  }

  /**
   * Runs `task` in the background. When the scope ends, it aborts `signal` and waits for the task to
   * finish.
   */
  run(task: (signal: AbortSignal) => Promise<void>): void {
    const controller = new AbortController()
    const done = task(controller.signal)
    this.defer(() => {
      controller.abort()
      return done
    })
  }

  /** Transfers all resources to a new scope, so that they outlive this one. */
  move(): Scope {
    const next = new Scope()
    next.#callbacks = this.#callbacks
    this.#callbacks = []
    return next
  }

  /** Releases all resources, even if some fail to release, and then throws the first error, if any. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#isEnded = true
    const failures: unknown[] = []
    for (const callback of this.#callbacks.splice(0).reverse()) {
      try {
        await callback()
      } catch (failure) {
        failures.push(failure)
      }
    }
    if (failures.length > 0) throw failures[0]
  }
}
