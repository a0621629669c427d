import { existsSync, renameSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { loadConfig } from '../../config/index.ts'
import { AgentUnreachableError, apiRequest } from '../../cluster/api/index.ts'
import { makeDirectory, MusterError, generateKey, writeFileAtomic } from '../../base/tools/index.ts'
import { observeHost } from './host.ts'
import { renderAgentConfig } from '../muster-yaml.ts'
import type { InitOptions } from '../options.ts'
import { type InitPlan, planInit } from '../plan.ts'
import { type InitProblem, formatInitMessage } from '../sentences.ts'

/** This host cannot be set up as requested. Nothing was written. */
export class InitRefusedError extends MusterError {
  readonly code = 'INIT_REFUSED'
  readonly problems: readonly InitProblem[]

  constructor(problems: readonly InitProblem[]) {
    const sentences = problems.map(formatInitMessage)
    super(['nothing was changed:', ...sentences].join(sentences.length > 1 ? '\n- ' : ' '))
    this.problems = problems
  }
}

export const CONFIG_FILE = '/etc/muster/muster.yaml'

/**
 * Throws if this host already has a configuration or a running agent.
 * @param force if true, an existing configuration is accepted, but a running agent still isn't
 * @throws InitRefusedError if this host has already been set up
 */
export async function assertIsNewHost(force: boolean, root = '/'): Promise<void> {
  if (existsSync(join(root, CONFIG_FILE)) && !force)
    throw new InitRefusedError([{ code: 'configured' }])
  const agent = await apiRequest(join(root, 'run/muster/agent.sock'), 'GET /v1/status').catch(
    (thrown: unknown) => (thrown instanceof AgentUnreachableError ? undefined : { pid: undefined }),
  )
  if (agent !== undefined) throw new InitRefusedError([{ code: 'agent-runs', pid: agent.pid }])
}

/**
 * Inspects this host and writes the agent's configuration to `/etc/muster/muster.yaml`. An existing
 * file is kept as `muster.yaml.old`.
 * @param root the root of the file system, which is `/` except in tests
 * @throws InitRefusedError, or ConfigError if a value is invalid. In both cases, nothing was written.
 */
export async function configureHost(
  options: InitOptions,
  root = '/',
): Promise<Pick<InitPlan, 'setup'> & { readonly notes: readonly string[] }> {
  const host = await observeHost(options, root)
  const { problems, notes, setup } = planInit(options, host, generateKey)
  if (problems.length > 0) throw new InitRefusedError(problems)
  const text = renderAgentConfig(setup)
  assertValidConfig(text)
  const path = join(root, CONFIG_FILE)
  await makeDirectory(dirname(path))
  if (existsSync(path)) renameSync(path, `${path}.old`)
  await writeFileAtomic(path, text, 0o600) // Only the owner may read the file, because it contains the keys.
  return { setup, notes: notes.map(formatInitMessage) }
}

/**
 * Validates the text of a configuration file.
 * @throws ConfigError if a value, such as the cluster key, is invalid
 */
function assertValidConfig(text: string): void {
  const files = [{ kind: 'file', path: `${CONFIG_FILE}.new` }] as const
  loadConfig({ files, textOf: () => text })
}
