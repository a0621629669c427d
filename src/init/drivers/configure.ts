import { existsSync, renameSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { loadConfig } from '../../config/index.ts'
import { AgentUnreachableError, apiRequest } from '../../cluster/api/index.ts'
import { makeDirectory, MusterError, newKey, writeFileAtomic } from '../../base/tools/index.ts'
import { observeHost } from './host.ts'
import { musterYaml } from '../muster-yaml.ts'
import type { InitOptions } from '../options.ts'
import { type InitPlan, planInit } from '../plan.ts'
import { type InitProblem, sentenceFor } from '../sentences.ts'

/** This host cannot be set up as asked. Nothing was written. */
export class InitRefusedError extends MusterError {
  readonly code = 'INIT_REFUSED'
  readonly problems: readonly InitProblem[]

  constructor(problems: readonly InitProblem[]) {
    const sentences = problems.map(sentenceFor)
    super(['nothing was changed:', ...sentences].join(sentences.length > 1 ? '\n- ' : ' '))
    this.problems = problems
  }
}

export const CONFIG_FILE = '/etc/muster/muster.yaml'

/**
 * Checks that this host has neither a configuration nor a running agent.
 * @param force true accepts an existing configuration. A running agent is still refused
 * @throws InitRefusedError if this host was set up before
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
 * Writes `muster.yaml`.
 * @param root the root of the file system. It is `/`, except in tests
 * @throws InitRefusedError, or ConfigError if a value is invalid. Then nothing was written
 */
export async function configureHost(
  options: InitOptions,
  root = '/',
): Promise<Pick<InitPlan, 'setup'> & { readonly notes: readonly string[] }> {
  const host = await observeHost(options, root)
  const { problems, notes, setup } = planInit(options, host, newKey)
  if (problems.length > 0) throw new InitRefusedError(problems)
  const text = musterYaml(setup)
  checkConfig(text)
  const path = join(root, CONFIG_FILE)
  await makeDirectory(dirname(path))
  if (existsSync(path)) renameSync(path, `${path}.old`)
  await writeFileAtomic(path, text, 0o600) // it has the keys
  return { setup, notes: notes.map(sentenceFor) }
}

/** @throws ConfigError if a value is invalid, for example the key */
function checkConfig(text: string): void {
  const files = [{ kind: 'file', path: `${CONFIG_FILE}.new` }] as const
  loadConfig({ files, textOf: () => text })
}
