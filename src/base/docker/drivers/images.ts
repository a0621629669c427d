import { readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import * as z from 'zod'
import { shell } from '../../tools/index.ts'
import { DockerError } from '../errors.ts'
import type { DockerClient } from './client.ts'

const Progress = z.object({ error: z.string().optional() })

/**
 * Pulls an image if Docker doesn't have it yet.
 * @param isAlwaysPulled if true, pulls the image even if Docker has it, in case the registry has a
 *   newer one with the same name
 * @param signal cancels the pull
 * @throws DockerError, DockerUnreachableError
 */
export async function pullImage(
  docker: DockerClient,
  image: string,
  isAlwaysPulled: boolean,
  signal: AbortSignal,
): Promise<void> {
  const hasImage = await docker
    .execute('GET', `/images/${encodeURIComponent(image)}/json`)
    .then(() => true)
    .catch((failure: unknown) => {
      if (failure instanceof DockerError && failure.status === 404) return false
      throw failure
    })
  if (hasImage && !isAlwaysPulled) return
  const hasTag = /:[^/]*$/.test(image) // also true for `name@sha256:…`
  // Without a tag, Docker would pull all tags.
  const query = { fromImage: image, ...(!hasTag && { tag: 'latest' }) }
  const registry = parseRegistry(image)
  const credentials = readRegistryCredentials(registry)
  const headers = credentials === undefined ? {} : { 'X-Registry-Auth': credentials }
  const options = { query, headers, signal, timeoutMs: 0 }
  let problem: string | undefined
  try {
    for await (const { error } of docker.streamJsonLines('POST', '/images/create', Progress, options))
      problem ??= error
  } catch (failure) {
    if (!(failure instanceof DockerError)) throw failure
    problem = failure.message
  }
  if (problem === undefined) return
  const advice =
    credentials === undefined
      ? ''
      : `. If your registry login has expired, run: ${shell`docker login ${registry}`}`
  throw new DockerError(500, `cannot pull the image ${image}: ${problem}${advice}`)
}

/** Docker Hub's key in `config.json`, the file in which `docker login` saves credentials. */
const DOCKER_HUB = 'https://index.docker.io/v1/'

/** Returns the host name of an image's registry, or `DOCKER_HUB` if the image names no registry. */
function parseRegistry(image: string): string {
  const [first = '', ...rest] = image.split('/')
  return rest.length > 0 && /[.:]|^localhost$/.test(first) ? first : DOCKER_HUB
}

/**
 * Reads the credentials that `docker login` saved for a registry, and encodes them for the
 * `X-Registry-Auth` header. Returns undefined if there are none. Credential helpers are not supported.
 */
function readRegistryCredentials(registry: string): string | undefined {
  const directory = process.env['DOCKER_CONFIG'] ?? join(homedir(), '.docker')
  try {
    const file = JSON.parse(readFileSync(join(directory, 'config.json'), 'utf8')) as {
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
    // Convert to base64url by hand, because Docker requires the padding that Node's `base64url` omits.
    return Buffer.from(JSON.stringify(credentials))
      .toString('base64')
      .replaceAll('+', '-')
      .replaceAll('/', '_')
  } catch {
    return undefined // `config.json` is missing or unreadable, so there is no login
  }
}
