/**
 * Checks that Muster, after importing each file in this directory, responds to requests in the same way
 * as stock HAProxy does with the original file. Then checks that a new member gets traffic.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { parse } from 'yaml'
import { MUSTER, programPath } from '../../harness/programs.ts'
import type { Tier } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { CONFIGS, expectationsOf, openSite, outcomeOf, SERVERS_HOST } from './site.ts'

/** The address of the new member. Web servers listen on it, as on every other address of its host. */
const NEW = '10.0.1.99'
/** How many times each request is sent, which is enough for every server of a backend to respond. */
const TIMES = '12'

type Responses = readonly (readonly string[])[]

async function ask(site: Tier, requests: readonly string[]): Promise<Responses> {
  const script = join(import.meta.dirname, 'ask.mjs')
  const { output } = await outcomeOf(site, [process.execPath, script, TIMES, ...requests])
  return JSON.parse(output) as Responses
}

/**
 * Waits until the frontend for `request` accepts connections or, if `isServing` is false, until it
 * refuses them.
 */
async function untilListens(site: Tier, isServing: boolean, request = ''): Promise<void> {
  await eventually(
    () => ask(site, [request]),
    ([responses = []]) => isServing === !responses.some(response => response.startsWith('ECONN')),
  )
}

async function startServers(site: Tier): Promise<void> {
  const script = join(import.meta.dirname, 'servers.mjs')
  const certificate = join(site.directory, 'certs/site.pem')
  const servers = site.spawn([process.execPath, script, certificate], {}, SERVERS_HOST)
  await servers.untilOutput('all listen')
}

/**
 * Starts an agent with the imported files.
 * @returns The parsed agent's configuration.
 */
function startMuster(site: Tier, directory: string, env: Readonly<Record<string, string>>) {
  const file = join(directory, 'muster.yaml')
  const places = ['-bind', '10.0.0.1', '-state-dir', join(directory, 's')]
  site.spawn([process.execPath, MUSTER, 'agent', '-f', file, '-node', 'lb', ...places], env)
  return parse(readFileSync(file, 'utf8'))
}

for (const { path, text } of CONFIGS)
  test.concurrent(`${path} handles requests as it did before the import, or is refused with a one-sentence reason`, {
    tags: path.endsWith('/debian.cfg') ? [] : ['slow'],
  }, async () => {
    const { env, requests, member, refusal } = expectationsOf(text)
    await using site = await openSite()
    const directory = join(site.directory, 'muster')
    const { status, output } = await outcomeOf(
      site,
      [process.execPath, MUSTER, 'import', path, '-d', directory, '--accept-differences'],
      env,
    )
    expect(output).toContain(refusal ?? 'Wrote ')
    expect(status).toBe(refusal === undefined ? 0 : 1)
    if (refusal !== undefined) return
    await startServers(site)
    site.spawn([programPath('haproxy'), '-W', '-db', '-f', path, '-p', '/run/stock.pid'], env)
    await untilListens(site, true, requests[0])
    const before = await ask(site, requests)
    await outcomeOf(site, ['sh', '-c', 'kill $(cat /run/stock.pid)'])
    await untilListens(site, false, requests[0])

    const { balancer, cluster } = startMuster(site, directory, env)
    await untilListens(site, true, requests[0])
    expect(await ask(site, requests)).toEqual(before)

    const [pool = '', request = ''] = member ?? []
    const tag = `pool.${pool}=${balancer.pools[pool].port ?? 3000}`
    const joining = ['-encrypt', cluster.encrypt, '-retry-join', '10.0.0.1', '-retry-interval', '1s']
    const serf = [
      programPath('serf'),
      'agent',
      '-node',
      'new',
      '-bind',
      NEW,
      '-tag',
      tag,
      '-profile',
      'local',
    ]
    site.spawn([...serf, ...joining], {}, SERVERS_HOST)
    await eventually(
      () => ask(site, [request]),
      ([responses = []]) => responses.some(response => response.includes(`\n${NEW}:`)),
    )
  })
