import { formatAddress } from '../../../base/tools/index.ts'
import type { SerfEvent } from '../events.ts'
import type { LTime } from '../lamport.ts'

/**
 * The file is compacted when it is larger than this, and also larger than `COMPACT_BYTES_PER_MEMBER` ×
 * the number of members. Serf does the same.
 */
const COMPACT_BYTES_MIN = 128 * 1024
const COMPACT_BYTES_PER_MEMBER = 256

const INITIAL_CLOCKS = { clock: 0, 'event-clock': 0, 'query-clock': 0 }
type ClockName = keyof typeof INITIAL_CLOCKS

const LINE_STARTS = [
  'alive: ',
  'not-alive: ',
  'clock: ',
  'event-clock: ',
  'query-clock: ',
  'coordinate: ',
  'leave',
  '#',
]

/**
 * The members and Lamport clocks that Serf's snapshot file stores. Each `record…` method updates this
 * state, and returns the lines to append to the file.
 */
export class Snapshot {
  readonly #nodes = new Map<string, string>()
  readonly #rejoinAfterLeave: boolean
  #clocks: Record<ClockName, LTime> = { ...INITIAL_CLOCKS }
  #hasLeft = false

  constructor(rejoinAfterLeave: boolean) {
    this.#rejoinAfterLeave = rejoinAfterLeave
  }

  get clocks(): { clock: LTime; eventClock: LTime; queryClock: LTime } {
    const clocks = this.#clocks
    return { clock: clocks.clock, eventClock: clocks['event-clock'], queryClock: clocks['query-clock'] }
  }

  /** Maps the name of each alive member to its `ip:port`. */
  get nodes(): ReadonlyMap<string, string> {
    return this.#nodes
  }

  get fileBytesMax(): number {
    return Math.max(COMPACT_BYTES_MIN, COMPACT_BYTES_PER_MEMBER * this.#nodes.size)
  }

  /**
   * Applies the lines of a snapshot file, ignoring an incomplete last line.
   * @returns the number of invalid lines
   */
  replay(text: string): number {
    const lines = text.split('\n').slice(0, -1)
    return lines.filter(line => !this.#replayLine(line)).length
  }

  /** Returns true if `text` isn't empty and doesn't look like a Serf snapshot file. */
  static isUnrelatedFile(text: string): boolean {
    const lines = text.split('\n')
    const incompleteLine = lines.pop() ?? ''
    const content = lines.filter(line => line !== '' && !line.startsWith('#'))
    const isSnapshotLine = (line: string) => LINE_STARTS.some(start => line.startsWith(start))
    if (content.length > 0) return !content.some(isSnapshotLine)
    // The file's only content is an incomplete last line. A crash may have truncated that line
    // anywhere, so even a prefix such as `ali` counts as a snapshot line.
    const isCutStart = LINE_STARTS.some(start => start.startsWith(incompleteLine))
    return !isCutStart && !isSnapshotLine(incompleteLine)
  }

  recordEvent(event: SerfEvent): string {
    if (this.#hasLeft) return ''
    switch (event.kind) {
      case 'user':
        return this.#recordClock('event-clock', event.ltime)
      case 'query':
        return this.#recordClock('query-clock', event.ltime)
      case 'member-join':
        return event.members.map(member => this.#addNode(member.name, formatAddress(member))).join('')
      case 'member-leave':
      case 'member-failed':
        return event.members.map(member => this.#removeNode(member.name)).join('')
      default:
        return ''
    }
  }

  /**
   * Returns the line that records a new time of the Lamport clock for join and leave messages. As in
   * HashiCorp's Serf, this is the only clock that is still recorded after this node has left the
   * cluster.
   */
  recordMemberClock(ltime: LTime): string {
    return this.#recordClock('clock', ltime)
  }

  recordQueryClock(ltime: LTime): string {
    return this.#hasLeft ? '' : this.#recordClock('query-clock', ltime)
  }

  recordLeave(): string {
    this.#hasLeft = true
    if (!this.#rejoinAfterLeave) this.#nodes.clear()
    return 'leave\n'
  }

  /**
   * Resets every clock whose time satisfies `isWrong` to 0, and returns the lines that record the
   * reset.
   */
  recordClockReset(isWrong: (ltime: LTime) => boolean): string {
    const names = (Object.keys(this.#clocks) as ClockName[]).filter(name => isWrong(this.#clocks[name]))
    for (const name of names) this.#clocks[name] = 0
    return names.map(name => `${name}: 0\n`).join('')
  }

  /** Forgets all members and clocks. */
  recordReset(): string {
    const nodes = [...this.#nodes.keys()].map(name => this.#removeNode(name))
    return nodes.join('') + this.recordClockReset(() => true)
  }

  /** Returns the contents of a compacted snapshot file, which records only the current state. */
  formatCompacted(): string {
    const alive = [...this.#nodes].map(([name, address]) => `alive: ${name} ${address}\n`)
    const leave = this.#hasLeft ? ['leave\n'] : []
    const clocks = Object.entries(this.#clocks).map(([name, ltime]) => `${name}: ${ltime}\n`)
    return [...alive, ...leave, ...clocks].join('')
  }

  #recordClock(name: ClockName, ltime: LTime): string {
    if (ltime <= this.#clocks[name]) return ''
    this.#clocks[name] = ltime
    return `${name}: ${ltime}\n`
  }

  #addNode(name: string, address: string): string {
    if (/[\n\r]/.test(name)) return '' // a line break in the name would inject a line into the file
    this.#nodes.set(name, address)
    return `alive: ${name} ${address}\n`
  }

  #removeNode(name: string): string {
    if (/[\n\r]/.test(name)) return '' // `#addNode` never recorded such a name
    this.#nodes.delete(name)
    return `not-alive: ${name}\n`
  }

  /**
   * Applies one line of a snapshot file.
   * @returns false if the line is invalid
   */
  #replayLine(line: string): boolean {
    if (line.startsWith('#') || line.startsWith('coordinate: ')) return true
    if (line === 'leave') {
      if (this.#rejoinAfterLeave) return true
      this.#nodes.clear()
      this.#clocks = { ...INITIAL_CLOCKS } // Serf resets them too
      return true
    }
    const [, name, address] = /^alive: (.+) (.*)$/s.exec(line) ?? []
    if (name !== undefined && address !== undefined) {
      this.#nodes.set(name, address)
      return true
    }
    const [, removedName] = /^not-alive: (.+)$/s.exec(line) ?? []
    if (removedName !== undefined) {
      this.#nodes.delete(removedName)
      return true
    }
    const [, clockName, ltime] = /^(clock|event-clock|query-clock): (\d{1,16})$/.exec(line) ?? []
    if (clockName === undefined || !Number.isSafeInteger(Number(ltime))) return false
    this.#clocks[clockName as ClockName] = Number(ltime)
    return true
  }
}
