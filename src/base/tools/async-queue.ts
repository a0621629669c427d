/**
 * A queue for one reader, which uses `for await`. If the queue is full, new items are dropped.
 */
export class BoundedAsyncQueue<T> implements AsyncIterable<T> {
  dropped = 0
  readonly #itemsMax: number
  readonly #onClose: (() => void) | undefined
  readonly #items: T[] = []
  #end: { readonly failure: Error | undefined } | undefined
  #wake: (() => void) | undefined

  constructor(itemsMax: number, onClose?: () => void) {
    this.#itemsMax = itemsMax
    this.#onClose = onClose
  }

  push(item: T): void {
    if (this.#end !== undefined) return
    if (this.#items.length < this.#itemsMax) this.#items.push(item)
    else this.dropped++
    this.#wake?.()
  }

  /** Ends the reader's loop after the queued items. The loop throws `failure`, if given. */
  end(failure?: Error): void {
    this.#end ??= { failure }
    this.#wake?.()
  }

  /** Ends the queue and calls `onClose`. Also called when the reader leaves its loop. */
  close(): void {
    this.end()
    this.#onClose?.()
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<T> {
    try {
      for (;;) {
        while (this.#items.length > 0) yield this.#items.shift() as T
        if (this.#end?.failure !== undefined) throw this.#end.failure
        if (this.#end !== undefined) return
        await new Promise<void>(resolve => (this.#wake = resolve))
      }
    } finally {
      this.close()
    }
  }
}
