/** Tests `log.ship.elasticsearch` with real agents and a real OpenSearch. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { makeCertificate } from '../harness/certificates.ts'
import { findProgram } from '../../src/sandbox/index.ts'
import { OpenSearch } from '../harness/opensearch.ts'
import { Tier, type TierAgent } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import { LineWriter } from '../support/line-writer.ts'
import { expectStoredOnce, GAPS, INDICES, storedLines, untilStored } from '../support/shipped-lines.ts'

let serverTier: Tier
let server: OpenSearch

beforeAll(async () => {
  serverTier = await Tier.open()
  server = await OpenSearch.start(serverTier)
})
beforeEach(async () => {
  await server.api('DELETE', INDICES)
})
afterAll(() => serverTier[Symbol.asyncDispose]())

async function sinkOf(agent: TierAgent) {
  return (await agent.status()).sinks?.[0]
}

function untilRefused(agent: TierAgent, words: string) {
  return eventually(
    () => sinkOf(agent),
    sink => sink?.failure?.problem.includes(words) === true,
  )
}

function untilShipped(agent: TierAgent) {
  return eventually(
    () => sinkOf(agent),
    sink => sink?.behindBytes === 0 && sink.failure === undefined,
  )
}

function setReadOnly(isReadOnly: boolean) {
  return server.api('PUT', `${INDICES}/_settings`, {
    'index.blocks.read_only_allow_delete': isReadOnly,
  })
}

test('if the buffer is too small, the gap is reported with the size of the missing lines', async () => {
  await using tier = await Tier.open()
  const writer = new LineWriter(tier, 'a-long-name-'.repeat(8), 10_000)
  const agent = tier.muster('n1', 1, {
    log: { ship: { elasticsearch: server.url }, ship_max_bytes: 2 ** 20 },
    services: { web: { command: writer.command, log_max_bytes: 2 ** 20 } },
  })
  await writer.write(100)
  await untilStored(server, 100)

  await setReadOnly(true)
  await writer.write(40_000)
  await untilRefused(agent, 'cluster_block_exception')
  await setReadOnly(false)
  const sink = await untilShipped(agent)

  const lines = await storedLines(server)
  const found = new Set(lines)
  const missingBytes = writer.lines.reduce(
    (sum, line) => sum + (found.has(line) ? 0 : line.length + 1),
    0,
  )
  const gaps = await server.search<{ muster: { lost_bytes: number } }>(INDICES, GAPS)
  expect(missingBytes).toBeGreaterThan(0)
  expect(gaps.reduce((sum, gap) => sum + gap._source.muster.lost_bytes, 0)).toBe(missingBytes)
  expect(sink?.lostBytes).toBe(missingBytes)
  expect(lines.length).toBe(found.size)
})

test('behind HAProxy with TLS and a path prefix, a wrong CA and a wrong password are reported, and no line is lost', async () => {
  await using tier = await Tier.open()
  const files = await makeCertificate(tier, [tier.ip(9)])
  const stranger = await makeCertificate(tier, [tier.ip(9)], '/O=stranger')
  const write = (name: string, text: string | Buffer) => {
    writeFileSync(join(tier.directory, name), text)
    return join(tier.directory, name)
  }
  const pem = write(
    'both.pem',
    `${readFileSync(files.cert_file, 'utf8')}${readFileSync(files.key_file, 'utf8')}`,
  )
  const config = `
userlist users
  user muster insecure-password "open: sesame"
listen logs
  mode http
  bind ${tier.ip(9)}:9243 ssl crt ${pem} ca-file ${files.ca_file} verify required
  http-request return status 401 content-type text/plain string "who are you?" unless { http_auth(users) }
  http-request deny unless { path_beg /logs/ }
  http-request replace-path ^/logs(.*) \\1
  server opensearch ${new URL(server.url).host}
`
  tier.run('proxy', [findProgram('haproxy'), '-db', '-f', write('proxy.cfg', config)])
  const elasticsearch = {
    ...files,
    url: `https://${tier.ip(9)}:9243/logs`,
    ca_file: write('trusted.pem', readFileSync(stranger.ca_file)),
    user: 'muster',
    password_file: write('password', 'wrong\n'),
  }
  const writer = new LineWriter(tier, 'n1', 1_000)
  const agent = tier.muster('n1', 1, {
    log: { ship: { elasticsearch } },
    services: { web: { command: writer.command } },
  })
  await writer.write(100)

  await untilRefused(agent, 'unknown certificate authority (see ca_file)')
  write('trusted.pem', readFileSync(files.ca_file))
  await untilRefused(agent, 'answered 401: "who are you?"')
  write('password', 'open: sesame\n')
  await untilShipped(agent)

  expect((await storedLines(server)).sort()).toEqual(writer.lines.sort())
  expect(await server.count(INDICES, { match: { message: 'sesame' } })).toBe(0)
})

test('each of 60,000 lines from three hosts is stored exactly once, even though agents and OpenSearch are killed three times', {
  timeout: 1_800_000,
}, async () => {
  await using tier = await Tier.open()
  const log = { ship: { elasticsearch: server.url } }
  const hosts = [1, 2, 3].map(number => {
    const writer = new LineWriter(tier, `n${number}`, 1_000)
    const agent = tier.muster(writer.name, number, {
      log,
      services: { web: { command: writer.command } },
    })
    return { number, writer, agent }
  })

  for (let round = 0; round < 3; round++) {
    const host = hosts[round] as (typeof hosts)[number]
    await host.writer.write(1) // proves that the host's agent has started the service
    for (const { writer } of hosts) writer.allow(6_000)
    await untilStored(server, round * 18_000 + 6_000) // so that the kills happen while lines are being shipped
    await tier.signal(host.writer.name, 'KILL')
    await host.agent.process.exited
    host.agent = tier.startAgain(host.writer.name, host.number)
    await server.kill()
    await server.startAgain()
  }
  await untilStored(server, 54_003)
  await setReadOnly(true)
  await Promise.all(hosts.map(({ writer }) => writer.write(1_999)))
  for (const { agent } of hosts) await untilRefused(agent, 'cluster_block_exception')
  await setReadOnly(false)
  await untilStored(server, 60_000)
  // Any duplicate line would be shipped before the agent exits.
  for (const { writer } of hosts) await tier.signal(writer.name, 'TERM')
  for (const { agent } of hosts) await agent.process.exited

  const written = hosts.flatMap(({ writer }) => writer.lines)
  expect(written).toHaveLength(60_000)
  await expectStoredOnce(server, written)
})
