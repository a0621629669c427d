/**
 * Tests `log.ship.elasticsearch` with real agents and a real Elasticsearch. The Elasticsearch users
 * have exactly the privileges that the manual lists.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest'
import { Elasticsearch, PASSWORD } from '../harness/elasticsearch.ts'
import { ROOT } from '../harness/programs.ts'
import { Tier, type TierAgent } from '../harness/tier.ts'
import { LineWriter } from '../support/line-writer.ts'
import { expectStoredOnce, INDICES, untilStored } from '../support/shipped-lines.ts'

const TEMPLATE_WARNING = 'the index template cannot be checked or installed'

let serverTier: Tier
let server: Elasticsearch

beforeAll(async () => {
  const role = documentedRole()
  serverTier = await Tier.open()
  server = await Elasticsearch.start(serverTier, { muster: role, writer: { indices: role.indices } })
  const allowWildcards = { persistent: { 'action.destructive_requires_name': false } }
  await server.api('PUT', '_cluster/settings', allowWildcards)
})
afterEach(async () => {
  await server.api('DELETE', INDICES)
  await server.api('DELETE', '_index_template/muster')
})
afterAll(() => serverTier[Symbol.asyncDispose]())

test('each of 20,000 lines is stored exactly once, even though the agent and Elasticsearch are each killed once', {
  timeout: 900_000,
}, async () => {
  await using tier = await Tier.open()
  const writer = new LineWriter(tier, 'n1', 500)
  const first = startAgent(tier, 'muster', writer)

  // Each kill happens while more lines are being written and shipped.
  writer.allow(10_000)
  await untilStored(server, 2_000)
  await tier.signal('n1', 'KILL')
  await first.process.exited
  const second = tier.startAgain('n1', 1)
  await untilStored(server, 10_000)
  writer.allow(10_000)
  await untilStored(server, 12_000)
  await server.kill()
  await server.startAgain()
  await untilStored(server, 20_000)
  await tier.signal('n1', 'TERM') // any duplicate line would be shipped before the agent exits
  await second.process.exited

  await expectStoredOnce(server, writer.lines)
  expect(first.process.output).not.toContain(TEMPLATE_WARNING)
  await expectMappingOfTemplate()
})

test('without the privilege to manage templates, lines are stored using the template from the manual', async () => {
  await using tier = await Tier.open()
  await server.api(
    'PUT',
    '_index_template/muster',
    JSON.parse(reference('index-template.json')) as object,
  )
  const writer = new LineWriter(tier, 'n1', 500)
  const agent = startAgent(tier, 'writer', writer)
  await writer.write(100)
  await untilStored(server, 100)

  await expectStoredOnce(server, writer.lines)
  expect(agent.process.output).toContain(TEMPLATE_WARNING)
  await expectMappingOfTemplate()
})

function startAgent(tier: Tier, user: string, writer: LineWriter): TierAgent {
  const passwordFile = join(tier.directory, 'password')
  writeFileSync(passwordFile, PASSWORD)
  return tier.muster(writer.name, 1, {
    log: { ship: { elasticsearch: { url: server.url, user, password_file: passwordFile } } },
    services: { web: { command: writer.command } },
  })
}

/**
 * Asserts that the index template was applied. Only the template can have given `client.ip` a type,
 * because no line in these tests has that field.
 */
async function expectMappingOfTemplate(): Promise<void> {
  const { fields } = await server.api<{ fields: object }>(
    'GET',
    `${INDICES}/_field_caps?fields=client.ip`,
  )
  expect(fields).toMatchObject({ 'client.ip': { ip: { type: 'ip' } } })
}

/** Builds a role from the sentence in the manual that lists the privileges. */
function documentedRole() {
  const sentence = /^\*\*Privileges:\*\* (.*) on (`.*?`), and (.*?) for the template\./m
  const [, onIndices, names, onCluster] = sentence.exec(reference('log-sinks.md')) ?? []
  const wordsIn = (text = '') => [...text.matchAll(/`(.*?)`/g)].map(([, word]) => word)
  return {
    cluster: wordsIn(onCluster),
    indices: [{ names: wordsIn(names), privileges: wordsIn(onIndices) }],
  }
}

function reference(name: string): string {
  return readFileSync(join(ROOT, 'docs/reference', name), 'utf8')
}
