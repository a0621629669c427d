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
import { hashOf, PRE_DEPLOY_SUFFIX, SECOND_SUFFIX, type ServiceSpec } from '../../spec.ts'
import type { ProcessRecord } from '../process/record.ts'
import { cgroupParentOf } from './cgroup-parent.ts'
import {
  anonymousVolumesOf,
  hasRun,
  isAside,
  keyOf,
  LABELS,
  recordIn,
  removeContainer,
} from './containers.ts'
import { aliasesOf, createOptions } from './create-options.ts'
import { makeNetwork } from './networks.ts'
import { dataInVolumes, searchLayer } from './written-files.ts'

/**
 * Makes and removes the containers of one replica, so that it keeps what Docker and Compose would keep. A container
 * that has ended starts again. A new one gets each `VOLUME` that holds data. All methods throw the engine's errors.
 */
export class ReplicaContainers {
  readonly #engine: DockerClient
  readonly #agent: string
  readonly #key: string
  readonly #deps: Deps

  /** @param agent the supervisor's directory */
  constructor(engine: DockerClient, agent: string, key: string, deps: Deps) {
    this.#engine = engine
    this.#agent = agent
    this.#key = key
    this.#deps = deps
  }

  /** Lists the containers of both instances of the replica, the last started first. */
  async list({ name }: ServiceSpec): Promise<InspectedContainer[]> {
    const filters = [name, name + SECOND_SUFFIX].map(key => ({
      label: [`${LABELS.agent}=${this.#agent}`, `${LABELS.service}=${key}`],
    }))
    return (await listContainers(this.#engine, ...filters)).filter(container => !isAside(container))
  }

  isOwn(container: InspectedContainer): boolean {
    return keyOf(container) === this.#key
  }

  /** Returns the container that has last run with these settings, if it has ended. */
  formerOf(spec: ServiceSpec, all: readonly InspectedContainer[]): InspectedContainer | undefined {
    const former = all.find(each => hasRun(each) && recordIn(each)?.specHash === hashOf(spec))
    return former?.State.Running || spec.name.endsWith(PRE_DEPLOY_SUFFIX) ? undefined : former
  }

  /**
   * Returns the id of a container that is ready to start.
   * @param former the container whose files it must have
   * @param mustRenew true makes a new container, with a copy of the former one's data
   */
  async prepare(
    spec: ServiceSpec,
    record: ProcessRecord,
    former: InspectedContainer | undefined,
    mustRenew: boolean,
  ): Promise<string> {
    const engine = this.#engine
    const ended = (await this.list(spec)).filter(each => hasRun(each) && !each.State.Running)
    const slice = await cgroupParentOf(spec, engine)
    const options = createHash('sha256')
      .update(JSON.stringify(createOptions({ ...spec, image: '' }, {}, slice)))
      .digest('hex')
    // Two instances of a service can run at the same time, so the name has a random end.
    const name = `${this.#key}-${Math.floor(this.#deps.random.float() * 16 ** 6).toString(16)}`
    if (former?.Config.Labels?.[LABELS.options] === options && !mustRenew) {
      const own = anonymousVolumesOf(former).map(({ Name }) => Name)
      const later = ended.slice(
        0,
        ended.findIndex(({ Id }) => Id === former.Id),
      )
      if ((await inheritedFrom(later, spec)).every(({ volume }) => own.includes(volume))) {
        if (!this.isOwn(former))
          await engine.tell('POST', `/containers/${former.Id}/rename`, { query: { name } })
        return former.Id
      }
    }
    const labels = {
      [LABELS.agent]: this.#agent,
      [LABELS.service]: this.#key,
      [LABELS.record]: JSON.stringify(record),
      [LABELS.options]: options,
    }
    const body = createOptions(spec, labels, slice, await inheritedFrom(ended, spec))
    const id = await createContainer(engine, spec, name, body)
    if (former !== undefined) await this.#copyData(spec, former, id)
    return id
  }

  /**
   * Removes the containers that have ended and hold no data. Never rejects.
   * @param successor the container that has just started. Without it, only those of this instance are removed
   * @param copied the container whose data the successor has
   */
  async sweep(spec: ServiceSpec, successor?: string, copied?: string): Promise<void> {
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

  /** Other settings give a container new files, as in Compose. But those of an application wait until its deploy sets them aside. */
  async #removeUnlessNeeded(
    spec: ServiceSpec,
    container: InspectedContainer,
    next: InspectedContainer | undefined,
    isCopied: boolean,
  ): Promise<void> {
    const inherited = (container.HostConfig.Mounts ?? []).flatMap(({ Source }) => Source ?? [])
    if (!hasRun(container) || spec.name.endsWith(PRE_DEPLOY_SUFFIX))
      return await removeContainer(this.#engine, container, inherited)
    const named = namedPathsOf(spec)
    const volumes = (await dataInVolumes(container, named)).map(({ volume }) => volume)
    if (volumes.some(volume => !next?.Mounts.some(({ Name }) => Name === volume))) return
    const isReplaced = isCopied || (next !== undefined && spec.application === undefined)
    if (!isReplaced) {
      const { data, scratch } = await searchLayer(this.#engine, container, named)
      // A deploy also keeps the caches and logs for a week. A mere restart doesn't, or its containers would pile up.
      const isRestart = next !== undefined && recordIn(container)?.specHash === hashOf(spec)
      const awaitsDeploy = spec.application !== undefined && !spec.isRun && !isRestart
      if (data.length > 0 || (awaitsDeploy && scratch.length > 0)) return
    }
    await removeContainer(this.#engine, container, volumes)
  }

  async #copyData(spec: ServiceSpec, from: InspectedContainer, to: string): Promise<void> {
    const { data: written } = await searchLayer(this.#engine, from, namedPathsOf(spec))
    for (const path of written.flatMap(each => (each.kind === 'file' ? each.files : each.path))) {
      const body = await this.#engine.stream('GET', `/containers/${from.Id}/archive`, {
        query: { path },
      })
      await this.#engine.tell('PUT', `/containers/${to}/archive`, {
        query: { path: posix.dirname(path) },
        body,
      })
    }
  }
}

/** Makes a container with all its networks. @returns its id */
async function createContainer(
  engine: DockerClient,
  spec: ServiceSpec,
  name: string,
  body: object,
): Promise<string> {
  for (const network of spec.networks ?? []) await makeNetwork(engine, network)
  const { Id } = await engine.ask('POST', '/containers/create', Created, { query: { name }, body })
  for (const network of spec.networks?.slice(1) ?? [])
    await engine.tell('POST', `/networks/${encodeURIComponent(network)}/connect`, {
      body: { Container: Id, EndpointConfig: { Aliases: aliasesOf(spec) } },
    })
  return Id
}

export function namedPathsOf({ ephemeral = [] }: ServiceSpec): NamedPaths {
  return { kept: [], ephemeral }
}

/** Returns the newest volume with data for each path at which the settings mount nothing. */
async function inheritedFrom(containers: readonly InspectedContainer[], spec: ServiceSpec) {
  const taken = (spec.volumes ?? []).map(volume => parseMount(volume).target)
  const all = (
    await Promise.all(containers.map(each => dataInVolumes(each, namedPathsOf(spec))))
  ).flat()
  return all.filter(
    each => !taken.includes(each.path) && all.find(({ path }) => path === each.path) === each,
  )
}
