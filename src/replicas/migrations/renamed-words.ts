/** Translates the states, roles and alert codes that format 0 stored and sent under other names. */

const ALERT_CODES: ReadonlyMap<string, string> = new Map([
  ['ended', 'exited'],
  ['too-large', 'memory-limit'],
  ['cut-off', 'partitioned'],
  ['set-by-hand', 'scale-overridden'],
  ['visitor-limited', 'client-limited'],
  ['vip-no-backup', 'vip-no-standby'],
])

/** Renames the alerts and the states of services in a JSON value. An alert's ID begins with its code. */
export function renameAlerts(json: unknown): unknown {
  return mapStrings(json, (key, text) => {
    if (key === 'state') return text === 'ended' ? 'exited' : text
    return key === 'code' || key === 'id'
      ? text.replace(/^\S+/, code => ALERT_CODES.get(code) ?? code)
      : text
  })
}

/** Renames the role of a load balancer that doesn't hold a virtual IP. Format 0 called it `backup`. */
export function renameStandby(json: unknown, to: 'standby' | 'backup' = 'standby'): unknown {
  return mapStrings(json, (key, text) =>
    key === 'role' && (text === 'standby' || text === 'backup') ? to : text,
  )
}

function mapStrings(json: unknown, change: (key: string, text: string) => string): unknown {
  if (json === undefined) return json
  return JSON.parse(JSON.stringify(json), (key, value) =>
    typeof value === 'string' ? change(key, value) : value,
  )
}
