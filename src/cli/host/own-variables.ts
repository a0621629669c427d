/** These variables only say where the agent is. A handler needs them to run `muster`. */
const INHERITED = ['MUSTER_API_SOCKET', 'MUSTER_RUN_DIR', 'MUSTER_CONFIG_FILE']

/**
 * Removes Muster's settings from the variables of this process, because some are keys. So no program that
 * the agent starts inherits one: no service, handler or hook.
 * @returns all variables as they were
 */
export function takeOwnVariables(): NodeJS.ProcessEnv {
  const all = { ...process.env }
  const isOwn = (name: string) => name.startsWith('MUSTER_') || name === 'SERF_RPC_AUTH'
  for (const name of Object.keys(all))
    if (isOwn(name) && !INHERITED.includes(name)) delete process.env[name]
  return all
}
