/**
 * The `MUSTER_` environment variables that child processes still inherit. They only contain paths,
 * which an event handler needs in order to run `muster`.
 */
const INHERITED = ['MUSTER_API_SOCKET', 'MUSTER_RUN_DIR', 'MUSTER_CONFIG_FILE']

/**
 * Removes Muster's settings from this process's environment, so that services, handlers and hooks don't
 * inherit them. Some of these settings are secret keys.
 * @returns a copy of the environment as it was before the removal
 */
export function removeMusterEnv(): NodeJS.ProcessEnv {
  const all = { ...process.env }
  const isOwn = (name: string) => name.startsWith('MUSTER_') || name === 'SERF_RPC_AUTH'
  for (const name of Object.keys(all))
    if (isOwn(name) && !INHERITED.includes(name)) delete process.env[name]
  return all
}
