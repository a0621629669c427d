import type { Tier } from '../harness/tier.ts'

const ANSWER_LATE = `import { ServerResponse } from 'node:http'
const { end } = ServerResponse.prototype
ServerResponse.prototype.end = function (body) { setTimeout(() => end.call(this, body), 200) }`

/**
 * Returns the settings for a service in pool `web` that responds after 200 ms, and dies immediately
 * when it is stopped. Under load, stopping this service too early therefore always loses requests.
 */
export function fragileService(tier: Tier, name: string, host: number): object {
  const { web } = tier.services(name, host) as { web: { env: object } }
  const patch = `data:text/javascript,${encodeURIComponent(ANSWER_LATE)}`
  return {
    ...web,
    command: [process.execPath, '--import', patch, tier.webapp],
    env: { ...web.env, PORT: undefined },
    stop: { signal: 'SIGKILL' },
  }
}
