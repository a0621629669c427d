import { type DockerClient, DockerError, ListedNetwork } from '../../../../base/docker/index.ts'

/**
 * Ensures that Docker has exactly one network with this name. Before version 25, Docker creates two
 * networks if two requests overlap, and then refuses to use the name. Calls are therefore serialized,
 * and duplicates are removed.
 * @throws DockerError, DockerUnreachableError
 */
export function ensureNetwork(docker: DockerClient, name: string): Promise<void> {
  return docker.networkChanges.run(async () => {
    const all = await docker.requestJson('GET', '/networks', ListedNetwork.array())
    const same = all.filter(({ Name }) => Name === name)
    if (same.length === 0) await createNetwork(docker, name, all.length)
    let count = same.length
    for (const { Id } of same) if (count > 1 && (await removeIfUnused(docker, Id))) count--
  })
}

/**
 * Creates a network. Docker's default address pools only have room for 31 networks, so any further
 * network gets a /24 subnet of 10.214.0.0/16.
 */
async function createNetwork(docker: DockerClient, name: string, networkCount: number): Promise<void> {
  for (let tries = 0; ; tries++)
    try {
      const IPAM =
        tries === 0
          ? undefined
          : { Config: [{ Subnet: `10.214.${(networkCount + tries) % 256}.0/24` }] }
      return await docker.execute('POST', '/networks/create', {
        body: { Name: name, CheckDuplicate: true, IPAM },
      })
    } catch (failure) {
      if (!(failure instanceof DockerError && /\bpools?\b/i.test(failure.message)) || tries > 256)
        throw failure
    }
}

async function removeIfUnused(docker: DockerClient, id: string): Promise<boolean> {
  try {
    await docker.execute('DELETE', `/networks/${id}`)
    return true
  } catch (failure) {
    if (!(failure instanceof DockerError)) throw failure
    return failure.status === 404 // Docker refuses to remove a network that still has containers.
  }
}
