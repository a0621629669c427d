/** Makes the release that the hosts should run: a new one, an earlier one, or none. */
import { randomBytes } from 'node:crypto'
import { groupBy, joinNames, messageOf } from '../../base/tools/index.ts'
import { fullNameOf } from '../../cluster/tags/tags.ts'
import {
  type ApplicationSpec,
  applicationFrom,
  type AssetsPlan,
  assetsOf,
  failoverOf,
  hostPortsFor,
  originFor,
  originOf,
  type PlacedHost,
  releaseFor,
  saltedHash,
  withAddresses,
} from '../../config/application.ts'
import {
  type Deploy,
  EMPTY_RELEASE,
  type Origin,
  type Release,
} from '../../replicas/applications/schema.ts'
import type { ApplicationHosts, Member } from './application-hosts.ts'
import { builderFor, Builds, kindOf, type Need, type Recipe } from './builds.ts'
import { History, type PastRelease } from './history.ts'
import { type HostWork, onEach } from './hosts.ts'
import type { Source } from './source.ts'

/** The release that all hosts should run. */
export interface Target {
  readonly id: string
  readonly commit: string | undefined
  readonly subject?: string | undefined
  /** Returns a host's part. */
  readonly releaseOf: (host: Member) => Release
  /** Sends what a host lacks. @returns the assets that the release shares there */
  readonly bring: (host: Member) => Promise<AssetsPlan[]>
}

export class Targets {
  readonly #hosts: ApplicationHosts
  readonly #work: HostWork
  readonly #builds: Builds
  readonly #isClean: boolean
  readonly #prepared = new Map<string, Promise<unknown>>()
  #salt: string | undefined

  /** @param isClean true uses no earlier build, and no cache. A new salt gives all parts new names */
  constructor(hosts: ApplicationHosts, isClean: boolean, work: HostWork) {
    this.#hosts = hosts
    this.#work = work
    this.#isClean = isClean
    this.#builds = new Builds(() => hosts.members, work)
  }

  get history(): History {
    return new History(this.#hosts.members, this.#work.application)
  }

  /** Returns the release of the application's file and its code, with warnings about its builds. Changes nothing. */
  preview(source: Source): { readonly target: Target; readonly notes: readonly string[] } {
    const recipe = this.#recipeOf(source)
    const found = this.#needsOf(recipe.application).map(need => ({
      need,
      ...this.#builds.find(need, recipe),
    }))
    const unbuilt = found.filter(({ exists }) => !exists).map(({ need }) => need)
    return { target: this.#newTarget(recipe, found), notes: kindNotes(unbuilt, recipe.application) }
  }

  /** Returns that release, after it has built what no host has. */
  async build(source: Source): Promise<Target> {
    const recipe = this.#recipeOf(source)
    const needs = this.#needsOf(recipe.application)
    const builders = needs
      .filter(need => need.part === 'app' && !this.#builds.find(need, recipe).exists)
      .map(need => builderFor(need, recipe.application))
    await onEach(builders, host => this.#prepare(host))
    const made = needs.map(async need => ({ need, tree: await this.#builds.make(need, recipe) }))
    await Promise.allSettled(made) // no build may still run when this throws
    return this.#newTarget(recipe, await Promise.all(made))
  }

  /**
   * Returns an earlier release, for the hosts of today.
   * @param wanted see `History.target`
   * @throws UsageError
   */
  earlier(wanted: string | undefined): Target & { readonly application: ApplicationSpec } {
    const { history } = this
    const past = history.target(wanted)
    const origin = history.originToday(past)
    const application = applicationFrom(origin, this.#work.application)
    const trees = { ...origin.trees }
    for (const need of this.#needsOf(application)) {
      const tree = trees[keyOf(need)] ?? ownTreeOf(need, past.name)
      if (tree === undefined || !this.#builds.has(tree))
        throw history.lacking(
          past,
          `no host has its files for ${joinNames(need.hosts.map(({ label }) => label))}`,
        )
      trees[keyOf(need)] = tree
    }
    return { ...this.#targetOf(past.name, past.deploy, { ...origin, trees }), application }
  }

  /**
   * Returns the active release as the hosts have it, for a host that lacks it. That host gets no service whose
   * settings or files are lost, and none with volumes.
   * @throws if no balancer has it with its routes
   */
  running(): Target & { readonly application: ApplicationSpec; readonly deploy: Deploy } {
    const { history } = this
    const isActive = ({ deploy, host }: PastRelease) =>
      deploy.number === host.agent.application.inCluster?.number
    const past = history.releases.find(isActive)
    if (!past?.isTrusted || !past.hasRoutes)
      throw new Error('no balancer that answers has its active release')
    const services = past.origin.services.map(service => ({
      ...service,
      hosts: service.hosts ?? Object.keys(past.ips), // a balancer that stands in runs none
      written: history.settingsOf(past, service) ?? service.written,
    }))
    const origin = { ...past.origin, services }
    const application = applicationFrom(origin, this.#work.application)
    const needs = this.#needsOf(application)
    const omittedOn = (host: Member) => {
      const present = Object.keys(host.agent.releases[0]?.settings.services ?? {})
      const hasFiles = needs
        .filter(({ hosts }) => hosts.some(({ label }) => label === host.label))
        .every(need => this.#builds.has(origin.trees[keyOf(need)] ?? ''))
      return services
        .filter(
          ({ name, hosts }) =>
            hosts.includes(host.label) && !present.includes(fullNameOf(application.name, name)),
        )
        .filter(service => !hasFiles || service.hasVolumes || !history.settingsOf(past, service))
        .map(({ name }) => name)
    }
    const target = this.#targetOf(past.name, past.deploy, origin, omittedOn)
    const releaseOf = (host: Member): Release => {
      const whole = target.releaseOf(host)
      const hasMoved = ![undefined, host.agent.ip].includes(past.ips[host.label])
      const lacks = [...(whole.lacks ?? []), ...(hasMoved ? [`the new address of ${host.label}`] : [])]
      return {
        ...whole,
        hosts: past.ips,
        balancers: past.balancers,
        ...(lacks.length > 0 && { lacks }),
      }
    }
    this.#salt = origin.salt
    return { ...target, id: past.deploy.release, releaseOf, application, deploy: past.deploy }
  }

  /** Returns a release without services and pools. */
  empty(): Target {
    const release = { databases: [], settings: { services: {} } }
    const bring = (host: Member) => this.#prepare(host).then(() => [])
    return { id: EMPTY_RELEASE, commit: undefined, releaseOf: () => release, bring }
  }

  /** Returns a release without services that keeps the running routes, so that no request goes to another application. */
  stopped(): Target {
    const releaseOf = ({ agent }: Member) => {
      const { hosts, settings } = agent.releases[0] ?? {}
      // Otherwise the last server of a pool would wait for the others to come back.
      const pools = Object.entries(settings?.balancer?.pools ?? {}).map(([name, pool]) => [
        name,
        { ...pool, min_servers: 0 },
      ])
      const balancer = settings?.balancer && { ...settings.balancer, pools: Object.fromEntries(pools) }
      return {
        ...(hosts && { hosts }),
        databases: [],
        settings: { ...settings, ...(balancer && { balancer }), services: {} },
      }
    }
    return { ...this.empty(), id: EMPTY_RELEASE + randomBytes(4).toString('hex'), releaseOf }
  }

  #newTarget({ source, salt }: Recipe, found: readonly { need: Need; tree: string }[]): Target {
    const { application } = this.#work
    const trees = Object.fromEntries(found.map(({ need, tree }) => [keyOf(need), tree]))
    const same = this.history.releases.find(
      past => past.isTrusted && past.origin.code === source.code.digest,
    )
    const commit = same === undefined ? source.commit : same.origin.commit
    const origin = {
      ...originOf({ ...application, commit }, salt, source.code.digest),
      trees,
      ports: this.#ports(),
    }
    const { code, packages, sections, services } = origin
    const digests = [...services, ...source.secrets.values()].map(({ digest }) => digest)
    const name = saltedHash(salt, [code, packages, sections, digests])
    return this.#targetOf(name.slice(0, 12), source, origin)
  }

  #targetOf(
    name: string,
    { commit, subject }: Pick<Deploy, 'commit' | 'subject'>,
    origin: Origin,
    omittedOn: (host: Member) => readonly string[] = () => [],
  ): Target {
    const application = this.#withAddresses(
      applicationFrom(origin, this.#work.application),
      origin.ports,
    )
    const placed = this.#hosts.placed()
    const placement = [
      placed.map(({ ip }) => ip ?? '').sort(),
      placed.flatMap(({ ip, isNamed }) => (isNamed && ip) || []).sort(),
      failoverOf(origin.sections) &&
        placed.flatMap(({ isBalancer, publicIps }) => (isBalancer && publicIps) || []).sort(),
      origin.services.map(({ hosts }) => hosts),
      origin.commit,
      Object.entries(origin.trees).sort(([a], [b]) => (a < b ? -1 : 1)),
    ]
    const treeIn = (trees: Origin['trees'], part: string, host: Member) =>
      trees[keyOf({ part, kind: kindOf(application, part, host) })]
    const releaseOf = (host: Member) => {
      const place = placeOf(host, placed)
      const partOf = (spec: ApplicationSpec) =>
        releaseFor(spec, place, placed, part => treeIn(origin.trees, part, host) ?? '')
      const [whole, own] = [partOf(application), partOf(applicationOn(host))]
      const { balancer } = whole.settings
      const lacks = [...omittedOn(host)]
      return {
        ...own,
        settings: { ...own.settings, ...(balancer && { balancer }) },
        origin: originFor(origin, place),
        ...(lacks.length > 0 && { lacks }),
      }
    }
    const applicationOn = (host: Member) => {
      const omitted = omittedOn(host)
      const services = application.services.map(service =>
        omitted.includes(service.name) ? { ...service, hosts: [] } : service,
      )
      return { ...application, services }
    }
    const bring = async (host: Member) => {
      const plans = assetsOf(applicationOn(host), host.destination).map(({ part, ...place }) => {
        const tree = treeIn(origin.trees, part, host) ?? ''
        const earlier = this.history.releases
          .filter(({ isTrusted }) => isTrusted)
          .map(past => treeIn(past.origin.trees, part, host))
          .find(other => other !== undefined && other !== tree && this.#builds.has(other))
        return { ...place, tree, earlier: this.#isClean ? undefined : earlier }
      })
      await this.#prepare(host)
      await this.#builds.bring(host, releaseOf(host).trees ?? [])
      return await this.#bringEarlier(host, plans)
    }
    return {
      id: name + saltedHash(origin.salt, placement).slice(0, 8),
      commit,
      subject,
      releaseOf,
      bring,
    }
  }

  /** Old pages can also ask a new host for their scripts. Without them, the deploy still goes on. */
  async #bringEarlier(host: Member, plans: readonly AssetsPlan[]): Promise<AssetsPlan[]> {
    const { terminal, signal } = this.#work
    try {
      await this.#builds.bring(host, [...new Set(plans.flatMap(({ earlier }) => earlier ?? []))])
      return [...plans]
    } catch (failure) {
      signal.throwIfAborted()
      terminal.say(
        `warning: the assets of the former release are missing here: ${messageOf(failure)}`,
        host.label,
      )
      return plans.map(plan => ({ ...plan, earlier: undefined }))
    }
  }

  #needsOf(application: ApplicationSpec): Need[] {
    const placed = this.#hosts.placed()
    const all = this.#hosts.members.flatMap(host => {
      const { trees: parts = [] } = releaseFor(application, placeOf(host, placed), placed, part => part)
      return parts.map(part => ({ part, kind: kindOf(application, part, host), host }))
    })
    return [...groupBy(all, keyOf).values()].map(same => ({
      ...(same[0] as (typeof all)[number]),
      hosts: same.map(({ host }) => host),
    }))
  }

  #recipeOf(source: Source): Recipe {
    const { history } = this
    const known =
      history.releases[0]?.origin.salt ??
      this.#hosts.members.find(({ agent }) => agent.salt)?.agent.salt
    this.#salt = (this.#isClean ? this.#salt : (known ?? this.#salt)) ?? randomBytes(32).toString('hex')
    return {
      application: this.#withAddresses(this.#work.application, this.#ports()),
      source,
      salt: this.#salt,
      isClean: this.#isClean,
      history,
    }
  }

  #ports(): Record<string, number> {
    const { application } = this.#work
    const others = this.#hosts.members
      .flatMap(({ agent }) => agent.applications)
      .filter(({ name }) => name !== application.name)
    return hostPortsFor(
      application,
      this.history.releases[0]?.origin.ports ?? {},
      others.flatMap(({ ports }) => ports),
    )
  }

  #withAddresses(application: ApplicationSpec, ports: Origin['ports'] = {}): ApplicationSpec {
    const placed = this.#hosts.placed()
    // A dry run does not know the address of a host that is not set up yet.
    const unknown = (destination: string) =>
      this.#hosts.found.some(host => host.destination === destination) ? '0.0.0.0' : undefined
    return withAddresses(
      application,
      ports,
      wanted => placed.find(({ destination }) => destination === wanted)?.ip ?? unknown(wanted),
    )
  }

  #prepare({ label, connection }: Member): Promise<unknown> {
    const { application, signal } = this.#work
    const request = { salt: this.#salt, isClean: this.#isClean }
    const done =
      this.#prepared.get(label) ?? connection.stage(application.name, 'prepare', request, { signal })
    this.#prepared.set(label, done)
    return done
  }
}

function keyOf({ part, kind }: Pick<Need, 'part' | 'kind'>): string {
  return `${part} ${kind}`.trim()
}

function placeOf({ destination }: Member, placed: readonly PlacedHost[]): PlacedHost {
  return placed.find(host => host.destination === destination) as PlacedHost
}

/** Returns the tree with which the only host of a kind has run a release. Its system was upgraded since. */
function ownTreeOf({ part, hosts }: Need, release: string): string | undefined {
  const own = hosts.map(({ agent }) => {
    const index = agent.application.complete.findIndex(deploy => deploy.release.startsWith(release))
    return agent.releases[index]?.trees?.find(tree => tree.startsWith(`${part}.`))
  })
  return new Set(own).size === 1 ? own[0] : undefined
}

/** Warns of each part that needs several builds. */
function kindNotes(unbuilt: readonly Need[], application: ApplicationSpec): string[] {
  return [...groupBy(unbuilt, ({ part }) => part)].flatMap(([part, needs]) => {
    if (needs.length === 1) return []
    const kinds = needs.map(
      ({ kind, hosts }) => `${joinNames(hosts.map(({ label }) => label))}: ${kind}`,
    )
    return `the hosts are of ${needs.length} kinds, so ${part === 'app' ? application.name : part} is built ${needs.length} times (${kinds.join('; ')}). Builds can differ, and then a page of one host does not fit the scripts of another. Next.js is such a case. Use hosts of one kind`
  })
}
