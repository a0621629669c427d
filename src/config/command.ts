import { setAtPath, type Setting, parseSettingValue } from './settings.ts'
import { EMPTY_SOURCE, type SettingsSource } from './text-file.ts'

/** The name of the service that runs the command given after `--` on the agent's command line. */
export const COMMAND_SERVICE = 'web'

type Variables = Readonly<Record<string, string | undefined>>

/** Maps environment variables to settings of the service that runs the command given after `--`. */
const VARIABLES = new Map<string, Pick<Setting, 'path' | 'kind'>>([
  ['MUSTER_POOL', { path: 'pool', kind: 'text' }],
  ['MUSTER_PORT', { path: 'port', kind: 'number' }],
  ['MUSTER_READY', { path: 'ready.http', kind: 'text' }],
  ['MUSTER_USER', { path: 'user', kind: 'text' }],
  ['MUSTER_EXIT_AFTER', { path: 'restart.quarantine_after', kind: 'number' }],
])

export const COMMAND_VARIABLES: readonly string[] = [...VARIABLES.keys()]

/** Returns the default port, pool and user of the service that runs the command after `--`. */
export function buildCommandServiceDefaults(
  command: readonly string[],
  { PORT }: Variables,
  user: string | undefined,
): object {
  if (command.length === 0) return {}
  const port = Number(PORT) || 3000
  return { services: { [COMMAND_SERVICE]: { pool: 'web', port, ...(user !== undefined && { user }) } } }
}

/**
 * Builds the settings for a service that runs the command given after `--`. In a container, that
 * command is the image's `CMD`.
 */
export function buildCommandSource(command: readonly string[], env: Variables): SettingsSource {
  if (command.length === 0) return EMPTY_SOURCE
  const service: Record<string, unknown> = { command: [...command] }
  const setVariables = [...VARIABLES].filter(([name]) => (env[name] ?? '') !== '')
  for (const [name, { path, kind }] of setVariables) {
    const setting = { path, kind, flag: '', serfKey: '', placeholder: '', help: '' }
    setAtPath(service, path, parseSettingValue(setting, [env[name] ?? '']))
  }
  const place: SettingsSource['place'] = path => {
    const name = setVariables.find(([, setting]) =>
      path.slice(2).join('.').startsWith(setting.path),
    )?.[0]
    const isCommandService = path[0] === 'services' && path[1] === COMMAND_SERVICE
    return isCommandService ? { where: name ?? 'the command after --', details: [] } : undefined
  }
  return { ...EMPTY_SOURCE, value: { services: { [COMMAND_SERVICE]: service } }, place }
}
