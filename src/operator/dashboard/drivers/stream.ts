/** Keeps the dashboard's live state up to date. */
import { batch, effect } from '@preact/signals'
import type { ReportEvent, TrafficHistory, TrafficSample } from '../../../cluster/api/index.ts'
import {
  contact,
  HOUR_MS,
  hour,
  isVisible,
  lastFailedMs,
  liveReport,
  liveTraffic,
  login,
  minute,
  MINUTE_MS,
  nowMs,
  seconds,
} from '../state.ts'
import { AgentError, callApi, parseAgentJson, runPeriodically, request } from './agent.ts'

const RETRY_MS = 400
/**
 * After this long without data, the dashboard shows that it has lost contact with the agent. The agent
 * sends data at least every two seconds.
 */
const SILENCE_MS_MAX = 3_000
/**
 * After this long without data, the stream is aborted and reopened, because the connection itself may
 * be dead.
 */
const GIVE_UP_MS = 10_000
const HIDDEN_POLL_MS = 5_000
const SECONDS_MAX = 600

/**
 * Subscribes to the agent's event stream. While the tab is hidden, it polls instead, so that the tab's
 * title stays up to date.
 */
export function subscribeToAgent(): void {
  effect(() => {
    if (login.value === undefined) return undefined
    const [pauseMs, read] = isVisible.value ? [RETRY_MS, readStream] : [HIDDEN_POLL_MS, fetchReportOnce]
    return runPeriodically(pauseMs, async ended => {
      const error = await read(ended).catch((error: unknown) => error)
      if (error !== undefined && !ended.aborted) recordLostContact(error)
    })
  })
}

async function fetchReportOnce(ended: AbortSignal): Promise<void> {
  const signal = AbortSignal.any([ended, AbortSignal.timeout(SILENCE_MS_MAX)])
  const data = await callApi('GET /v1/report', {}, { signal })
  batch(() => applyEvent({ event: 'report', data }))
}

/**
 * Reads the agent's event stream. Uses `fetch`, because `EventSource` cannot send the login key.
 * @throws when the stream ends
 */
async function readStream(ended: AbortSignal): Promise<never> {
  const dead = new AbortController()
  const signal = AbortSignal.any([ended, dead.signal])
  const startTimers = () => [
    setTimeout(recordLostContact, SILENCE_MS_MAX),
    setTimeout(() => dead.abort(), GIVE_UP_MS),
  ]
  let timers = startTimers()
  try {
    const { body } = await request('/v1/stream', { signal })
    const reader = body?.pipeThrough(new TextDecoderStream()).getReader()
    // A failure can be ignored, because the charts then simply start with the next sample.
    callApi('GET /v1/traffic', {}, { signal }).then(applyTrafficHistory, () => {})
    for (let rest = ''; ;) {
      const text = (await reader?.read())?.value
      if (text === undefined) throw new Error('the stream has ended')
      timers.forEach(clearTimeout)
      timers = startTimers()
      const blocks = (rest + text).split('\n\n')
      rest = blocks.pop() ?? ''
      batch(() => blocks.flatMap(parseEventBlock).forEach(applyEvent))
    }
  } finally {
    timers.forEach(clearTimeout)
    dead.abort()
  }
}

function parseEventBlock(block: string): ReportEvent[] {
  const [event, data] = [/^event: ?(.*)/m, /^data: ?([^\n]*)/m].map(field => field.exec(block)?.[1])
  return data === undefined ? [] : [{ event, data: parseAgentJson(data) } as ReportEvent]
}

function applyEvent({ event, data }: ReportEvent): void {
  if (event === 'bye') contact.value = data.why
  if (event !== 'report' && event !== 'traffic') return
  contact.value = 'live'
  nowMs.value = data.atMs
  if (event === 'traffic') return applyTrafficSample(data)
  liveReport.value = data.report
  liveTraffic.value = data.traffic
}

function applyTrafficSample(sample: TrafficSample): void {
  const { atMs, total, servers = liveTraffic.peek()?.servers } = sample
  liveTraffic.value = { ...sample, servers }
  const failing = new Map([...lastFailedMs.peek()].filter(([, ms]) => ms > atMs - MINUTE_MS))
  for (const [id, { requests, failed }] of Object.entries(sample.servers ?? {}))
    if (failed > 0) failing.set(id, atMs)
    else if (requests > 0) failing.delete(id)
  lastFailedMs.value = failing
  const isRecent = (other: TrafficSample) => other.atMs < atMs && other.atMs > atMs - MINUTE_MS
  minute.value = [...minute.peek().filter(isRecent), { ...sample, servers: undefined }]
  const earlier = seconds.peek().filter(point => point.atMs < atMs)
  seconds.value = [...earlier.slice(-SECONDS_MAX), { ...total, atMs }]
  if (atMs - (hour.peek().at(-1)?.atMs ?? 0) < 10_000) return
  const last = seconds.peek().slice(-10)
  const mean = (name: 'requests' | 'failed') =>
    last.reduce((sum, point) => sum + point[name], 0) / last.length
  const point = { ...total, atMs, requests: mean('requests'), failed: mean('failed') }
  hour.value = [...hour.peek().filter(point => point.atMs > atMs - HOUR_MS), point]
}

function applyTrafficHistory(history: TrafficHistory): void {
  seconds.value = history.seconds
  hour.value = history.hour
}

function recordLostContact(error?: unknown): void {
  if (error instanceof AgentError && error.status === 429) contact.value = 'busy'
  else if (contact.peek() !== 'handover' && contact.peek() !== 'stop') contact.value = 'lost'
}
