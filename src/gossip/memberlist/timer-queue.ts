export interface QueuedTimer {
  readonly dueMs: number
  /** A sequence number that records the order in which the timers were set. */
  readonly number: number
  /** The timer's callback, or undefined if the timer was canceled. */
  run: ((nowMs: number) => void) | undefined
}

/**
 * A priority queue of timers, implemented as a binary heap. Timers that are due at the same time run in
 * the order in which they were set.
 */
export class TimerQueue {
  readonly #heap: QueuedTimer[] = []
  #nextNumber = 0

  set(dueMs: number, run: (nowMs: number) => void): QueuedTimer {
    const timer = { dueMs, number: this.#nextNumber++, run }
    let index = this.#heap.length
    while (index > 0) {
      const parentIndex = (index - 1) >> 1
      const parent = this.#heap[parentIndex] as QueuedTimer
      if (isBefore(parent, timer)) break
      this.#heap[index] = parent
      index = parentIndex
    }
    this.#heap[index] = timer
    return timer
  }

  /** Cancels a timer. Does nothing if the timer has already run or was canceled. */
  cancel(timer: QueuedTimer | undefined): void {
    if (timer !== undefined) timer.run = undefined
  }

  nextDueMs(): number | undefined {
    while (this.#heap[0] !== undefined && this.#heap[0].run === undefined) this.#removeFirst()
    return this.#heap[0]?.dueMs
  }

  runDue(nowMs: number): void {
    for (let next = this.nextDueMs(); next !== undefined && next <= nowMs; next = this.nextDueMs())
      this.#removeFirst()?.run?.(nowMs)
  }

  #removeFirst(): QueuedTimer | undefined {
    const heap = this.#heap
    const first = heap[0]
    const last = heap.pop()
    if (last === undefined || last === first) return first
    // Move the heap's last timer to the root, and sift it down to its correct position.
    let index = 0
    for (;;) {
      let childIndex = 2 * index + 1
      const child = heap[childIndex]
      const sibling = heap[childIndex + 1]
      if (child !== undefined && sibling !== undefined && isBefore(sibling, child)) childIndex++
      const earlierChild = heap[childIndex]
      if (earlierChild === undefined || isBefore(last, earlierChild)) break
      heap[index] = earlierChild
      index = childIndex
    }
    heap[index] = last
    return first
  }
}

function isBefore(a: QueuedTimer, b: QueuedTimer): boolean {
  return a.dueMs < b.dueMs || (a.dueMs === b.dueMs && a.number < b.number)
}
