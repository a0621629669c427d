/** A balancer tells the others its harm, and they answer with theirs. */
import type { Verdict } from '../../api/index.ts'
import type { Clock } from '../../base/index.ts'
import { count, encodeJson, flag, oneOf, optional, row, text } from '../../codec/index.ts'
import type { Engine } from '../../serf/index.ts'
import { balancersIn, type Call, otherBalancers, type PeerQueries } from '../../cluster/index.ts'
import { RECENT_MS } from '../findings/cases.ts'
import { EFFECT_CODES } from '../findings/effects.ts'
import type { BalancerHarm } from './harm.ts'
import { type NamedHarm, verdictOf } from './verdict.ts'

interface Deps {
  readonly serf: Engine
  readonly peers: PeerQueries
  readonly clock: Clock
}

/** `rate`: requests a second. */
export type HarmMessage = NamedHarm & { readonly rate: number }

/** On the wire, `sinceMs` and `untilMs` are ages, because the clocks of two hosts may differ. */
const MESSAGE = row({
  balancer: text(128),
  effect: oneOf(EFFECT_CODES),
  trouble: text(160),
  detail: text(240),
  sinceMs: optional(count(), -1),
  untilMs: optional(count(), -1),
  failed: count(),
  waitedSeconds: count(),
  downSeconds: count(),
  didUsersNotice: flag,
  rate: count(),
})

/** A node that is no balancer asks without a message of its own. */
const HARM_CALL: Call<HarmMessage | undefined, HarmMessage> = {
  name: 'harm',
  request: optional<HarmMessage>({ write, read: MESSAGE.read }, 0),
  answer: { write, read: MESSAGE.read },
  timeoutMs: 1_000,
}

/** A message can get lost. So it is repeated while there is harm, and counts only for some time. */
const REPEAT_MS = 10_000
const VALID_MS = 35_000
/** The pause between two messages while the rates of the other balancers are needed. */
const WATCHED_MS = 2_000
const MESSAGE_BYTES_MAX = 800

/** Keeps what the other balancers say. Without harm and without an open page, nothing is sent. */
export class OtherBalancers {
  readonly #deps: Deps
  readonly #onChange: () => void
  readonly #heard = new Map<string, { readonly message: HarmMessage; readonly atMs: number }>()
  #sent = { key: '', atMs: Number.NEGATIVE_INFINITY }

  constructor(deps: Deps, onChange: () => void) {
    this.#deps = deps
    this.#onChange = onChange
  }

  /** @returns a function that stops answering */
  answer(own: () => HarmMessage): () => void {
    const { peers, clock } = this.#deps
    return peers.answer(HARM_CALL, async message => {
      this.#store(message && flipTimes(message, clock))
      return flipTimes(own(), clock)
    })
  }

  /** @param ageMsMax older messages do not count. Default: all that are still valid */
  messages(ageMsMax?: number): HarmMessage[] {
    const { serf, clock } = this.#deps
    const alive = otherBalancers(serf)
    for (const name of this.#heard.keys()) if (!alive.includes(name)) this.#heard.delete(name)
    return [...this.#heard.values()]
      .filter(({ message, atMs }) => {
        const validMs = message.effect === 'none' ? RECENT_MS : VALID_MS
        return clock.nowMs() - atMs < (ageMsMax ?? validMs)
      })
      .map(({ message }) => message)
  }

  /** Sends this balancer's harm if it has changed, or if the answers are needed. Never throws. */
  async tell(own: HarmMessage, needsRates: boolean): Promise<void> {
    const { serf, clock } = this.#deps
    const others = otherBalancers(serf)
    const key = JSON.stringify([others, { ...own, rate: 0, detail: '' }])
    const repeatMs = own.effect === 'none' ? Number.POSITIVE_INFINITY : REPEAT_MS
    const pauseMs = needsRates ? WATCHED_MS : repeatMs
    if (others.length === 0 || (key === this.#sent.key && clock.nowMs() - this.#sent.atMs < pauseMs))
      return
    this.#sent = { key, atMs: clock.nowMs() }
    for (const message of await ask(this.#deps, own)) this.#store(message)
  }

  #store(message: HarmMessage | undefined): void {
    if (message === undefined || !otherBalancers(this.#deps.serf).includes(message.balancer)) return
    const before = this.#heard.get(message.balancer)?.message
    this.#heard.set(message.balancer, { message, atMs: this.#deps.clock.nowMs() })
    if (message.effect !== 'none' || before?.effect !== 'none') this.#onChange()
  }
}

/** Asks the balancers for the headline, on a node that is not a balancer. @returns undefined if no balancer answers */
export async function askForVerdict(deps: Deps): Promise<Verdict | undefined> {
  const messages = balancersIn(deps.serf).length === 0 ? [] : await ask(deps)
  return messages.length === 0 ? undefined : verdictOf(messages)
}

async function ask({ peers, clock }: Deps, own?: HarmMessage): Promise<HarmMessage[]> {
  // The query fails if gossip has stopped.
  const answers = await peers.askBalancers(HARM_CALL, own && flipTimes(own, clock)).catch(() => [])
  return [...answers].map(([balancer, message]) => ({ ...flipTimes(message, clock), balancer }))
}

function write(message: HarmMessage): unknown {
  const json = MESSAGE.write(message)
  // `MESSAGE` limits characters, but a character can have several bytes.
  const isTooLong = encodeJson(json).length > MESSAGE_BYTES_MAX
  return isTooLong ? MESSAGE.write({ ...message, detail: '' }) : json
}

/** Turns times into ages, and ages into times. */
function flipTimes<T extends BalancerHarm>(harm: T, clock: Clock): T {
  const flip = (ms: number | undefined) =>
    ms === undefined ? undefined : Math.max(0, Math.round(clock.wallMs() - ms))
  return { ...harm, sinceMs: flip(harm.sinceMs), untilMs: flip(harm.untilMs) }
}
