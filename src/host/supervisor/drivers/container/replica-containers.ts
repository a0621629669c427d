import { createHash } from 'node:crypto'
import { posix } from 'node:path'
import {
  Created,
  type DockerClient,
  type InspectedContainer,
  listContainers,
} from '../../../../base/docker/index.ts'
import { type Deps, messageOf } from '../../../../base/tools/index.ts'
import { type NamedPaths, parseMount } from '../../../volumes/index.ts'
import { computeSpecHash, PRE_DEPLOY_SUFFIX, SECOND_SUFFIX, type ServiceSpec } from '../../spec.ts'
import type { ProcessRecord } from '../process/record.ts'
import { readCgroupParent } from './cgroup-parent.ts'
import {
  listAnonymousVolumes,
  hasRun,
  isSetAside,
  parseInstanceKey,
  LABELS,
  parseRecordLabel,
  removeContainer,
} from './containers.ts'
import { listNetworkAliases, buildCreateOptions } from './create-options.ts'
import { findDataInVolumes, classifyLayerFiles } from './container-data.ts'

/**
 * Creates and removes the containers of one replica, preserving the data that Docker and Compose would
 * preserve. A stopped container is restarted rather than replaced, and a new container inherits every
 * anonymous volume that holds data. Methods throw Docker's errors unless stated otherwise.
 */
export class ReplicaContainers {
  readonly #docker: DockerClient
  readonly #agent: string
  readonly #key: string
  readonly #deps: Deps

  /**
   * Creates the manager for the instance with the given `key`.
   * @param agent the supervisor's directory, which identifies this agent's containers
   */
  constructor(docker: DockerClient, agent: string, key: string, deps: Deps) {
    this.#docker = docker
    this.#agent = agent
    this.#key = key
    this.#deps = deps
  }

  /** Lists the containers of both instances of the replica, most recently started first. */
  async list({ name }: ServiceSpec): Promise<InspectedContainer[]> {
    const filters = [name, name + SECOND_SUFFIX].map(key => ({
      label: [`${LABELS.agent}=${this.#agent}`, `${LABELS.service}=${key}`],
    }))
    return (await listContainers(this.#docker, ...filters)).filter(container => !isSetAside(container))
  }

  isOwn(container: InspectedContainer): boolean {
    return parseInstanceKey(container) === this.#key
  }

  /**
   * Returns the container that most recently ran with these settings, provided that it has stopped. A
   * `pre_deploy` container is never reused.
   */
  findReusableContainer(
    spec: ServiceSpec,
    all: readonly InspectedContainer[],
  ): InspectedContainer | undefined {
    const former = all.find(
      each => hasRun(each) && parseRecordLabel(each)?.specHash === computeSpecHash(spec),
    )
    return former?.State.Running || spec.name.endsWith(PRE_DEPLOY_SUFFIX) ? undefined : former
  }

  /**
   * Reuses or creates a container that is ready to start, and returns its ID.
   * @param former the stopped container whose files must be preserved
   * @param mustRenew if true, always creates a new container, and copies the data of `former` into it
   */
  async reuseOrCreateContainer(
    spec: ServiceSpec,
    record: ProcessRecord,
    former: InspectedContainer | undefined,
    mustRenew: boolean,
  ): Promise<string> {
    const docker = this.#docker
    const stopped = (await this.list(spec)).filter(each => hasRun(each) && !each.State.Running)
    const slice = await readCgroupParent(spec, docker)
    const optionsDigest = createHash('sha256')
      .update(JSON.stringify(buildCreateOptions({ ...spec, image: '' }, {}, slice)))
      .digest('hex')
    // The name gets a random suffix, because two instances of a service can run at the same time.
    const name = `${this.#key}-${Math.floor(this.#deps.random.float() * 16 ** 6).toString(16)}`
    if (former?.Config.Labels?.[LABELS.options] === optionsDigest && !mustRenew) {
      const formerVolumes = listAnonymousVolumes(former).map(({ Name }) => Name)
      const later = stopped.slice(
        0,
        stopped.findIndex(({ Id }) => Id === former.Id),
      )
      if (
        (await findInheritedVolumes(later, spec)).every(({ volume }) => formerVolumes.includes(volume))
      ) {
        if (!this.isOwn(former))
          await docker.execute('POST', `/containers/${former.Id}/rename`, { query: { name } })
        return former.Id
      }
    }
    const labels = {
      [LABELS.agent]: this.#agent,
      [LABELS.service]: this.#key,
      [LABELS.record]: JSON.stringify(record),
      [LABELS.options]: optionsDigest,
    }
    const body = buildCreateOptions(spec, labels, slice, await findInheritedVolumes(stopped, spec))
    const id = await createContainer(docker, spec, name, body)
    if (former !== undefined) await this.#copyData(spec, former, id)
    return id
  }

  /**
   * Removes the stopped containers that hold no data. Never rejects.
   * @param successor the ID of the container that has just started. If it is given, all of the
   *   replica's earlier containers are considered, and otherwise only those for which `isOwn` is true
   * @param copied the ID of the container whose data was copied to the successor
   */
  async removeStoppedContainers(spec: ServiceSpec, successor?: string, copied?: string): Promise<void> {
    try {
      const all = await this.list(spec)
      const next = all.find(({ Id }) => Id === successor)
      for (const container of all)
        if (
          container !== next &&
          !container.State.Running &&
          (this.isOwn(container) || (next && hasRun(container)))
        )
          await this.#removeUnlessNeeded(spec, container, next, container.Id === copied)
    } catch (failure) {
      this.#deps.log.warn({ reason: messageOf(failure) }, 'cannot remove a stopped container')
    }
  }

  /**
   * Removes a stopped container unless it holds data that must be kept. As in Compose, files outside
   * volumes are discarded when a service's settings change. An application's container is the
   * exception: if it has such files, it is kept until a deploy sets it aside (see `ASIDE_PREFIX`).
   */
  async #removeUnlessNeeded(
    spec: ServiceSpec,
    container: InspectedContainer,
    next: InspectedContainer | undefined,
    isCopied: boolean,
  ): Promise<void> {
    const inherited = (container.HostConfig.Mounts ?? []).flatMap(({ Source }) => Source ?? [])
    if (!hasRun(container) || spec.name.endsWith(PRE_DEPLOY_SUFFIX))
      return await removeContainer(this.#docker, container, inherited)
    const named = toDeclaredPaths(spec)
    const volumes = (await findDataInVolumes(container, named)).map(({ volume }) => volume)
    if (volumes.some(volume => !next?.Mounts.some(({ Name }) => Name === volume))) return
    const isReplaced = isCopied || (next !== undefined && spec.application === undefined)
    if (!isReplaced) {
      const { data, scratch } = await classifyLayerFiles(this.#docker, container, named)
      // Keep a container that a deploy replaced even if it only has caches and logs (`scratch`), so
      // that the deploy can save them in a snapshot, which is kept for a week. After a plain restart,
      // don't keep a container just for such files, because the old containers would pile up.
      const isRestart =
        next !== undefined && parseRecordLabel(container)?.specHash === computeSpecHash(spec)
      const awaitsDeploy = spec.application !== undefined && !spec.isRun && !isRestart
      if (data.length > 0 || (awaitsDeploy && scratch.length > 0)) return
    }
    await removeContainer(this.#docker, container, volumes)
  }

  async #copyData(spec: ServiceSpec, from: InspectedContainer, to: string): Promise<void> {
    const { data: written } = await classifyLayerFiles(this.#docker, from, toDeclaredPaths(spec))
    for (const path of written.flatMap(each => (each.kind === 'file' ? each.files : each.path))) {
      const body = await this.#docker.stream('GET', `/containers/${from.Id}/archive`, {
        query: { path },
      })
      await this.#docker.execute('PUT', `/containers/${to}/archive`, {
        query: { path: posix.dirname(path) },
        body,
      })
    }
  }
}

/** Creates a container, connects it to all of its networks, and returns its ID. */
async function createContainer(
  docker: DockerClient,
  spec: ServiceSpec,
  name: string,
  body: object,
): Promise<string> {
  const { Id } = await docker.requestJson('POST', '/containers/create', Created, {
    query: { name },
    body,
  })
  for (const network of spec.networks?.slice(1) ?? [])
    await docker.execute('POST', `/networks/${encodeURIComponent(network)}/connect`, {
      body: { Container: Id, EndpointConfig: { Aliases: listNetworkAliases(spec) } },
    })
  return Id
}

export function toDeclaredPaths({ ephemeral = [] }: ServiceSpec): NamedPaths {
  return { kept: [], ephemeral }
}

/**
 * Returns the anonymous volumes that a new container should inherit from `containers`: the newest
 * volume with data for each path at which `spec` doesn't mount anything.
 */
async function findInheritedVolumes(containers: readonly InspectedContainer[], spec: ServiceSpec) {
  const taken = (spec.volumes ?? []).map(volume => parseMount(volume).target)
  const all = (
    await Promise.all(containers.map(each => findDataInVolumes(each, toDeclaredPaths(spec))))
  ).flat()
  return all.filter(
    each => !taken.includes(each.path) && all.find(({ path }) => path === each.path) === each,
  )
}
