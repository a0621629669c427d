/** Counts the servers in rotation by querying HAProxy directly, without relying on an agent. */
import { existsSync, readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { parseStatistics, mapStatRows } from '../../../../src/balancer/haproxy/runtime/statistics.ts'
import type { Machine } from '../../../harness/machine-tier.ts'

const RESPONSE_MS_MAX = 10_000

/** A line from HAProxy's log, and the number of active servers that it reports. */
export interface Change {
  readonly servers: number
  readonly line: string
}

/**
 * Returns the addresses of the servers that a load balancer has in rotation.
 * @throws If HAProxy doesn't respond.
 */
export async function inTrafficOn(balancer: Machine): Promise<string[]> {
  return parseStatistics(await askHaproxy(balancer, 'show stat web 4 -1'))
    .filter(
      ({ server, status, weight }) =>
        server !== 'muster_queue' && status.startsWith('UP') && weight > 0,
    )
    .map(({ address = '' }) => address)
    .sort()
}

/** Returns the number of client connections that a load balancer has open. */
export async function clientsOf(balancer: Machine): Promise<number> {
  const [frontend] = mapStatRows(await askHaproxy(balancer, 'show stat http 1 -1'), row => row)
  return Number(frontend?.('scur'))
}

/** Returns the number of requests that are queued on a load balancer, waiting for a free server. */
export async function queuedOn(balancer: Machine): Promise<number> {
  const backends = mapStatRows(await askHaproxy(balancer, 'show stat -1 2 -1'), row => row)
  return backends.reduce((sum, backend) => sum + Number(backend('qcur')), 0)
}

/** Returns the entire log of a load balancer's HAProxy. */
export function logOf({ agent }: Machine): string {
  const path = join(agent.directory, 's/services/haproxy.log')
  return existsSync(path) ? readFileSync(path, 'utf8') : ''
}

/**
 * Extracts the server counts from HAProxy's log. HAProxy logs how many servers remain whenever one goes
 * out of rotation, so this catches even a very brief shortage.
 */
export function changesIn(log: string): Change[] {
  return [...log.matchAll(/Server web\/.*? (\d+) active and \d+ backup servers \w+/g)].map(
    ([line, servers]) => ({ servers: Number(servers), line }),
  )
}

function askHaproxy({ agent }: Machine, command: string): Promise<string> {
  const socket = connect(join(agent.directory, 'r/haproxy.sock'))
  socket.setTimeout(RESPONSE_MS_MAX, () => socket.destroy(new Error('HAProxy does not answer')))
  socket.write(`${command}\n`)
  return text(socket)
}
