/**
 * The `MUSTER_` variables that child processes still inherit. They hold only paths, which an event
 * handler needs to run `muster`.
 */
const INHERITED = ['MUSTER_API_SOCKET', 'MUSTER_RUN_DIR', 'MUSTER_CONFIG_FILE']

/**
 * Removes Muster's settings from the environment of this process, because some of them are secret keys.
 * So no service, handler or hook inherits them.
 * @returns a copy of the environment from before the removal
 */
export function takeOwnVariables(): NodeJS.ProcessEnv {
  const all = { ...process.env }
  const isOwn = (name: string) => name.startsWith('MUSTER_') || name === 'SERF_RPC_AUTH'
  for (const name of Object.keys(all))
    if (isOwn(name) && !INHERITED.includes(name)) delete process.env[name]
  return all
}
