import { readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import * as z from 'zod'
import { shell } from '../../tools/index.ts'
import { EngineError } from '../errors.ts'
import type { DockerClient } from './client.ts'

const Progress = z.object({ error: z.string().optional() })

/**
 * Pulls an image if the engine does not have it.
 * @param isAlwaysPulled also looks for a newer image with the same name
 * @param signal ends the pull
 * @throws EngineError, EngineUnreachableError
 */
export async function pullImage(
  engine: DockerClient,
  image: string,
  isAlwaysPulled: boolean,
  signal: AbortSignal,
): Promise<void> {
  const hasImage = await engine
    .tell('GET', `/images/${encodeURIComponent(image)}/json`)
    .then(() => true)
    .catch((failure: unknown) => {
      if (failure instanceof EngineError && failure.status === 404) return false
      throw failure
    })
  if (hasImage && !isAlwaysPulled) return
  const hasTag = /:[^/]*$/.test(image) // also true for `name@sha256:…`
  const query = { fromImage: image, ...(!hasTag && { tag: 'latest' }) } // without a tag, all are pulled
  const registry = registryOf(image)
  const credentials = credentialsFor(registry)
  const headers = credentials === undefined ? {} : { 'X-Registry-Auth': credentials }
  const options = { query, headers, signal, timeoutMs: 0 }
  let problem: string | undefined
  try {
    for await (const { error } of engine.lines('POST', '/images/create', Progress, options))
      problem ??= error
  } catch (failure) {
    if (!(failure instanceof EngineError)) throw failure
    problem = failure.message
  }
  if (problem === undefined) return
  const advice =
    credentials === undefined
      ? ''
      : `. If your registry login has expired, run: ${shell`docker login ${registry}`}`
  throw new EngineError(500, `cannot pull the image ${image}: ${problem}${advice}`)
}

/** The key of Docker Hub in `config.json`, where `docker login` saves credentials. */
const DOCKER_HUB = 'https://index.docker.io/v1/'

/** Returns the host name of an image's registry, or `DOCKER_HUB` if the image names no registry. */
function registryOf(image: string): string {
  const [first = '', ...rest] = image.split('/')
  return rest.length > 0 && /[.:]|^localhost$/.test(first) ? first : DOCKER_HUB
}

/**
 * Returns the credentials that `docker login` has saved, encoded for the header `X-Registry-Auth`.
 * Credential helpers are not used.
 */
function credentialsFor(registry: string): string | undefined {
  const folder = process.env['DOCKER_CONFIG'] ?? join(homedir(), '.docker')
  try {
    const file = JSON.parse(readFileSync(join(folder, 'config.json'), 'utf8')) as {
      auths?: Record<string, { auth?: string; identitytoken?: string }>
    }
    const { auth = '', identitytoken } = file.auths?.[registry] ?? {}
    const [username = '', ...password] = Buffer.from(auth, 'base64').toString().split(':')
    if (username === '') return undefined
    const credentials = {
      username,
      password: password.join(':'),
      identitytoken,
      serveraddress: registry,
    }
    // The engine needs the padding, which Node's `base64url` leaves out.
    return Buffer.from(JSON.stringify(credentials))
      .toString('base64')
      .replaceAll('+', '-')
      .replaceAll('/', '_')
  } catch {
    return undefined // nobody has logged in
  }
}
