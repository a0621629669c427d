/** Tests that secrets in the agent's configuration appear only in the agent's own files. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { MUSTER } from '../../harness/programs.ts'
import { Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/** Matches the marker word that every secret in these tests contains. */
const PLANTED = /PLANTED\w*/g

test('no command, log or event log shows a secret, but plan shows which secrets change', async () => {
  await using tier = await Tier.open()
  const lb = start(tier, 'one')
  await untilReady(lb, ['lb'])
  const file = join(lb.directory, 'muster.yaml')
  const before = readFileSync(file, 'utf8')
  writeFileSync(file, before.replaceAll('_one', '_two'))

  const plan = (await outputOf(tier, lb, 'plan', '--diff')).replaceAll(/ +/g, ' ')
  expect(plan).toContain('services.web.env.MAIL "***" → "***new***"')
  expect(plan).toContain('cluster.rpc_auth "***" → "***new***"')
  expect(plan).toMatch(/^- stats auth admin:\*\*\* .*\n\+ stats auth admin:\*\*\*new\*\*\* /m)
  const outputs = [plan]
  for (const command of ['apply', 'why', 'history'])
    outputs.push(await outputOf(tier, lb, command, '-o', 'json'))
  // Puts a syntax error on a line that has a secret.
  writeFileSync(file, before.replace('"MAIL": "', '"MAIL": {} "'))
  outputs.push(await outputOf(tier, lb, 'plan'))
  writeFileSync(file, before.replace('stats auth', 'stats auht'))
  const refused = await outputOf(tier, lb, 'apply')
  expect(refused).toContain('balancer.extra.stats')
  const eventLog = join(lb.directory, 's/event-log')
  const records = readdirSync(eventLog).map(name => readFileSync(join(eventLog, name), 'utf8'))
  const all = [...outputs, refused, ...records, lb.process.output].join('\n')
  expect(all).toContain('cannot reach smtp://shop:***@mail') // printed by `mailer` before it exits
  expect(all.match(PLANTED)).toBeNull()
})

/**
 * Starts a load balancer with every kind of secret, and with two services: `web` serves requests, and
 * `mailer` prints a secret and exits.
 */
function start(tier: Tier, secret: string): TierAgent {
  const mail = `smtp://shop:PLANTED_${secret}@mail`
  const services = tier.services('lb', 1) as { web: { env: object } }
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } }
  const authorization = `http-request set-header Authorization "Basic PLANTED_${secret}"`
  return tier.muster('lb', 1, {
    cluster: { encrypt: 'PLANTEDPLANTEDPLANTEDA==', rpc_auth: `PLANTED_${secret}` },
    balancer: {
      stats: `${tier.ip(1)}:1936`,
      frontends,
      pools: { web: { check: { http: '/' }, sticky: { key: `PLANTED_${secret}` } } },
      extra: { stats: `stats auth admin:PLANTED_${secret}`, frontends: { http: authorization } },
    },
    services: {
      web: { ...services.web, env: { ...services.web.env, MAIL: mail } },
      mailer: { command: `echo "Error: cannot reach ${mail}" >&2; exit 1`, restart: { min: '1s' } },
    },
    log: { level: 'trace' },
  } as object)
}

/** Runs a `muster` command, and returns everything that it printed, including errors. */
async function outputOf(tier: Tier, agent: TierAgent, ...args: string[]): Promise<string> {
  const argv = [process.execPath, MUSTER, ...args, '--socket', agent.socket]
  const started = tier.run(args.join('-'), argv)
  await started.exited
  return await eventually(
    () => started.output,
    output => output !== '',
  )
}

test("Node.js doesn't load a file that is passed to muster with --env-file", async () => {
  await using tier = await Tier.open()
  const path = join(tier.directory, '.env')
  writeFileSync(path, 'NODE_OPTIONS=--require=/no/such/file\n')
  expect(await tier.exec(MUSTER, 'init', '--env-file', path, '--help')).toContain('--key-file')
})
