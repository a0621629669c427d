/** Tests a real Traefik that gets its servers from the cluster. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { condaProgram } from '../harness/conda.ts'
import { get } from '../../src/sandbox/drivers/get.ts'
import { sentencesIn, askMany, loadOn, Tier, type TierAgent, verdictOn } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import { apiRequest } from '../../src/cluster/api/index.ts'
import { fragileService } from '../support/fragile-service.ts'

const encrypt = Buffer.alloc(32, 7).toString('base64')

function startEdge(tier: Tier): TierAgent {
  const api = { listen: `${tier.ip(1)}:7374`, traefik: { checks: { web: '/' } } }
  return tier.muster('edge', 1, { cluster: { encrypt }, api })
}

function server(tier: Tier, host: number, service = {}): TierAgent {
  const web = { ...fragileService(tier, `web-${host}`, host), ...service }
  const cluster = { encrypt, join: [tier.gossip(1)] }
  return tier.muster(`web-${host}`, host, { cluster, services: { web } })
}

/** Starts Traefik with the configuration that `muster dashboard --traefik` prints. */
async function startTraefik(tier: Tier, edge: TierAgent): Promise<void> {
  const output = await eventually(() => tier.ask(edge, 'dashboard', '--traefik'), Boolean)
  const providers = /^providers:\n( .*\n)+/m.exec(output)?.[0]
  const routes = join(tier.directory, 'routes.yml')
  const file = join(tier.directory, 'traefik.yml')
  writeFileSync(routes, 'http: { routers: { web: { rule: "PathPrefix(`/`)", service: web@http } } }')
  const lines = [
    'global: { checkNewVersion: false, sendAnonymousUsage: false }',
    `entryPoints: { web: { address: "${new URL(tier.site).host}" } }`,
    `${providers}  file: { filename: "${routes}" }`,
  ]
  writeFileSync(file, lines.join('\n'))
  tier.run('traefik', [condaProgram('traefik'), '--configFile', file])
}

async function untilAnswering(tier: Tier, ...names: string[]): Promise<void> {
  await eventually(
    () => askMany(tier.site),
    found => found.join() === names.join(),
  )
}

test('Traefik serves a cluster that has no Muster load balancer, and restarts and stops lose no request', async () => {
  await using tier = await Tier.open()
  let edge = startEdge(tier)
  await startTraefik(tier, edge)
  await expect(apiRequest(edge.socket, 'GET /v1/traefik', {})).rejects.toMatchObject({ status: 503 })
  expect((await get(`http://${tier.ip(1)}:7374/v1/traefik`)).status).toBe(401)
  // The delay is long because, on a busy machine, Traefik once took 9 s to apply a configuration that
  // it had fetched.
  const stop = { signal: 'SIGKILL', delay: '20s' }
  const fixed = server(tier, 2, { stop })
  const moving = server(tier, 3, { port: 'auto', stop })
  await untilAnswering(tier, 'web-2', 'web-3')
  expect(sentencesIn(await fixed.status())).toEqual([])
  const load = loadOn(tier)

  await tier.ask(fixed, 'restart', 'web')
  await tier.ask(moving, 'restart', 'web')
  await untilAnswering(tier, 'web-2', 'web-3')

  // After the handover, the new agent doesn't know which configuration Traefik last fetched.
  await tier.ask(edge, 'handover')
  await edge.process.exited
  edge = tier.startAgain('edge', 1)
  await eventually(
    () => tier.ask(edge, 'members'),
    members => /web-2.*alive/.test(members),
  )
  await eventually(
    () => tier.ask(fixed, 'members'),
    members => /edge.*alive/.test(members),
  )
  await tier.signal('web-2', 'TERM')
  await fixed.process.exited
  await untilAnswering(tier, 'web-3')
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
  expect(fixed.process.output).not.toContain('Traefik may still be using it')
})

test("a stop waits until a slow Traefik has fetched the change, and a dead host is removed from Traefik's configuration", async () => {
  await using tier = await Tier.open()
  const edge = startEdge(tier)
  await startTraefik(tier, edge)
  const stopping = server(tier, 2)
  server(tier, 3)
  server(tier, 4)
  await untilAnswering(tier, 'web-2', 'web-3', 'web-4')

  await tier.signal('traefik', 'STOP')
  await tier.signal('web-2', 'TERM')
  await stopping.process.untilOutput('waiting until Traefik has fetched')
  expect((await get(`http://${tier.ip(2)}:3000/`)).status).toBe(200)
  await tier.signal('traefik', 'CONT')
  await stopping.process.exited

  await tier.signal('web-3', 'KILL')
  await untilAnswering(tier, 'web-4')
})
