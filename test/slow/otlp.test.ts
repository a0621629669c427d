/**
 * Tests `log.ship.otlp` against a real receiver. The tests read what the receiver displays, because it
 * also responds with 200 to a misspelled key.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { condaProgram } from '../harness/conda.ts'
import { canListen } from '../../src/sandbox/drivers/ports.ts'
import { Tier } from '../harness/tier.ts'
import { eventually, until } from '../harness/wait.ts'
import { silentLog, systemClock, systemRandom } from '../../src/base/tools/index.ts'
import { otlpSink } from '../../src/host/logs/drivers/sinks/otlp.ts'
import { LineWriter } from '../support/line-writer.ts'
import { logRecord, REQUEST_RECORD } from '../support/log-record.ts'

const TOKEN = 'open-sesame'

/**
 * Returns controls for otel-tui, which embeds the OpenTelemetry Collector's receiver and displays its
 * last 1,000 records in a terminal.
 */
function receiverIn(tier: Tier) {
  const ip = tier.ip(100)
  let starts = 0
  const tmux = (...args: string[]) =>
    tier.exec('tmux', '-u', '-S', join(tier.directory, `tmux-${starts}`), ...args)
  const screen = () => tmux('capture-pane', '-p')
  return {
    url: `http://${ip}:4318`,
    /** Waits until the screen contains all these strings, and returns the screen. */
    untilShown: (texts: readonly string[]) =>
      eventually(screen, shown => texts.every(text => shown.includes(text))),
    async start() {
      starts++
      const command = [
        'env',
        `AUTH_TOKEN=${TOKEN}`,
        condaProgram('otel-tui'),
        '--host',
        ip,
        '--disable-internal-metrics',
      ]
      await tmux('new', '-d', '-x', '150', '-y', '620', ...command)
      await this.untilShown(['Traces (t)'])
      await tmux('send-keys', 'Tab', 'Tab')
      await this.untilShown(['Logs (o)'])
    },
    async kill() {
      await tier.signal(Number(await tmux('display', '-p', '#{pane_pid}')), 'KILL')
      await until(() => canListen(ip, 4318))
    },
  }
}

test('no line is lost after a wrong token, or after the receiver or the agent is killed', async () => {
  await using tier = await Tier.open()
  const receiver = receiverIn(tier)
  const writer = new LineWriter(tier, 'n1', 50)
  const untilShown = (from: number) =>
    receiver.untilShown(writer.lines.slice(from).map(line => ` ${line} `))
  const token_file = join(tier.directory, 'token')
  writeFileSync(token_file, 'wrong')
  await receiver.start()
  const log = { ship: { otlp: { url: receiver.url, token_file } } }
  const agent = tier.muster('n1', 1, { log, services: { web: { command: writer.command } } })
  await writer.write(100)
  await agent.process.untilOutput('answered 401')
  writeFileSync(token_file, TOKEN)
  await untilShown(0)

  await receiver.kill() // the receiver forgets the first 100 lines
  await writer.write(100)
  await receiver.start()
  await untilShown(100)

  await writer.write(20)
  writer.allow(180)
  await tier.signal('n1', 'KILL')
  await agent.process.exited
  await writer.write(50)
  tier.startAgain('n1', 1)
  await untilShown(100)
})

test("the receiver understands a request's fields, the severity, and the name of an event", async () => {
  await using tier = await Tier.open()
  const receiver = receiverIn(tier)
  await receiver.start()
  const deps = { clock: systemClock, random: systemRandom, log: silentLog }
  const sink = otlpSink({ url: receiver.url, headers: { authorization: `Bearer ${TOKEN}` } }, deps)
  const event = logRecord('web is ready', { dataset: 'history', event: { kind: 'ready', json: '{}' } })
  const page = [REQUEST_RECORD, logRecord('\0\x1b\ud800'), event]

  await eventually(
    () => sink.write(page, new AbortController().signal),
    rejected => rejected === undefined,
  )

  const screen = await receiver.untilShown(['web is ready', 'url.path: /pay'])
  for (const field of [
    'host.name: lb',
    'service.name: haproxy',
    'timestamp: 2026-11-21 23:59:59.999',
    'severity: WARN (13)',
    'log.record.uid: lb/access/g/0',
    'client.address: 10.0.0.9',
    'http.response.status_code: 502',
    'muster.request_id: request-7',
    'muster.ready',
  ])
    expect(screen).toContain(field)
})
