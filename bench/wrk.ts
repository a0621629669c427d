/** Generates load with `wrk`, which uses few of the resources of the machine being measured. */
import { execFile } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'

const CONNECTIONS = 32

export interface WrkLoad {
  readonly url: string
  readonly method: 'GET' | 'POST'
  readonly seconds: number
  /** The approximate rate. By default, `wrk` sends requests as fast as the site answers them. */
  readonly perSecond?: number | undefined
}

/**
 * Sends requests over keep-alive connections.
 * @param directory where to write the Lua script for `wrk`
 * @returns the number of requests
 * @throws if any request failed
 */
export async function wrk(
  directory: string,
  { url, method, seconds, perSecond }: WrkLoad,
): Promise<number> {
  const script = join(directory, `${method}-${new URL(url).host}.lua`)
  const lines = [
    ...(method === 'POST' ? ['wrk.method = "POST"', 'wrk.body = "x=1"'] : []),
    ...(perSecond
      ? [`function delay() return math.random(${(2_000 * CONNECTIONS) / perSecond}) end`]
      : []),
  ]
  writeFileSync(script, lines.join('\n'))
  const argv = ['-t1', `-c${CONNECTIONS}`, `-d${seconds}s`, '--timeout=30s', '-s', script, url]
  const { stdout } = await promisify(execFile)('wrk', argv)
  if (/Non-2xx|Socket errors/.test(stdout)) throw new Error(`requests failed:\n${stdout}`)
  return Number(/(\d+) requests in/.exec(stdout)?.[1])
}
