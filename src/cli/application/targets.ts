/** Makes the release that the hosts should run: a new one, an earlier one, or none. */
import { randomBytes } from 'node:crypto'
import { groupBy, joinNames, messageOf } from '../../base/tools/index.ts'
import {
  type ApplicationSpec,
  applicationFrom,
  type AssetsPlan,
  assetsOf,
  originFor,
  originOf,
  type PlacedHost,
  releaseFor,
  saltedHash,
} from '../../config/application.ts'
import {
  type Deploy,
  EMPTY_RELEASE,
  type Origin,
  type Release,
} from '../../replicas/applications/schema.ts'
import type { ApplicationHosts, Member } from './application-hosts.ts'
import { builderFor, Builds, kindOf, type Need, type Recipe } from './builds.ts'
import { History } from './history.ts'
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

  #newTarget(
    { application, source, salt }: Recipe,
    found: readonly { need: Need; tree: string }[],
  ): Target {
    const trees = Object.fromEntries(found.map(({ need, tree }) => [keyOf(need), tree]))
    const origin = { ...originOf(application, salt, source.code.digest), trees }
    const { code, packages, sections, services } = origin
    const digests = [...services, ...source.secrets.values()].map(({ digest }) => digest)
    const name = saltedHash(salt, [code, packages, sections, digests])
    return this.#targetOf(name.slice(0, 12), source, origin)
  }

  #targetOf(
    name: string,
    { commit, subject }: Pick<Deploy, 'commit' | 'subject'>,
    origin: Origin,
  ): Target {
    const application = applicationFrom(origin, this.#work.application)
    const placed = this.#hosts.placed()
    const placement = [
      placed.map(({ ip }) => ip ?? '').sort(),
      origin.services.map(({ hosts }) => hosts),
      Object.entries(origin.trees).sort(([a], [b]) => (a < b ? -1 : 1)),
    ]
    const treeIn = (trees: Origin['trees'], part: string, host: Member) =>
      trees[keyOf({ part, kind: kindOf(application, part, host) })]
    const releaseOf = (host: Member) => {
      const place = placeOf(host, placed)
      const release = releaseFor(
        application,
        place,
        placed,
        part => treeIn(origin.trees, part, host) ?? '',
      )
      return { ...release, origin: originFor(origin, place) }
    }
    const bring = async (host: Member) => {
      const plans = assetsOf(application, host.destination).map(({ part, folder }) => {
        const tree = treeIn(origin.trees, part, host) ?? ''
        const earlier = this.history.releases
          .filter(({ isTrusted }) => isTrusted)
          .map(past => treeIn(past.origin.trees, part, host))
          .find(other => other !== undefined && other !== tree && this.#builds.has(other))
        return { folder, tree, earlier: this.#isClean ? undefined : earlier }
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
      application: this.#work.application,
      source,
      salt: this.#salt,
      isClean: this.#isClean,
      history,
    }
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
