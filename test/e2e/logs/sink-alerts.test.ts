/**
 * Checks that a log sink that rejects logs is reported, both on the affected host and on the load
 * balancer.
 */
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { sentencesIn, LONG_TIMEOUT_CHECK, Tier, untilReady } from '../../harness/tier.ts'
import { send } from '../../harness/keys.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'

test("status, doctor and /metrics report a log sink that rejects logs, and the status doesn't reveal its token", {
  tags: 'slow',
}, async () => {
  await using sink = createServer((request, response) => {
    const { authorization } = request.headers
    response.setHeader('connection', 'close')
    request.resume().on('end', () => {
      if (authorization === 'Bearer the-right-token') response.end('{}')
      else response.writeHead(401).end(`no such tenant for ${authorization}`)
    })
  })
  await once(sink.listen(0, '127.0.0.1'), 'listening')
  await using tier = await Tier.open()
  const token_file = join(tier.directory, 'token')
  writeFileSync(token_file, 'the-wrong-token')
  const url = `http://127.0.0.1:${(sink.address() as AddressInfo).port}`
  const log = { ship: { file: join(tier.directory, 'all.json') } }
  const lb = tier.balancer({}, { log, api: { listen: tier.ip(1) } }, LONG_TIMEOUT_CHECK)
  const web = tier.backend('web-2', 2, { log: { ship: { otlp: { url, token_file } } } })
  await untilReady(lb, ['web-2'])

  const refusal = /log\.ship\.otlp on web-2 has been failing for .*no such tenant/
  for (const agent of [web, lb]) {
    await eventually(
      () => agent.status(),
      status => refusal.test(String(sentencesIn(status))),
    )
    await expect(tier.ask(agent, 'doctor')).rejects.toThrow(refusal)
    const status = await tier.ask(agent, 'status')
    expect(status).toMatch(/^otlp +web-2 .* 0 +\d+ [sm] behind .*has been failing for/m)
    expect(status).not.toContain('the-wrong-token')
  }
  await eventually(
    () => apiRequest(lb.socket, 'GET /v1/summary'),
    ({ summary }) => summary?.status === 'degraded' && summary.alert?.code === 'sink-fails',
  )
  const { secret: key } = await apiRequest(lb.socket, 'POST /v1/keys', {
    role: 'metrics',
    user: 'anna',
  })
  const untilMetric = (sample: RegExp) =>
    eventually(
      () => send(`http://${tier.ip(1)}:7374/metrics`, { key }),
      ({ body }) => sample.test(body),
    )
  await untilMetric(/^muster_log_sink_behind_seconds{sink="otlp",host="web-2"} [1-9]/m)
  await untilMetric(/^muster_log_sink_shipped_records_total{sink="file",host="lb"} [1-9]/m)

  writeFileSync(token_file, 'the-right-token')
  await untilMetric(/^muster_log_sink_failing{sink="otlp",host="web-2"} 0/m)
  await eventually(
    () => lb.status(),
    status => !String(sentencesIn(status)).includes('log.ship'),
  )
})
