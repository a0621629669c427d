/**
 * Tests shipping all kinds of logs to a log sink, with complete agents. Each kind of sink also has its
 * own tests.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import {
  ask,
  linesOf,
  LONG_TIMEOUT_CHECK,
  Tier,
  type TierAgent,
  untilReady,
} from '../../harness/tier.ts'
import { until } from '../../harness/wait.ts'

interface Shipped {
  readonly message: string
  readonly event: { readonly id: string; readonly dataset: string }
}

const COUNTER =
  'trap "echo goodbye; exit" TERM; n=0; while :; do echo line $n; n=$((n+1)); sleep 0.02; done'
const services = { counter: { command: ['sh', '-c', COUNTER] } }

function recordsIn(path: string): Shipped[] {
  const lines = existsSync(path) ? readFileSync(path, 'utf8').split('\n').slice(0, -1) : []
  // Skip incomplete lines, because a kill can truncate a line.
  return lines.filter(line => line.endsWith('}}')).map(line => JSON.parse(line))
}

function textsIn(path: string, dataset: string): string[] {
  const byId = new Map(recordsIn(path).map(record => [record.event.id, record]))
  const records = [...byId.values()].filter(({ event }) => event.dataset === `muster.${dataset}`)
  return records.map(({ message }) => message)
}

const untilUp = ({ process }: TierAgent) => process.untilOutput('the agent is up')

test('apply adds and changes a log sink, and no line is lost when the agent is killed or stopped', async () => {
  await using tier = await Tier.open()
  const first = join(tier.directory, 'first.json')
  const second = join(tier.directory, 'second.json')
  let agent = tier.muster('n1', 1, { services })
  const shipTo = async (file: string | undefined) => {
    const path = join(agent.directory, 'muster.yaml')
    const config = JSON.parse(readFileSync(path, 'utf8')) as object
    writeFileSync(path, JSON.stringify({ ...config, log: { ship: { file } } }))
    await tier.ask(agent, 'apply')
  }
  await untilUp(agent)
  await shipTo(first)
  await until(() => textsIn(first, 'service').length > 0)
  await shipTo(second)
  await until(() => textsIn(second, 'service').length > 0)
  await tier.signal('n1', 'KILL')
  await agent.process.exited
  agent = tier.startAgain('n1', 1)
  await untilUp(agent)
  await tier.signal('n1', 'TERM')
  await agent.process.exited

  const texts = [...new Set([...textsIn(first, 'service'), ...textsIn(second, 'service')])]
  const lines = texts.filter(text => text.startsWith('line '))
  expect(lines).toEqual(lines.map((_, index) => `line ${index}`))
  expect(texts.at(-1)).toBe('goodbye')
  expect(textsIn(second, 'history').at(-1)).toContain('agent stopped')
  expect(textsIn(second, 'agent').join('\n')).toContain('caught a signal')
  expect(textsIn(second, 'agent').join('\n')).not.toMatch(/line \d/)
  expect(agent.process.output).toContain('all lines are shipped')

  agent = tier.startAgain('n1', 1)
  await untilUp(agent)
  await shipTo(undefined)
  expect(existsSync(join(agent.directory, 's/shipping/file.position'))).toBe(false)
})

test('an agent that stops while its log sink is down reports how much is unsent, and the next agent sends it', async () => {
  await using tier = await Tier.open()
  const file = join(tier.directory, 'all.json')
  const sinkAt = (path: string) => ({ MUSTER_LOG_SHIP_FILE: path })
  const agent = tier.muster('n1', 1, { services }, sinkAt('/dev/null/all.json'))
  await until(() =>
    ['cannot ship logs', 'line 0', 'agent is up'].every(text => agent.process.output.includes(text)),
  )
  await tier.signal('n1', 'TERM')
  await agent.process.exited
  expect(agent.process.output).toMatch(/some log lines were not shipped.* sink=file bytes=[1-9]/)
  tier.muster('n1', 1, {}, sinkAt(file))
  await until(() => textsIn(file, 'service').includes('goodbye'))
  expect(textsIn(file, 'service')[0]).toBe('line 0')
})

test('balancer.access_log writes each request to a file, and apply can switch to another file', async () => {
  await using tier = await Tier.open()
  const first = join(tier.directory, 'first.log')
  const second = join(tier.directory, 'second.log')
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK, { access_log: first })
  tier.backend('web-2', 2)
  await untilReady(balancer, ['web-2'])
  await ask(`${tier.site}one`)
  await until(() => linesOf(first).length > 0)
  const path = join(balancer.directory, 'muster.yaml')
  writeFileSync(path, readFileSync(path, 'utf8').replace(first, second))
  await tier.ask(balancer, 'apply')
  await ask(`${tier.site}two`)
  await until(() => linesOf(second).length > 0)
  expect(linesOf(first)).toEqual([expect.stringMatching(/Z \S+ GET \/one \d+ \d+ ms web\/web-2 /)])
  expect(linesOf(second)).toEqual([expect.stringContaining('GET /two')])
})
