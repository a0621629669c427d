/** Counts the servers in traffic. It asks HAProxy itself, and no agent. */
import { existsSync, readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { parseStatistics, mapStatRows } from '../../../../src/balancer/haproxy/runtime/statistics.ts'
import type { Machine } from '../../../harness/machine-tier.ts'

const RESPONSE_MS_MAX = 10_000

/** A line of HAProxy's log, and the number of servers that it names. */
export interface Change {
  readonly servers: number
  readonly line: string
}

/** The addresses of the servers that get new requests from a balancer. @throws if HAProxy does not answer */
export async function inTrafficOn(balancer: Machine): Promise<string[]> {
  return parseStatistics(await askHaproxy(balancer, 'show stat web 4 -1'))
    .filter(
      ({ server, status, weight }) =>
        server !== 'muster_queue' && status.startsWith('UP') && weight > 0,
    )
    .map(({ address = '' }) => address)
    .sort()
}

/** The number of connections that clients have to a balancer. */
export async function clientsOf(balancer: Machine): Promise<number> {
  const [frontend] = mapStatRows(await askHaproxy(balancer, 'show stat http 1 -1'), row => row)
  return Number(frontend?.('scur'))
}

/** The number of requests that wait in a balancer for a free server. */
export async function queuedOn(balancer: Machine): Promise<number> {
  const backends = mapStatRows(await askHaproxy(balancer, 'show stat -1 2 -1'), row => row)
  return backends.reduce((sum, backend) => sum + Number(backend('qcur')), 0)
}

/** All that a balancer's HAProxy has logged. */
export function logOf({ agent }: Machine): string {
  const path = join(agent.directory, 's/services/haproxy.log')
  return existsSync(path) ? readFileSync(path, 'utf8') : ''
}

/**
 * Reads HAProxy's log. Whenever a server goes out of traffic, HAProxy writes how many are left.
 * So no moment is missed, however short it is.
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
