/**
 * Builds the connection to a Swarm manager from `providers.swarm` and the environment variables of
 * Docker's CLI.
 */
import { join } from 'node:path'
import * as z from 'zod'
import { hasCode } from '../../../base/tools/index.ts'
import {
  hasTlsSettings,
  type Connection,
  readSmallFile,
  readTlsFiles,
  type Tls,
  parseRemoteAddress,
} from '../../../base/outbound/index.ts'
import type { RegistryAccess } from '../provider.ts'

const PLAIN_PORT = 2375
const TLS_PORT = 2376
const ClientConfig = z.object({ currentContext: z.string().optional() })

type Env = RegistryAccess['env']

/**
 * Returns the connection settings for Swarm. Each call reads the certificates again.
 * @throws an error with a message for the operator
 */
export async function connectToSwarm(access: RegistryAccess): Promise<Connection> {
  const { settings, env } = access
  const swarmSettings = settings.swarm ?? {}
  if (env['DOCKER_CUSTOM_HEADERS'] !== undefined)
    throw new Error('DOCKER_CUSTOM_HEADERS is not supported; unset it')
  // Docker treats these environment variables as enabled whatever their value is, even 0.
  const isTlsInEnv = (env['DOCKER_TLS_VERIFY'] ?? env['DOCKER_TLS']) !== undefined
  const usesTls = isTlsInEnv || hasTlsSettings(swarmSettings)
  const endpoints = (swarmSettings.address ?? [await findDefaultAddress(access)]).map(address => {
    if (address.startsWith('ssh://'))
      throw new Error(
        'ssh:// is not supported; set providers.swarm.address to a tcp:// address, or to a socket that ssh -L forwards',
      )
    return parseRemoteAddress(address, usesTls ? TLS_PORT : PLAIN_PORT, usesTls)
  })
  if (!endpoints.some(endpoint => endpoint.usesTls)) return { endpoints, tls: {}, headers: {} }
  const tls = await readTlsFiles(swarmSettings)
  return { endpoints, tls: isTlsInEnv ? await addDockerCertFiles(tls, env) : tls, headers: {} }
}

/**
 * Returns the API's path prefix, such as `/v1.44` for `DOCKER_API_VERSION=1.44`. Without that
 * environment variable the prefix is empty, and each Docker daemon uses its own API version.
 */
export function readApiVersionPrefix(env: Env): string {
  const version = env['DOCKER_API_VERSION']?.replace(/^v/, '')
  if (version === undefined) return ''
  if (!/^\d+\.\d+$/.test(version))
    throw new Error('DOCKER_API_VERSION must be a version such as 1.44, or unset')
  return `/v${version}`
}

async function findDefaultAddress({ env, dockerSocket }: RegistryAccess): Promise<string> {
  if (env['DOCKER_HOST'] !== undefined) return env['DOCKER_HOST']
  const context = env['DOCKER_CONTEXT'] ?? (await readCurrentContext(env))
  if (context && context !== 'default')
    throw new Error(
      'a Docker context is selected, but contexts are not supported; set providers.swarm.address or DOCKER_HOST',
    )
  return `unix://${dockerSocket}`
}

/** Returns the Docker context that was selected with `docker context use`. */
async function readCurrentContext(env: Env): Promise<string | undefined> {
  try {
    const text = await readSmallFile(join(configDirectory(env), 'config.json'))
    return ClientConfig.parse(JSON.parse(text)).currentContext
  } catch {
    return undefined // Docker also continues without this file
  }
}

/**
 * Completes the TLS settings with the files in `DOCKER_CERT_PATH`. Values in `given` take precedence.
 */
async function addDockerCertFiles(given: Tls, env: Env): Promise<Tls> {
  const directory = env['DOCKER_CERT_PATH'] ?? configDirectory(env)
  const readIfThere = (name: string) =>
    readSmallFile(join(directory, name)).catch((failure: Error) => {
      if (!hasCode(failure.cause, 'ENOENT')) throw failure
      return undefined
    })
  const skipsVerify = given.ca === undefined && env['DOCKER_TLS_VERIFY'] === undefined
  return {
    serverName: given.serverName,
    skipsVerify,
    ca: given.ca ?? (skipsVerify ? undefined : await readSmallFile(join(directory, 'ca.pem'))),
    cert: given.cert ?? (await readIfThere('cert.pem')),
    key: given.key ?? (await readIfThere('key.pem')),
  }
}

function configDirectory(env: Env): string {
  return env['DOCKER_CONFIG'] ?? join(env['HOME'] ?? '/root', '.docker')
}
