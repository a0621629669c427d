import { expect, test } from 'vitest'
import type { ReportMoment, ReportServer } from '../../cluster/api/index.ts'
import { lineText, type Size, reportLines } from './top-text.ts'

function server(name: string, note = ''): ReportServer {
  return { id: name, name, state: note === '' ? 'ready' : 'out', needsLook: note !== '', note }
}

/** Pool `api` has 200 servers that are well. In pool `web`, the last server has the `note`. */
function screenOf(note: string, size: Size): string[] {
  const times = { medianMs: 12, p95Ms: 45, answers: 1_204, windowMs: 10_000 }
  const metrics = { requests: 120.4, failed: 0.02, waiting: 0, times }
  const moment: ReportMoment = {
    atMs: 0,
    traffic: { atMs: 0, total: metrics, pools: { web: metrics }, balancers: {} },
    report: {
      node: 'lb',
      hears: { alive: 3, all: 3 },
      alerts: [],
      addresses: [],
      balancers: [],
      routes: [],
      summary: {
        status: 'degraded',
        title: `web-2 ${note}.`,
        impact: 'Users are not affected.',
        detail: '',
      },
      pools: [
        {
          name: 'api',
          title: 'api',
          servers: Array.from({ length: 200 }, (_, index) => server(`api-${index}`)),
        },
        { name: 'web', title: 'web', servers: [server('web-1'), server('web-2', note)] },
      ],
      jobs: [{ title: 'Deploying web', note: '1 of 4 hosts done' }],
      changes: [
        {
          atMs: new Date(2026, 0, 1, 12).getTime(),
          what: 'web-2 crashed',
          why: note,
          who: '',
          isFault: true,
        },
      ],
    },
  }
  return reportLines(moment, size).map(line => lineText(line, size.columns, false))
}

test('a small terminal shows the summary, the server that needs a look, and every pool', () => {
  expect(screenOf('keeps crashing', { columns: 80, rows: 16 }).join('\n')).toMatchInlineSnapshot(`
    "web-2 keeps crashing. Users are not affected.
    Requests 120/s   Failed 0.1/s   Waiting 0   Median 12 ms   95 % 45 ms

    POOL       REQ/S  FAILED/S  WAITING  MEDIAN  95 %
    web        120    0.1       0        12 ms   45 ms  1 of 2 servers in traffic
      ✕ web-2  -      -         -        -       -      keeps crashing
      ● web-1  -      -         -        -       -
    api        -      -         -        -       -      200 of 200 servers in traff…
      ● api-0  -      -         -        -       -
      … 199 more; muster status lists all

    Running now
      Deploying web: 1 of 4 hosts done

    Last changes
      12:00:00  web-2 crashed: keeps crashing"
  `)
})

test('untrusted text cannot move the cursor or leave the screen', () => {
  const lines = screenOf(`\u001b[2J\r\n\u009b\u202e${'long '.repeat(20_000)}`, {
    columns: 40,
    rows: 24,
  })
  expect(lines.length).toBeLessThanOrEqual(24)
  expect(lines.filter(line => line.length > 40 || /\p{C}/u.test(line))).toEqual([])
})
