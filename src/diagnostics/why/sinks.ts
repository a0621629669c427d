/** Shows how the sinks of `log.ship` are doing: those of this host, and on a balancer those of all hosts. */
import type { SinkReport } from '../../api/index.ts'
import { type Clock, formatAge, formatBytes, formatCount, groupBy, sumOf } from '../../base/index.ts'
import { type Call, isBalancer, type PeerQueries } from '../../cluster/index.ts'
import {
  count,
  encodeJson,
  INVALID,
  type JsonField,
  optional,
  row,
  text,
  validated,
} from '../../codec/index.ts'
import type { SinkStatus } from '../../logs/index.ts'
import { say, type SinkWarning } from '../../messages/index.ts'
import type { Engine } from '../../serf/index.ts'

interface Deps {
  readonly serf: Pick<Engine, 'local' | 'members'>
  readonly peers: Pick<PeerQueries, 'askMembers' | 'answer'>
  readonly clock: Clock
  /** Returns the sinks of this host. */
  readonly own: () => readonly SinkStatus[]
}

/** Other hosts do not tell their targets. */
type ToldStatus = Omit<SinkStatus, 'target'> & Pick<SinkReport, 'lostAgoMs'>
type HostSink = ToldStatus & { readonly host: string; readonly target?: string }

/** A sink that restarts is no alarm. */
const FAILING_MS_MIN = 30_000
/** A sink that has never taken a line probably has a wrong setting, and somebody waits to hear that. */
const FIRST_FAILING_MS_MIN = 3_000
const BEHIND_MS_MIN = 60_000
/** Lost and rejected lines are a warning for this long. Their counts stay in `status`. */
const LOSS_WARNING_MS = 3_600_000
const ASK_PAUSE_MS = 8_000
/** A query or its answer can get lost, so an answer counts for several rounds. */
const ANSWER_VALID_MS = 45_000

export class SinkWatch {
  readonly #deps: Deps
  readonly #heard = new Map<string, { readonly sinks: readonly ToldStatus[]; readonly atMs: number }>()
  /** For each sink of this host: its lost bytes plus its other gaps, and when that sum was last seen to grow. */
  readonly #losses = new Map<string, { readonly sum: number; readonly atMs: number }>()
  #askedAtMs = Number.NEGATIVE_INFINITY

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /** @returns a function that stops answering the balancers */
  answer(): () => void {
    return this.#deps.peers.answer(SINKS_CALL, () => {
      const sinks = this.#own()
      return sinks.length === 0 ? undefined : Promise.resolve(sinks)
    })
  }

  /** Returns the sinks of this host first. */
  reports(): SinkReport[] {
    return this.#all().map(sink => ({
      ...sink,
      needsLook: warningsOf([sink]).length > 0,
      note: noteOf(sink),
    }))
  }

  /** Returns one warning for all hosts that have the same trouble with a sink. */
  warnings(): SinkWarning[] {
    return [...groupBy(this.#all(), ({ sink }) => sink).values()].flatMap(warningsOf)
  }

  /** Does not wait for other hosts. A balancer's report calls this every 10 s, which keeps their answers fresh. */
  #all(): HostSink[] {
    const { serf, clock } = this.#deps
    const sinks = this.#own()
    if (sinks.length === 0) return []
    const { name: host, tags } = serf.local()
    if (isBalancer(tags)) this.#askIfDue()
    const alive = new Set(
      serf.members().flatMap(({ name, status }) => (status === 'alive' ? name : [])),
    )
    for (const [name, { atMs }] of this.#heard)
      if (!alive.has(name) || clock.nowMs() - atMs > ANSWER_VALID_MS) this.#heard.delete(name)
    const others = [...this.#heard].filter(([name]) => name !== host)
    return [
      // The query of a URL can have a key.
      ...sinks.map(sink => ({ ...sink, host, target: sink.target.replace(/\?.*/, '') })),
      ...others
        .sort(([a], [b]) => (a < b ? -1 : 1))
        .flatMap(([name, heard]) => heard.sinks.map(sink => ({ ...sink, host: name }))),
    ]
  }

  #own(): (SinkStatus & ToldStatus)[] {
    const nowMs = Math.round(this.#deps.clock.nowMs())
    return this.#deps.own().map(status => {
      const { sink, lostBytes, gapsWithoutSize = 0 } = status
      const sum = lostBytes + gapsWithoutSize
      if (sum === 0) this.#losses.delete(sink)
      else if (sum !== this.#losses.get(sink)?.sum) this.#losses.set(sink, { sum, atMs: nowMs })
      const loss = this.#losses.get(sink)
      return { ...status, lostAgoMs: loss && nowMs - loss.atMs }
    })
  }

  #askIfDue(): void {
    const { serf, peers, clock } = this.#deps
    if (clock.nowMs() - this.#askedAtMs < ASK_PAUSE_MS || serf.members().length === 1) return
    this.#askedAtMs = clock.nowMs()
    const store = (name: string, sinks: readonly ToldStatus[]) => {
      if (serf.members().some(member => member.name === name))
        this.#heard.set(name, { sinks, atMs: clock.nowMs() })
    }
    peers.askMembers(SINKS_CALL, 0, store).catch(() => undefined) // gossip has stopped
  }
}

/** @param hosts the same sink on several hosts. A warning has the words of the first one with that trouble */
function warningsOf(hosts: readonly HostSink[]): SinkWarning[] {
  const warnings: SinkWarning[] = []
  const add = (has: (sink: HostSink) => boolean, make: (found: Found) => SinkWarning) => {
    const all = hosts.filter(has)
    const [first] = all
    if (first !== undefined)
      warnings.push(
        make({ first, all, about: { sink: first.sink, hosts: all.map(({ host }) => host) } }),
      )
  }
  add(isFailing, ({ first: { failure }, about }) => ({ code: 'sink-fails', ...about, ...failure }))
  add(
    sink => sink.behindMs >= BEHIND_MS_MIN && !isFailing(sink),
    ({ all, about }) => ({
      code: 'sink-behind',
      ...about,
      behindMs: Math.max(...all.map(({ behindMs }) => behindMs)),
      bytes: sumOf(all, 'behindBytes'),
    }),
  )
  add(
    ({ lostAgoMs }) => lostAgoMs !== undefined && lostAgoMs < LOSS_WARNING_MS,
    ({ all, about }) => ({ code: 'sink-lost', ...about, bytes: sumOf(all, 'lostBytes') }),
  )
  add(
    ({ rejected }) => rejected !== undefined && rejected.agoMs < LOSS_WARNING_MS,
    ({ first, all, about }) => ({
      code: 'sink-rejects',
      ...about,
      records: all.reduce((sum, { rejected }) => sum + (rejected?.records ?? 0), 0),
      problem: first.rejected?.reason,
    }),
  )
  return warnings
}

interface Found {
  readonly first: HostSink
  readonly all: readonly HostSink[]
  readonly about: Pick<SinkWarning, 'sink' | 'hosts'>
}

function isFailing({ failure, shippedRecords }: ToldStatus): boolean {
  const msMin = shippedRecords === 0 ? FIRST_FAILING_MS_MIN : FAILING_MS_MIN
  return failure !== undefined && failure.forMs >= msMin
}

/** Returns for example `5 s behind (12 KiB); has failed for 5 s: no answer`. */
function noteOf({
  behindBytes,
  behindMs,
  lostBytes,
  lostAgoMs,
  rejected,
  failure,
}: ToldStatus): string {
  const isCurrent = behindBytes === 0 || (behindMs < 1_000 && failure === undefined)
  return [
    isCurrent ? 'up to date' : `${formatAge(behindMs)} behind (${formatBytes(behindBytes)})`,
    lostBytes > 0 && `${formatBytes(lostBytes)} lost`,
    lostBytes === 0 && lostAgoMs !== undefined && 'lines may be lost',
    rejected && `${formatCount(rejected.records, 'record')} rejected`,
    failure && say`has failed for ${formatAge(failure.forMs)}: ${failure.problem}`,
  ]
    .filter(Boolean)
    .join('; ')
}

const SINKS_MAX = 8
const ANSWER_BYTES_MAX = 800

/** @param wordsMax the length to which the words of a sink are cut */
function statusField(wordsMax: number): JsonField<ToldStatus> {
  return row({
    sink: validated((json): json is string => typeof json === 'string' && /^[a-z_]{1,20}$/.test(json)),
    behindBytes: count(),
    behindMs: count(),
    shippedRecords: count(),
    lostBytes: count(),
    lostAgoMs: optional(count(), -1),
    rejected: optional(row({ records: count(), reason: text(wordsMax), agoMs: count() }), 0),
    failure: optional(row({ problem: text(wordsMax), forMs: count() }), 0),
  })
}

const STATUS_FIELDS = [250, 120, 60, 20, 1].map(statusField)

/** A balancer with `log.ship` asks all members at once. Those without sinks stay silent. */
const SINKS_CALL: Call<number, readonly ToldStatus[]> = {
  name: 'sinks',
  request: count(),
  answer: {
    write: sinks =>
      STATUS_FIELDS.map(({ write }) => sinks.map(write)).find(
        json => encodeJson(json).length <= ANSWER_BYTES_MAX,
      ),
    read: json => {
      if (!Array.isArray(json) || json.length > SINKS_MAX) return INVALID
      const sinks = json.map(statusField(0).read)
      return sinks.every(sink => sink !== INVALID) ? sinks : INVALID
    },
  },
  timeoutMs: 2_000,
}
