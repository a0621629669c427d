/**
 * Checks that `muster logs --all-hosts --grep ID` finds a request, and what the application logged
 * about it.
 */
import { expect, test } from 'vitest'
import type { HostLine } from '../../../src/cli/client/log-source.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import { MUSTER } from '../../harness/programs.ts'
import { Tier, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/**
 * An application that logs the ID of each request for `/pay`. It then logs two pages of filler lines,
 * which a search has to get past.
 */
const APP = `require('http').createServer((request, response) => {
  if (request.url === '/pay') console.log('paid [' + request.headers['x-request-id'] + ']\\n' + ('.'.repeat(999) + '\\n').repeat(600))
  response.end()
}).listen(process.env.PORT, process.env.HOST)`

test("logs --all-hosts --grep finds a request and the application's lines about it, including with -n and -f", async () => {
  await using tier = await Tier.open()
  const encrypt = Buffer.alloc(32, 7).toString('base64')
  const lb = tier.balancer({ encrypt })
  const web = tier.muster('web-2', 2, {
    cluster: { encrypt, join: [tier.gossip(1)] },
    services: {
      web: {
        command: [process.execPath, '-e', APP],
        env: { HOST: tier.ip(2), PORT: String(tier.ports.web) },
        pool: 'web',
        port: tier.ports.web,
      },
    },
  })
  await untilReady(lb, ['web-2'])
  const pay = async () =>
    (await fetch(new URL('/pay', tier.site))).headers.get('x-request-id') as string
  const search = async (text: string, ...options: string[]) => {
    const output = await tier.ask(web, 'logs', '--all-hosts', '--grep', text, '-o', 'json', ...options)
    const lines = output.split('\n').filter(line => line.startsWith('{'))
    return lines.map(line => JSON.parse(line) as HostLine)
  }
  const ids = [await pay(), await pay(), await pay()] as const
  const found = await eventually(
    () => search(ids[2], '--since', '1h'),
    lines => lines.length === 2,
  )
  expect(found.toSorted((a, b) => a.service.localeCompare(b.service))).toMatchObject([
    { node: 'lb', service: 'access', request: { id: ids[2], host: tier.ip(1), server: 'web-2' } },
    { node: 'web-2', service: 'web', line: `paid [${ids[2]}]` },
  ])
  const newest = await search('paid [', '-n', '2')
  expect(newest.map(({ line }) => line)).toEqual(ids.slice(1).map(id => `paid [${id}]`))
  expect(await search('paid.*')).toEqual([])
  await expect(search('')).rejects.toThrow('the text for --grep must contain')
  // The filtering happens in the agent, not in the command.
  expect((await apiRequest(web.socket, 'GET /v1/logs', { grep: 'nothing' })).lines).toEqual([])

  const options = ['-f', '--all-hosts', '--grep', 'paid [', '--socket', lb.socket]
  const { child } = tier.run('follower', [process.execPath, MUSTER, 'logs', ...options])
  let output = ''
  child.stdout?.on('data', (chunk: Buffer) => {
    output += chunk.toString()
  })
  const untilShown = (id: string) =>
    eventually(
      () => output,
      text => text.includes(`${id}]\n`),
    )
  await untilShown(ids[2])
  await untilShown(await pay())
  expect(output.trim().split('\n')).toHaveLength(4)
})
