import { DockerError } from '../errors.ts'
import { Created, InspectedContainer } from '../responses.ts'
import type { DockerClient } from './client.ts'

/**
 * Lists the containers that match any of the filters, including stopped ones. The most recently started
 * container comes first.
 * @throws DockerError, DockerUnreachableError
 */
export async function listContainers(
  docker: DockerClient,
  ...filters: readonly Record<string, readonly string[]>[]
): Promise<InspectedContainer[]> {
  const lists = filters.map(filter =>
    docker.requestJson('GET', '/containers/json', Created.array(), {
      query: { all: 1, filters: JSON.stringify(filter) },
    }),
  )
  const ids = (await Promise.all(lists)).flat()
  const all = await Promise.all(
    ids.map(({ Id }) => inspectContainer(docker, Id).catch(ignoreDockerNotFound)),
  )
  return all.filter(found => found !== undefined).sort((a, b) => startedAtMs(b) - startedAtMs(a))
}

export function inspectContainer(docker: DockerClient, id: string): Promise<InspectedContainer> {
  return docker.requestJson('GET', `/containers/${id}/json`, InspectedContainer)
}

/**
 * Returns the time at which a container was started, in milliseconds since 1970, or 0 if it was never
 * started.
 */
export function startedAtMs({ State }: InspectedContainer): number {
  return Math.max(0, Date.parse(State.StartedAt) || 0)
}

export function isDockerNotFound(failure: unknown): boolean {
  return failure instanceof DockerError && failure.status === 404
}

/**
 * Returns undefined for Docker's "not found" error (HTTP 404), and rethrows any other error. Intended
 * for use with `catch`.
 */
export function ignoreDockerNotFound(failure: unknown): undefined {
  if (!isDockerNotFound(failure)) throw failure
}
