/**
 * Sample facts about a healthy cluster, as the node lb-1 sees it. The server web-2 is in lb-1's pool
 * `web`.
 */
import {
  type Alert,
  type DrainReport,
  type HistoryRecord,
  buildWhyLines,
} from '../../src/cluster/api/index.ts'
import type {
  Facts,
  MemberFacts,
  ServerFacts,
  ServiceFacts,
} from '../../src/operator/diagnostics/alerts/facts.ts'
import { ALERT_TYPES } from '../../src/operator/diagnostics/alerts/rules/table.ts'
import { buildWhyResult } from '../../src/operator/diagnostics/alerts/states.ts'
import { SENTENCES } from '../../src/operator/diagnostics/alerts/to-sentence.ts'

const NOW = Date.parse('2026-11-21T12:00:00Z')
const ago = (seconds: number) => new Date(NOW - seconds * 1000).toISOString()

export const TRAFFIC = {
  sessions: 0,
  queued: 0,
  perSecond: 14,
  requests: 900,
  errors5xx: 0,
  connectErrors: 0,
  responseErrors: 0,
  retries: 0,
  redispatches: 0,
  quietMs: 0,
  responseMs: 1,
  totalMs: 1,
}
export const GOOD = { status: 'L7OK', code: 200, tookMs: 1, words: 'Layer7 check passed', failed: 0 }
export const BAD = { status: 'L7STS', code: 500, tookMs: 1, words: 'Internal Server Error', failed: 3 }

export const SERVER: ServerFacts = {
  balancer: 'lb-1',
  pool: 'web',
  name: 'web-2',
  address: '10.0.0.7:3000',
  state: 'ready',
  slot: 'slot1',
  reason: 'announced ready',
  why: 'announced',
  weight: 1,
  haproxyWeight: 1,
  status: 'UP',
  statusAgeMs: 42_000,
  downs: 0,
  check: GOOD,
  traffic: TRAFFIC,
}
export const DOWN: ServerFacts = { ...SERVER, state: 'down', status: 'DOWN', check: BAD }
export const MEMBER: MemberFacts = {
  name: 'web-2',
  address: '10.0.0.7:7946',
  status: 'alive',
  tags: { 'pool.web': '3000' },
  statusAgeMs: 9_000,
  failures: 0,
  isUnstable: false,
  refused: [],
  endpoints: [{ pool: 'web', port: 3000, weight: undefined, state: 'ready' }],
}
export const SERVICE: ServiceFacts = {
  node: 'web-2',
  name: 'app',
  state: 'ready',
  stateAgeMs: 60_000,
  restarts: 0,
  pid: 812,
  pool: 'web',
  port: 3000,
  lastLine: 'no database',
  isFrozen: false,
  listens: [3000],
}
export const POOL = {
  balancer: 'lb-1',
  name: 'web',
  ready: 2,
  servers: 2,
  minServers: 1,
  holdMs: 10_000,
}
export const CLUSTER = {
  alive: 4,
  failed: [],
  failedTogether: 0,
  left: 0,
  balancers: ['lb-1'],
  applications: [],
  routedApplications: [],
  isAlone: false,
}
export const BALANCER = {
  version: '2.6.12',
  haproxy: 'ready',
  reloads: 0,
  drifts: [],
  missingSettings: [],
  detections: [],
}
export const FACTS: Facts = {
  searchTerm: 'web-2',
  node: 'lb-1',
  isAboutService: false,
  members: [MEMBER],
  servers: [SERVER],
  services: [],
  pools: [POOL],
  balancer: BALANCER,
  cluster: CLUSTER,
  drains: [],
  addresses: [],
  scaled: [],
  nowMs: NOW,
  records: [],
  raised: [],
  reported: [],
  environments: [],
  needsKey: false,
  silent: [],
}
export const DRAIN: DrainReport = {
  server: 'web-2',
  by: 'anna@lb-1',
  since: ago(180),
  reason: 'new disk',
  forced: false,
  takenBack: false,
  sessions: 2,
  done: false,
  silent: [],
  balancers: [{ name: 'lb-1', sessions: 2, bound: false, open: false, confirmed: true }],
}

/** Overrides for `FACTS`. With `searchTerm: undefined`, the question is about the node itself. */
export type Otherwise = { readonly [K in keyof Facts]?: Facts[K] | undefined }

/** The sample facts with some fields changed. A field that is `undefined` is removed. */
export function withFacts(otherwise: Otherwise): Facts {
  return Object.fromEntries(
    Object.entries({ ...FACTS, ...otherwise }).filter(([, value]) => value !== undefined),
  ) as unknown as Facts
}

export const record = (kind: HistoryRecord['kind'], more: object, seconds = 3) =>
  ({ index: 1, at: ago(seconds), kind, ...more }) as HistoryRecord
export const server = (more: Partial<ServerFacts>): Otherwise => ({ servers: [{ ...SERVER, ...more }] })
export const down = (more: Partial<ServerFacts>): Otherwise => ({ servers: [{ ...DOWN, ...more }] })
export const check = (more: object) => down({ check: { ...BAD, ...more } })
export const probe = (more: object) => ({ request: 'GET /up', tookMs: 2, ...more })
export const member = (more: Partial<MemberFacts>): Otherwise => ({ members: [{ ...MEMBER, ...more }] })
/** @param rest Overrides for other facts. By default, no load balancer knows about the service. */
export const service = (more: Partial<ServiceFacts>, rest: Otherwise = { servers: [] }): Otherwise => ({
  services: [{ ...SERVICE, ...more }],
  ...rest,
})
export const node = (more: Otherwise): Otherwise => ({ ...more, searchTerm: undefined })
export const balancer = (more: object) => node({ balancer: { ...BALANCER, ...more } })
export const raised = (...alerts: Facts['raised']) => node({ raised: alerts })
export const cluster = (more: object) => node({ cluster: { ...CLUSTER, ...more } })

/** Returns the lines that `muster why` prints. */
export const linesOf = (facts: Facts) => buildWhyLines(buildWhyResult(facts)).map(({ text }) => text)

/** Returns each alert's code and severity, such as `check-fails warning`. */
export const codesOf = (alerts: readonly Alert[]) =>
  alerts.map(({ code, severity }) => `${code} ${severity}`)

/** Makes a warning about the pool `web`. */
export const alertWith = (id: string, more: Partial<Alert> = {}): Alert => ({
  id,
  code: 'crashed',
  severity: 'warning',
  labels: { subject: id, pools: ['web'], applications: [] },
  summary: `${id} has crashed`,
  description: `${id} ended 2 s ago`,
  next: { advice: 'To read its log', command: `muster logs ${id}` },
  ...more,
})

/** Replaces every sentence in `SENTENCES` and `ALERT_TYPES` with a random word while `work` runs. */
export async function withRandomSentences<T>(work: () => T | Promise<T>): Promise<T> {
  const tables: Record<string, unknown>[] = Object.values(SENTENCES)
  const before = [...tables, ALERT_TYPES].map(table => [table, { ...table }] as const)
  const randomWord = () => Math.random().toString(36).slice(2)
  for (const table of tables) for (const code of Object.keys(table)) table[code] = randomWord
  for (const [code, row] of Object.entries(ALERT_TYPES))
    Object.assign(ALERT_TYPES, {
      [code]: { ...row, summary: randomWord, description: randomWord, next: randomWord },
    })
  try {
    return await work()
  } finally {
    for (const [table, rows] of before) Object.assign(table, rows)
  }
}
